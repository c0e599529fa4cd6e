//! Makes the servers of durable databases follow their duties, and reports their condition.
//!
//! The duties come from the ledger, so this also works after a reboot without a control node.
//! [`Driver`] makes the decisions.

mod error;
mod mariadb;
mod postgres;
mod session;

use std::{collections::BTreeMap, path::PathBuf, pin::pin, sync::Arc, time::Duration};

use fleet_local::clock::BootTime;
use fleet_model::{
    cluster::node::SINGLETONS_STOP_AFTER,
    ids::FrontendId,
    process::replication::{
        Condition, Duty, FAIL_OVER_AFTER, Mode, Report, STALL_AFTER,
        driver::{Action, Driver},
    },
    time::Millis,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use self::{
    error::{Error, unsafe_setting},
    session::Session,
};
use crate::{
    reconcile::{Database, Reconciler},
    runtime::Runtime,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while clients wait for the result.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// Signals, with which the server reloads and ends sessions, take effect a moment later.
const AFTER_ACTION: Duration = Duration::from_millis(10);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3);
const QUERY_TIMEOUT: Duration = Duration::from_millis(STALL_AFTER.0);
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// The checkpoint of a large server can take minutes.
const ACTION_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) type Reports = BTreeMap<FrontendId, Report>;

/// Runs a task for each server that has a duty.
pub(crate) async fn run(
    runtime: Arc<Runtime>,
    reconciler: Reconciler,
    reports: watch::Sender<Reports>,
) {
    let (mut views, mut tasks) = (reconciler.view(), BTreeMap::new());
    views.mark_changed();
    while views.changed().await.is_ok() {
        let current = views.borrow_and_update().databases.clone();
        tasks.retain(|id, _| current.contains_key(id));
        reports.send_if_modified(|all| {
            all.extract_if(.., |id, _| !current.contains_key(id))
                .count()
                > 0
        });
        for (id, database) in current {
            let (sender, _) = tasks.entry(id).or_insert_with(|| {
                let (sender, database) = watch::channel(database.clone());
                let server = Server {
                    id,
                    keeper: runtime.keeper_directory(id),
                    database,
                    reconciler: reconciler.clone(),
                    reports: reports.clone(),
                };
                (sender, AbortOnDropHandle::new(tokio::spawn(server.run())))
            });
            if *sender.borrow() != database {
                sender.send_replace(database);
            }
        }
    }
    std::future::pending().await
}

struct Server {
    id: FrontendId,
    keeper: PathBuf,
    database: watch::Receiver<Database>,
    reconciler: Reconciler,
    reports: watch::Sender<Reports>,
}

impl Server {
    async fn run(mut self) {
        // It is `None` while in use, so that an interrupted query drops it.
        let mut idle = None;
        loop {
            let database = self.database.borrow_and_update().clone();
            let mut changes = self.database.clone();
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = self.keep_following(&database, &mut idle) => {}
            }
        }
    }

    async fn keep_following(&self, database: &Database, idle: &mut Option<Session>) {
        let mut delay = Duration::ZERO;
        let epoch = database.duty.epoch;
        while let Err(error) = self.follow(database, idle).await {
            let was_stalled = self
                .reports
                .borrow()
                .get(&self.id)
                .is_some_and(|it| it.condition.is_stalled);
            let condition = match error {
                Error::Timeout(_) => Condition::stalled(epoch),
                Error::NoSpace => Condition {
                    lacks_space: true,
                    ..Condition::stalled(epoch)
                },
                // The sessions that hang use up the connections.
                Error::Server(_) if was_stalled => Condition::stalled(epoch),
                _ => Condition {
                    epoch,
                    obstacle: Some(format!("fleet cannot query a server: {error}")),
                    ..Condition::default()
                },
            };
            self.report(condition, None);
            delay = MAX_RETRY_DELAY.min(delay + SHORT_INTERVAL);
            sleep(delay).await;
        }
    }

    /// Runs until an error.
    async fn follow(&self, database: &Database, idle: &mut Option<Session>) -> Result<(), Error> {
        let duty: &Duty = &database.duty;
        let (mut driver, began) = (Driver::new(*duty), Instant::now());
        let mut next_probe = began;
        loop {
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => timeout(QUERY_TIMEOUT, Session::open(database, &self.keeper)).await??,
            };
            let server = timeout(QUERY_TIMEOUT, connection.observe(database)).await??;
            let age = Millis(began.elapsed().as_millis() as u64);
            let pause = if let Some(action) = driver.next(&server, self.has_lease(), age) {
                tracing::debug!(process = %self.id, ?action, "changing a database server");
                let work = connection.perform(database, &action);
                let position = match action {
                    Action::Checkpoint => timeout(ACTION_TIMEOUT, work).await??,
                    _ => self.wait_for_disk(duty, work).await?,
                };
                driver.done(&action, position);
                match action {
                    Action::AwaitClients => SHORT_INTERVAL,
                    _ => AFTER_ACTION,
                }
            } else if next_probe <= Instant::now() {
                self.wait_for_disk(duty, connection.probe(database)).await?;
                next_probe = Instant::now() + PROBE_INTERVAL;
                Duration::ZERO
            } else {
                self.report(driver.condition(&server), server.lag_bytes);
                let is_awaited =
                    duty.mode == Mode::Joining || !server.settings.admits && !duty.is_sealed;
                if is_awaited && server.flushed.is_some() {
                    SHORT_INTERVAL
                } else {
                    INTERVAL
                }
            };
            *idle = Some(connection);
            sleep(pause).await;
        }
    }

    /// Reports a server that is slow, and keeps waiting, because another attempt would hang too.
    async fn wait_for_disk<T>(
        &self,
        duty: &Duty,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut work = pin!(work);
        if let Ok(result) = timeout(QUERY_TIMEOUT, &mut work).await {
            return result;
        }
        self.report(Condition::stalled(duty.epoch), None);
        timeout(ACTION_TIMEOUT, work).await?
    }

    /// The lease of singletons lasts longer than it takes to fail over.
    fn has_lease(&self) -> bool {
        let excess =
            Millis(SINGLETONS_STOP_AFTER.0 - FAIL_OVER_AFTER.0 + INTERVAL.as_millis() as u64);
        BootTime::now().plus(excess) < self.reconciler.lease()
    }

    fn report(&self, condition: Condition, lag_bytes: Option<u64>) {
        let report = Report {
            process: self.id,
            condition,
            lag_bytes,
        };
        self.reports
            .send_if_modified(|all| all.insert(self.id, report.clone()) != Some(report));
    }
}
