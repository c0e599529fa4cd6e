//! A worker whose frontends start and stop at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fleet_local::{clock, compat, config::Node, leader::Backoff};
use fleet_model::{
    cluster::network::PORT_FILTER_CAPABILITY,
    ids::FrontendId,
    process::{
        assignment::{Assignment, Desired, FrontendStatus},
        frontend::Phase,
    },
};
use fleet_proto::internal::{
    self as wire, worker_order::Order, worker_report::Report,
    worker_sessions_client::WorkerSessionsClient,
};
use fleet_wire::Wire as _;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, transport::Channel};

use crate::counts::Counters;

const NODE_BYTES: u64 = 256 << 30;
const FRONTEND_BYTES: u64 = 32 << 20;

pub(crate) struct Worker<'a> {
    node: &'a Node,
    counters: &'a Counters,
    frontends: BTreeMap<FrontendId, Frontend>,
}

struct Frontend {
    phase: Phase,
    has_fixed_count: bool,
}

impl<'a> Worker<'a> {
    pub(crate) fn new(node: &'a Node, counters: &'a Counters) -> Self {
        Self {
            node,
            counters,
            frontends: BTreeMap::new(),
        }
    }

    pub(crate) async fn session(
        &mut self,
        channel: Channel,
        backoff: &mut Backoff,
    ) -> Result<(), Status> {
        let (reports, stream) = mpsc::unbounded_channel();
        let send = |report| {
            drop(reports.send(wire::WorkerReport {
                report: Some(report),
            }))
        };
        send(self.hello());
        let mut orders = WorkerSessionsClient::new(channel)
            .session(UnboundedReceiverStream::new(stream))
            .await?
            .into_inner();
        self.counters.lock().sessions += 1;
        backoff.reset();
        let (mut seconds, mut sequence) = (interval(Duration::from_secs(1)), 0);
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                order = orders.message() => match order? {
                    Some(order) => self.apply(order)?.into_iter().for_each(send),
                    None => return Ok(()),
                },
                _ = seconds.tick() => {
                    sequence += 1;
                    self.usage(sequence % 5 == 0).into_iter().for_each(send);
                    send(Report::Heartbeat(wire::WorkerHeartbeat { sequence, is_shutting_down: false }));
                }
            }
        }
    }

    fn hello(&self) -> Report {
        let capability = |name: &str| wire::Capability {
            name: name.to_owned(),
            verdict: wire::capability::Verdict::Enforced.into(),
            sentence: "simulated".to_owned(),
        };
        let common = compat::WORKER_CAPABILITIES.map(|(name, _)| name);
        let names = common.into_iter().chain([PORT_FILTER_CAPABILITY]);
        Report::Hello(wire::WorkerHello {
            cluster_id: self.node.identity.cluster_id.clone(),
            node_id: self.node.identity.node_id,
            capabilities: names.map(capability).collect(),
            cpu_millicores: 64_000,
            memory_bytes: NODE_BYTES,
            known: self
                .frontends
                .iter()
                .map(|(id, it)| self.status(*id, it.phase).into())
                .collect(),
            ..Default::default()
        })
    }

    /// Returns one report for each phase that frontends pass through.
    fn apply(&mut self, order: wire::WorkerOrder) -> Result<Vec<Report>, Status> {
        if order.confirmed.is_none()
            || order.order.is_some()
            || order.builds.is_some()
            || order.volumes.is_some()
        {
            self.counters.lock().orders.add(&order);
        }
        let (upserts, mut removals): (_, BTreeSet<u64>) = match order.order {
            None => return Ok(Vec::new()),
            Some(Order::Full(full)) => (
                full.assignments,
                self.frontends.keys().map(|id| id.0).collect(),
            ),
            Some(Order::Delta(delta)) => (delta.upserts, delta.removals.into_iter().collect()),
        };
        let (before, mut changes) = (self.frontends.len(), BTreeMap::<_, Vec<_>>::new());
        for bytes in upserts {
            let Assignment {
                id,
                desired,
                has_fixed_count,
                ..
            } = Assignment::decode(&bytes).map_err(|error| Status::internal(error.to_string()))?;
            removals.remove(&id.0);
            let (steps, phase): (&[Phase], _) = match desired {
                Desired::Run => (&[Phase::Fetching, Phase::Starting], Phase::Healthy),
                Desired::Stop => (&[Phase::Stopping], Phase::Stopped),
            };
            if self
                .frontends
                .insert(
                    id,
                    Frontend {
                        phase,
                        has_fixed_count,
                    },
                )
                .is_none_or(|it| it.phase != phase)
            {
                for step in steps.iter().chain([&phase]) {
                    changes
                        .entry(*step)
                        .or_default()
                        .push(self.status(id, *step).into());
                }
            }
        }
        for id in removals {
            self.frontends.remove(&FrontendId(id));
        }
        let mut counts = self.counters.lock();
        counts.started += changes.get(&Phase::Healthy).map_or(0, Vec::len);
        counts.assigned = counts.assigned + self.frontends.len() - before;
        Ok(changes
            .into_values()
            .map(|frontends| Report::Observed(wire::FrontendsObserved { frontends }))
            .collect())
    }

    fn status(&self, id: FrontendId, phase: Phase) -> Vec<u8> {
        let (mut status, number) = (
            FrontendStatus::new(id, phase),
            20_000 + (id.0 % 10_000) as u32,
        );
        if phase > Phase::Fetching {
            (status.address, status.pid) = (
                format!("{}:{number}", self.node.settings.advertise.host()),
                Some(number),
            );
        }
        status.encode()
    }

    /// Each frontend uses a thousandth of a core.
    fn usage(&self, of_all: bool) -> Option<Report> {
        let now = clock::BootTime::now().0;
        let sampled = self
            .frontends
            .iter()
            .filter(|(_, it)| of_all || !it.has_fixed_count);
        let frontends = Vec::from_iter(sampled.map(|(id, it)| wire::FrontendUsage {
            has_fixed_count: it.has_fixed_count,
            frontend_id: id.0,
            cpu_usec: now,
            memory_bytes: FRONTEND_BYTES,
            processes: 1,
            listen_queue: 0,
        }));
        let memory = of_all.then(|| wire::WorkerMemory {
            limit_bytes: NODE_BYTES,
            own_bytes: 0,
            processes: self
                .frontends
                .keys()
                .map(|id| (id.0, FRONTEND_BYTES))
                .collect(),
            ..Default::default()
        });
        (of_all || !frontends.is_empty()).then(|| {
            Report::Usage(wire::WorkerUsage {
                frontends,
                sampled_unix_ms: clock::unix_ms(),
                sampled_boot_ms: now,
                memory,
            })
        })
    }
}

impl Drop for Worker<'_> {
    fn drop(&mut self) {
        self.counters.lock().assigned -= self.frontends.len();
    }
}
