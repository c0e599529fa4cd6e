//! Copies the WAL and a daily base backup of each PostgreSQL resource to the backup bucket.
//!
//! The leader reads them through commands beside the primary, so workers never get the keys of the
//! bucket. A replication slot keeps the WAL until it is archived.

mod server;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use fleet_local::duties::PerKey;
use fleet_model::{
    Command, State, Time,
    command::{ArchiveStep, ResourceCommand},
    data::resource::{
        Resource,
        archive::{Archive, Base, END_OBJECT, End, Position},
        wal::Wal,
    },
    ids::FrontendId,
    rules::archives,
    time::Millis,
};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

pub(super) use self::server::{Error, Server, open_repository};
use crate::Context;

const INTERVAL: Duration = Duration::from_millis(archives::MAX_PAUSE.0);
/// Each attempt at a base backup reads the whole database.
const MAX_BASE_DELAY: Duration = Duration::from_secs(1_800);
/// Earlier failures are not reported, because a restart or fail-over causes some.
const REPORTED_FAILURE: u32 = 3;
/// The progress is recorded after this many segments, so that a new leader repeats few.
const BATCH: usize = 32;

pub(crate) async fn run(context: &Arc<Context>) {
    let mut states = context.state.clone();
    let mut tasks = PerKey::new(&context.alarms, "WAL archives");
    let base_turn = Arc::new(Semaphore::new(1));
    loop {
        let state = states.borrow_and_update().clone();
        let bucket = state.backups.offsite.as_ref().map(|it| it.revision);
        let resources = state
            .resources
            .values()
            .filter(|_| bucket.is_some() && context.is_own_cluster(&state));
        let wanted = BTreeSet::from_iter(resources.filter_map(|resource| {
            let directory = resource.archives.open().map(|it| it.directory.clone());
            Some((archives::source(&state, resource)?, bucket, directory))
        }));
        let cancelled = tasks.retain(|key| wanted.contains(key));
        for (process, ..) in cancelled.into_iter().filter(|_| bucket.is_none()) {
            // If this fails, the slot keeps WAL until it reaches its limit.
            let server = Server::new(context, process);
            tokio::spawn(async move { server.output("wal_release", &[]).await });
        }
        for key in wanted {
            let (process, _, directory) = key.clone();
            tasks.ensure(key, || {
                let archiver = Archiver {
                    server: Server::new(context, process),
                    context: context.clone(),
                    process,
                    directory,
                };
                archiver.run(base_turn.clone())
            });
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            () = tasks.ended() => {}
        }
    }
}

/// Fills one archive from one process. Without a directory, it only begins an archive.
struct Archiver {
    context: Arc<Context>,
    server: Server,
    process: FrontendId,
    directory: Option<String>,
}

impl Archiver {
    async fn run(self, base_turn: Arc<Semaphore>) {
        let prepare = || async {
            self.server.output("wal_prepare", &[]).await?;
            match &self.directory {
                // Not every service can list unfinished uploads.
                Some(directory) => drop(self.server.repository()?.abort_archived(directory).await),
                None => self.begin().await?,
            }
            Ok(())
        };
        self.repeat(prepare, ArchiveStep::WalFailed, INTERVAL).await;
        if self.directory.is_some() {
            tokio::join!(self.copy_wal(), self.copy_bases(&base_turn));
        }
        // Returning would start this task again, until the state has the new directory.
        std::future::pending().await
    }

    async fn copy_wal(&self) {
        let (mut commits, mut states) = (String::new(), self.context.state.clone());
        let archived = || {
            self.archive(&self.context.local_state())
                .map_or(0, |it| it.next.offset)
        };
        let mut pause = archives::MAX_PAUSE;
        loop {
            let before = archived();
            commits = self
                .repeat(|| self.round(&commits), ArchiveStep::WalFailed, INTERVAL)
                .await;
            sleep(Duration::from_secs(1)).await;
            pause = archives::next_pause(pause, archived().saturating_sub(before));
            let _ = timeout(
                Duration::from_millis(pause.0),
                states.wait_for(|state| self.is_awaited(state)),
            )
            .await;
        }
    }

    /// Archives all commits until now. Takes and returns the word that changes with each commit.
    async fn round(&self, archived_commits: &str) -> Result<String, Error> {
        let state = self.context.local_state();
        let mut next = self.archive(&state).ok_or(Error::Outdated)?.next;
        let (mut wal, commits) = self.server.status(next.offset).await?;
        for name in wal.histories_after(next.timeline) {
            self.upload(&name, wal.segment_bytes).await?;
        }
        next = wal.resume(next).ok_or(Error::Gap)?;
        // The backlog comes first. While the bucket is down, each switch would add a segment to it.
        next = self.copy_segments(&wal, next, u64::MAX).await?;
        let has_failed = self
            .resource(&state)
            .is_some_and(|it| it.archives.wal_failure.is_some());
        if commits == archived_commits && !has_failed && !self.is_awaited(&state) {
            return Ok(commits);
        }
        let switch = self.server.switch().await?;
        wal.end.offset = switch
            .end
            .checked_next_multiple_of(wal.segment_bytes)
            .ok_or(Error::Output)?;
        next = self.copy_segments(&wal, next, switch.end).await?;
        let until = switch.time;
        let (object, end) = (self.object(END_OBJECT), End { next, until }.to_string());
        self.server
            .repository()?
            .write_archived_text(&object, &end)
            .await?;
        self.commit(ArchiveStep::Advance { next, until }).await?;
        Ok(switch.commits)
    }

    /// Copies the complete segments from `next` on, without the zeros after `used_end`.
    async fn copy_segments(
        &self,
        wal: &Wal,
        mut next: Position,
        used_end: u64,
    ) -> Result<Position, Error> {
        let mut count = 0_usize;
        while let Some(following) = wal.after(next) {
            self.upload(
                &wal.file(next),
                (used_end - next.offset).min(wal.segment_bytes),
            )
            .await?;
            (next, count) = (following, count + 1);
            if count.is_multiple_of(BATCH) || used_end == u64::MAX && wal.after(next).is_none() {
                self.commit(ArchiveStep::Advance {
                    next,
                    until: Time::default(),
                })
                .await?;
            }
        }
        Ok(next)
    }

    async fn upload(&self, name: &str, bytes: u64) -> Result<(), Error> {
        self.server
            .upload(
                &self.object(name),
                bytes,
                "wal_read",
                &[name, &bytes.to_string()],
            )
            .await
    }

    async fn copy_bases(&self, turn: &Semaphore) {
        loop {
            let state = self.context.local_state();
            let is_due = self
                .archive(&state)
                .is_some_and(|it| archives::needs_base(it, self.context.now()));
            drop(state);
            if is_due {
                self.repeat(
                    || self.copy_base(turn),
                    ArchiveStep::BaseFailed,
                    MAX_BASE_DELAY,
                )
                .await;
            }
            let is_suspect = |state: &State| self.archive(state).is_some_and(|it| it.is_suspect);
            let mut states = self.context.state.clone();
            sleep(Duration::from_secs(1)).await;
            let _ = timeout(INTERVAL, states.wait_for(is_suspect)).await;
        }
    }

    async fn copy_base(&self, turn: &Semaphore) -> Result<(), Error> {
        let _turn = turn.acquire().await;
        // A server that an earlier version has started does not adjust the limit of the slot.
        self.server.output("wal_prepare", &[]).await?;
        let bytes: u64 = self
            .server
            .output("base_size", &[])
            .await?
            .trim()
            .parse()
            .map_err(|_| Error::Output)?;
        let (wal, _) = self.server.status(0).await?;
        let name = format!("{}-{}", wal.number(wal.end.offset), self.context.now().0);
        self.server
            .upload(
                &self.object(&format!("base/{name}")),
                bytes.saturating_mul(2),
                "base_backup",
                &[],
            )
            .await?;
        // After this commit, the standby has the end of the backup, so a fail-over forks later.
        let switched = self.server.switch().await?.time;
        // Times are shown in whole seconds, and the first one shown must work.
        let ended = Time(switched.0 - switched.0 % 1000).plus(Millis::seconds(1));
        // The commit starts a round, which would have to be repeated if it came before that time.
        sleep(ended.since(switched).into()).await;
        self.commit(ArchiveStep::AddBase(Base { name, ended }))
            .await
    }

    async fn begin(&self) -> Result<(), Error> {
        let (wal, _) = self.server.status(0).await?;
        self.commit(ArchiveStep::Begin(wal.segment(wal.end.offset)))
            .await
    }

    /// Repeats `attempt` until it succeeds, and records why it keeps failing.
    async fn repeat<T, F: Future<Output = Result<T, Error>>>(
        &self,
        attempt: impl Fn() -> F,
        failed: fn(String) -> ArchiveStep,
        max_delay: Duration,
    ) -> T {
        let (mut failures, mut delay, mut reported) = (0, Duration::from_secs(2), String::new());
        loop {
            let reason = match Box::pin(attempt()).await {
                Ok(result) => return result,
                Err(Error::Gap) => self.begin().await.err().unwrap_or(Error::Gap).to_string(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(process = %self.process, reason, "cannot archive a database; retrying");
            failures += 1;
            if failures >= REPORTED_FAILURE
                && reason != reported
                && self.commit(failed(reason.clone())).await.is_ok()
            {
                reported = reason;
            }
            sleep(delay).await;
            delay = max_delay.min(delay * 2);
        }
    }

    fn is_awaited(&self, state: &State) -> bool {
        self.archive(state)
            .is_some_and(|it| archives::is_awaited(state, it))
    }

    fn resource<'a>(&self, state: &'a State) -> Option<&'a Resource> {
        Some(state.resource_process(self.process)?.0)
    }

    fn archive<'a>(&self, state: &'a State) -> Option<&'a Archive> {
        self.resource(state)?
            .archives
            .open()
            .filter(|it| Some(&it.directory) == self.directory.as_ref())
    }

    fn object(&self, name: &str) -> String {
        format!("{}/{name}", self.directory.as_deref().unwrap_or_default())
    }

    async fn commit(&self, step: ArchiveStep) -> Result<(), Error> {
        let key = self
            .resource(&self.context.local_state())
            .ok_or(Error::Outdated)?
            .key
            .clone();
        let command = ResourceCommand::Archive {
            process: self.process,
            directory: self.directory.clone(),
            step,
        };
        let result = self.context.propose(&Command::Resource(key, command)).await;
        result.map(drop).map_err(|_| Error::Outdated)
    }
}
