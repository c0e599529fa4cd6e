//! Duties: the background tasks of a process. tokio ends a task that panics and tells no one, so
//! the process would keep its role without doing the work.

use std::{collections::BTreeMap, future::pending, panic::AssertUnwindSafe, time::Duration};

use fleet_model::status::ProblemKind;
use futures::FutureExt as _;
use tokio::task::{AbortHandle, JoinSet};

use crate::status::Alarms;

/// The cause of a panic is often still there, so an immediate restart would fill the log.
const RESTART_DELAY: Duration = Duration::from_secs(5);
/// Long enough for monitoring that polls.
const REPORTED_FOR: Duration = Duration::from_hours(1);

/// The duties of a process. Dropping the value cancels them.
pub struct Duties {
    alarms: Alarms,
    /// Each returns the name of the duty if it was essential and has panicked.
    tasks: JoinSet<Option<&'static str>>,
}

/// A duty without which the process must not continue has panicked.
#[derive(Debug, thiserror::Error)]
#[error("the task for {0} has panicked")]
pub struct EssentialDutyFailed(&'static str);

impl Duties {
    pub fn new(alarms: &Alarms) -> Self {
        Self {
            alarms: alarms.clone(),
            tasks: JoinSet::new(),
        }
    }

    /// Runs a duty until it returns. After a panic it is reported, and started again.
    pub fn spawn<F>(&mut self, name: &'static str, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (alarms, mut task) = (self.alarms.clone(), Box::pin(start()));
        self.tasks.spawn(async move {
            while has_panicked(&alarms, name, task).await {
                task = Box::pin(start());
            }
            None
        });
    }

    /// Runs a duty whose panic makes [`Self::failed`] return.
    pub fn spawn_essential(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let outcome = AssertUnwindSafe(task).catch_unwind();
        self.tasks
            .spawn(outcome.map(move |it| it.is_err().then_some(name)));
    }

    /// Waits until an essential duty panics.
    pub async fn failed(&mut self) -> EssentialDutyFailed {
        while let Some(ended) = self.tasks.join_next().await {
            if let Ok(Some(name)) = ended {
                return EssentialDutyFailed(name);
            }
        }
        pending().await
    }
}

/// A duty with one task per key, so that a slow or failing one delays no other. Dropping the value
/// cancels the tasks.
pub struct PerKey<K> {
    name: &'static str,
    alarms: Alarms,
    tasks: JoinSet<()>,
    running: BTreeMap<K, AbortHandle>,
}

impl<K: Ord> PerKey<K> {
    pub fn new(alarms: &Alarms, name: &'static str) -> Self {
        Self {
            name,
            alarms: alarms.clone(),
            tasks: JoinSet::new(),
            running: BTreeMap::new(),
        }
    }

    /// Starts a task for `key`, unless it has one.
    pub fn ensure<F>(&mut self, key: K, start: impl FnOnce() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.running.entry(key).or_insert_with(|| {
            let (alarms, name, task) = (self.alarms.clone(), self.name, Box::pin(start()));
            self.tasks.spawn(async move {
                has_panicked(&alarms, name, task).await;
            })
        });
    }

    /// Cancels the tasks of the keys that are not wanted, and returns those keys.
    pub fn retain(&mut self, is_wanted: impl Fn(&K) -> bool) -> Vec<K> {
        let unwanted = self.running.extract_if(.., |key, _| !is_wanted(key));
        let cancel = |(key, task): (K, AbortHandle)| {
            task.abort();
            key
        };
        unwanted.map(cancel).collect()
    }

    pub fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.running.keys()
    }

    /// Waits until a task has returned or panicked. Its key can then get a new one.
    pub async fn ended(&mut self) {
        let id = match self.tasks.join_next_with_id().await {
            Some(Ok((id, ()))) => id,
            Some(Err(cancelled)) => cancelled.id(),
            None => pending().await,
        };
        self.running.retain(|_, task| task.id() != id);
    }
}

/// Runs a task. If it panics, reports that and waits until it may be started again.
async fn has_panicked(alarms: &Alarms, name: &'static str, task: impl Future<Output = ()>) -> bool {
    if AssertUnwindSafe(task).catch_unwind().await.is_ok() {
        return false;
    }
    // The message of a panic can quote a secret, so only the log has it.
    tracing::error!(duty = name, "a duty has panicked, and is started again");
    let detail = format!("the task for {name} has panicked and was started again; see the log");
    alarms.raise_about(ProblemKind::DutyFailed, name, detail, REPORTED_FOR);
    tokio::time::sleep(RESTART_DELAY).await;
    true
}

/// Reports every panic of this process until it ends. For the agent, whose worker has tasks that own
/// their queues, and so cannot be started again one by one.
pub fn report_panics(alarms: &Alarms) {
    let (alarms, print) = (alarms.clone(), std::panic::take_hook());
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        let place = panic.location().map(ToString::to_string);
        let detail = format!(
            "a task of the agent has panicked at {}; run: systemctl restart fleetd",
            place.unwrap_or_default()
        );
        alarms.raise(ProblemKind::DutyFailed, detail);
    }));
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use fleet_model::ids::NodeId;
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test]
    async fn a_duty_that_panics_is_reported_by_name_and_runs_again() {
        static HAS_RUN: AtomicBool = AtomicBool::new(false);
        let (alarms, (done, mut finished)) = (Alarms::default(), mpsc::unbounded_channel());
        let mut duties = Duties::new(&alarms);
        duties.spawn("metrics", || async {});
        duties.spawn("renewals", || async { panic!("always") });
        duties.spawn("backups", move || {
            let done = done.clone();
            async move {
                assert!(HAS_RUN.swap(true, Ordering::Relaxed), "s3cr3t");
                done.send(()).unwrap();
            }
        });
        assert_eq!(finished.recv().await, Some(()));
        let [backups, renewals] = &alarms.problems(NodeId(1))[..] else {
            panic!("{alarms:?}");
        };
        assert_eq!(backups.kind, ProblemKind::DutyFailed);
        assert!(backups.detail.contains("backups") && !backups.detail.contains("s3cr3t"));
        assert!(renewals.detail.contains("renewals"));
        assert!(alarms.reasons_not_ready().is_empty());
        assert!(duties.failed().now_or_never().is_none());
    }

    #[tokio::test]
    async fn only_the_panic_of_an_essential_duty_ends_the_process() {
        let mut duties = Duties::new(&Alarms::default());
        duties.spawn_essential("membership", async {});
        duties.spawn_essential("planning", async { panic!("planted") });
        assert_eq!(duties.failed().await.0, "planning");
    }

    #[tokio::test]
    async fn a_panic_frees_its_key_and_leaves_the_other_tasks_running() {
        let (alarms, (alive, mut cancelled)) = (Alarms::default(), oneshot::channel::<()>());
        let mut tasks = PerKey::new(&alarms, "notifications");
        tasks.ensure("mail", || pending().map(|()| drop(alive)));
        tasks.ensure("mail", || async { panic!("the key has a task") });
        tasks.ensure("chat", || async { panic!("planted") });
        tasks.ended().await;
        assert_eq!(Vec::from_iter(tasks.keys()), [&"mail"]);
        assert!(alarms.details()[0].contains("notifications"));
        assert_eq!(
            cancelled.try_recv(),
            Err(oneshot::error::TryRecvError::Empty)
        );

        assert_eq!(tasks.retain(|_| false), ["mail"]);
        assert!(cancelled.await.is_err());
    }

    #[test]
    fn any_panic_of_the_agent_is_reported_with_its_place() {
        let alarms = Alarms::default();
        report_panics(&alarms);
        assert!(std::thread::spawn(|| panic!("planted")).join().is_err());
        assert!(alarms.details()[0].contains("duties.rs"));
    }
}
