//! The gRPC stream to the leader. The ingress sends status reports and receives orders: messages
//! that carry a full route table or a change to it.
//!
//! Routing never waits for the session. A new table is first applied, then stored, and only then
//! acknowledged, so it survives a crash. If storing fails, the acknowledgement includes the error.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use fleet_local::clock::BootTime;
use fleet_local::leader;
use fleet_proto::internal as wire;
use fleet_proto::internal::ingress_order::Routes as RouteUpdate;
use fleet_proto::internal::ingress_report::Report;
use fleet_proto::internal::ingress_sessions_client::IngressSessionsClient;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::TaskTracker;

use super::addresses::ControlAddresses;
use super::table_store::TableStore;
use crate::cache::lease;
use crate::clock::now_ms;
use crate::config::Node;
use crate::lifecycle::Phase;
use crate::proxy::Proxy;
use crate::stream::listeners::BalancerListeners;
use crate::trust::Trust;

/// The interval of status reports. They also tell the leader that this process is still alive.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// For connecting, for the start of the session, and for sending a report.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Enough for a full table with several hundred thousand upstreams.
const MAX_ORDER_BYTES: usize = 64 << 20;

/// Whether the control plane is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ControlStatus {
    /// No attempt has finished yet.
    Unknown,
    /// All known addresses have failed.
    Unreachable,
    /// A session is open, and a table is in use.
    Connected,
}

pub(crate) struct Session {
    pub(crate) cluster_id: String,
    pub(crate) node_id: u64,
    pub(crate) trust: Trust,
    pub(crate) addresses: ControlAddresses,
    /// Provides further addresses of control nodes.
    pub(crate) node: Option<Node>,
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) store: TableStore,
    /// The tasks of the client connections, whose number is reported.
    pub(crate) connections: TaskTracker,
    /// The listeners of the TCP and UDP ports. Their errors are part of the status report.
    pub(crate) balancers: Arc<BalancerListeners>,
    pub(crate) control_status: watch::Sender<ControlStatus>,
    /// The highest fencing token of any accepted order. An order with a lower one is rejected. The
    /// token is stored and reported as `obeyed`.
    pub(crate) fence: wire::Fence,
    /// Identifies this process, so that the leader can distinguish a reconnect from a restart.
    pub(crate) nonce: u64,
    pub(crate) report_state: ReportState,
}

/// The state that is carried from one report to the next.
#[derive(Debug, Default)]
pub(crate) struct ReportState {
    /// The number of the last status report.
    sequence: u64,
    /// The last update was invalid, so the ingress requests a full table.
    wants_full: bool,
    /// Why the last update was rejected or could not be stored. Empty if there is no problem.
    reason: String,
    /// The current table could not be stored.
    unsaved: bool,
    lease_requested_at: BootTime,
}

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
enum SessionEnd {
    #[error("cannot reach the control plane")]
    Unreachable(#[from] tonic::transport::Error),
    #[error("the control plane ended the session with an error")]
    Refused(#[from] Box<tonic::Status>),
    #[error("the control plane closed the session")]
    Closed,
    #[error("the control plane did not respond in time")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error("received an update from a former leader")]
    Superseded,
    #[error("received routes that cannot be decoded")]
    Undecodable(#[from] prost::DecodeError),
    #[error("received routes that cannot be decompressed")]
    Compression(#[source] std::io::Error),
    #[error("this process has sent its final report")]
    Stopped,
}

impl Session {
    /// Keeps a session with the leader open until the final report has been sent.
    pub(crate) async fn run(mut self) {
        loop {
            // The node's agent may have stored new addresses of control nodes since the last
            // attempt.
            for address in self.node.iter().flat_map(Node::control_addresses) {
                self.addresses.search.add(address.to_string());
            }
            let Some(address) = self.addresses.search.next_address() else {
                self.control_status.send_replace(ControlStatus::Unreachable);
                tokio::time::sleep(HEARTBEAT).await;
                continue;
            };
            let Err(end) = self.run_session(&address).await;
            if matches!(end, SessionEnd::Stopped) {
                return;
            }
            let leader = end.leader();
            let error = format!("{:#}", anyhow::Error::new(end));
            tracing::info!(%address, %error, ?leader, "not connected to the control plane");
            let wait = self.addresses.failed(leader);
            if self.addresses.exhausted() {
                self.control_status.send_replace(ControlStatus::Unreachable);
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Runs one session until it ends.
    async fn run_session(&mut self, address: &str) -> Result<std::convert::Infallible, SessionEnd> {
        let channel = leader::connect(&self.trust, address, TIMEOUT).await?;
        let mut client =
            IngressSessionsClient::new(channel).max_decoding_message_size(MAX_ORDER_BYTES);
        let (reports_sender, reports) = mpsc::channel(4);
        let hello = Report::Hello(self.hello());
        // The channel is empty and its receiver exists, so this cannot fail.
        let _ = reports_sender.try_send(wire::IngressReport {
            report: Some(hello),
        });
        let session = client.session(ReceiverStream::new(reports));
        let session = tokio::time::timeout(TIMEOUT, session)
            .await?
            .map_err(Box::new)?;
        let mut orders = session.into_inner();
        let mut phase = self.proxy.lifecycle.watch();
        let mut heartbeat = tokio::time::interval(HEARTBEAT);
        heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (proxy, mut has_order) = (Arc::clone(&self.proxy), false);
        loop {
            if has_order {
                let now = now_ms(proxy.started);
                proxy.health.leader_seen_ms.store(now, Ordering::Relaxed);
            }
            tokio::select! {
                order = orders.message() => {
                    let order = order.map_err(Box::new)?.ok_or(SessionEnd::Closed)?;
                    let is_full = matches!(order.routes, Some(RouteUpdate::Full(_)));
                    self.apply_order(order).await?;
                    // Record the success only after `apply_order` has checked the fence, so that a
                    // deposed leader is not tried first again.
                    self.addresses.succeeded(address);
                    has_order = true;
                    // If a full table was invalid, request the next one only with the next
                    // heartbeat. An immediate request would return the same table in a busy loop.
                    if is_full && self.report_state.wants_full {
                        continue;
                    }
                }
                _ = heartbeat.tick() => if self.report_state.unsaved {
                    self.save().await;
                },
                () = proxy.router.report_due() => {}
                Ok(()) = phase.changed() => {}
            }
            let status = Report::Status(self.status());
            let sent = reports_sender.send(wire::IngressReport {
                report: Some(status),
            });
            tokio::time::timeout(TIMEOUT, sent)
                .await?
                .map_err(|_| SessionEnd::Closed)?;
            if *phase.borrow() == Phase::Stopped {
                drop(reports_sender);
                // The control plane closes its stream after it has read all reports.
                let end_of_stream = async { while let Ok(Some(_)) = orders.message().await {} };
                tokio::time::timeout(TIMEOUT, end_of_stream).await?;
                return Err(SessionEnd::Stopped);
            }
        }
    }

    /// Applies an order. Invalid routes cause a request for a full table. Only an outdated fence
    /// ends the session.
    async fn apply_order(&mut self, order: wire::IngressOrder) -> Result<(), SessionEnd> {
        let order_fence = order.fence.unwrap_or_default();
        if (order_fence.term, order_fence.index) < (self.fence.term, self.fence.index) {
            return Err(SessionEnd::Superseded);
        }
        let addresses_changed = self.addresses.search.replace(order.control_addresses);
        let new_term = order_fence.term != self.fence.term;
        self.fence = order_fence;
        let expand = |routes: Bytes| match order.is_compressed {
            true => zstd::decode_all(&*routes)
                .map(Bytes::from)
                .map_err(SessionEnd::Compression),
            false => Ok(routes),
        };
        let router = &self.proxy.router;
        let applied = match order.routes {
            Some(RouteUpdate::Full(table)) => {
                Some(router.apply(wire::RouteTable::decode(expand(table)?)?))
            }
            Some(RouteUpdate::Delta(delta)) => {
                Some(router.apply_delta(wire::RouteDelta::decode(expand(delta)?)?))
            }
            None => None,
        };
        let changed = match applied {
            None => false,
            Some(Ok(())) => {
                self.report_state.wants_full = false;
                self.report_state.reason.clear();

                true
            }
            Some(Err(error)) => {
                let reason = error.to_string();
                tracing::warn!(reason, "requesting a full route table");
                self.report_state.wants_full = true;
                self.report_state.reason = reason;
                false
            }
        };
        if order.lease_granted_for != 0 && !self.report_state.wants_full {
            self.proxy
                .cache_lease
                .grant(BootTime(order.lease_granted_for));
        }
        if changed || addresses_changed || new_term {
            self.save().await;
        }
        if self.proxy.router.has_table() {
            self.control_status.send_replace(ControlStatus::Connected);
        }
        Ok(())
    }

    /// Stores the current table. A failure is reported, but the table stays in use.
    ///
    /// A process whose listeners a new ingress process has taken over stores nothing, because that
    /// process now writes the file.
    async fn save(&mut self) {
        if self.proxy.lifecycle.is_replaced() {
            return;
        }
        let table = wire::DurableTable {
            cluster_id: self.cluster_id.clone(),
            node_id: self.node_id,
            obeyed: Some(self.fence),
            control_addresses: self.addresses.search.addresses().to_vec(),
            table: self.proxy.router.to_message(),
        };
        let store = self.store.clone();
        let saved = tokio::task::spawn_blocking(move || store.save(&table)).await;
        let problem = match saved {
            Ok(Ok(())) => {
                if std::mem::take(&mut self.report_state.unsaved) && !self.report_state.wants_full {
                    self.report_state.reason.clear();
                }
                return;
            }
            Ok(Err(error)) => format!("{error:#}"),
            Err(panicked) => panicked.to_string(),
        };
        if !std::mem::replace(&mut self.report_state.unsaved, true) {
            tracing::error!(
                error = problem,
                "the route table is in use but could not be stored"
            );
        }
        self.report_state.reason = format!("the route table could not be stored: {problem}");
    }

    fn hello(&self) -> wire::IngressHello {
        let status = self.proxy.router.in_flight();
        // See `RouteTable` in ingress.proto for the definition of the digest.
        let digest = self
            .proxy
            .router
            .to_message()
            .map(|table| Sha256::digest(table.encode_to_vec()).to_vec());
        wire::IngressHello {
            cluster_id: self.cluster_id.clone(),
            node_id: self.node_id,
            process_nonce: self.nonce,
            applied_generation: status.applied_generation,
            table_digest: digest.unwrap_or_default().into(),
            obeyed: Some(self.fence),
            outdated: status.outdated,
            busy: status.busy,
            supports_tls_and_balancers: true,
            supports_canaries_and_sign_in: true,
            supports_compression: true,
        }
    }

    /// Each grant causes a report, so not each report may request one.
    fn request_lease(&mut self) -> Option<u64> {
        let (now, last) = (BootTime::now(), &mut self.report_state.lease_requested_at);
        let is_due = now.0 >= last.0 + lease::RENEWAL_MS
            && !self.proxy.router.current.load().caches.is_empty();
        is_due.then(|| {
            *last = now;
            now.0
        })
    }

    fn status(&mut self) -> wire::IngressStatus {
        let status = self.proxy.router.take_status(now_ms(self.proxy.started));
        self.report_state.sequence += 1;
        wire::IngressStatus {
            sequence: self.report_state.sequence,
            lease_requested_at: self.request_lease().unwrap_or(0),
            listen_errors: self.balancers.errors(),
            connections: self.connections.len() as u64,
            wants_full: self.report_state.wants_full,
            reason: self.report_state.reason.clone(),
            stopping: self.proxy.lifecycle.is_closing(),
            ..status
        }
    }
}

impl SessionEnd {
    /// Returns the leader's address if a follower has sent it.
    fn leader(&self) -> Option<String> {
        let Self::Refused(status) = self else {
            return None;
        };
        leader::redirect(status).map(str::to_owned)
    }
}
