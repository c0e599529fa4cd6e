//! Starts a supervisor (`fleetd hold`) for each test and checks that it leaves nothing behind.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use fleet_supervisor::{
    Capabilities, Client, Error, EventKind, ProcessEvent, ProcessId, ProcessInfo, ProcessSpec,
    Refusal,
};
use tempfile::TempDir;
use tokio::sync::mpsc::Receiver;

/// The limit for anything that a test waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Supervisor {
    pub(crate) dir: TempDir,
    pub(crate) client: Client,
    pub(crate) pid: u32,
    pub(crate) capabilities: Capabilities,
    /// Whether the supervisor has shut down, so that `drop` has nothing to stop.
    pub(crate) finished: bool,
}

impl Supervisor {
    pub(crate) async fn start() -> Self {
        Self::start_from(exe()).await
    }

    pub(crate) async fn start_from(exe: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let client = Client::connect_or_start(dir.path(), exe).await.unwrap();
        let pong = client.ping().await.unwrap();
        Self {
            dir,
            client,
            pid: pong.pid,
            capabilities: pong.capabilities,
            finished: false,
        }
    }

    /// Returns the last `count` complete lines of the text log of a process, oldest first.
    pub(crate) fn tail(&self, name: &str, count: usize) -> Vec<String> {
        let directory = self.dir.path().join("logs").join(name);
        let read = |file| fs::read(directory.join(file)).unwrap_or_default();
        let bytes = [read("previous"), read("current")].concat();
        let text = String::from_utf8_lossy(&bytes);
        let newest = text.rsplit('\n').skip(1).take(count);
        let mut lines: Vec<_> = newest.map(str::to_owned).collect();
        lines.reverse();
        lines
    }

    /// Kills only the supervisor and waits until it has exited.
    pub(crate) async fn crash(&mut self) {
        let before = self.pid;
        kill(before, "KILL");
        eventually("supervisor is gone", || !is_alive(before)).await;
    }

    /// Starts a new supervisor after a crash: the client starts one when a call finds none.
    pub(crate) async fn recover(&mut self) {
        self.pid = self.client.ping().await.unwrap().pid;
    }

    /// Shuts down and checks that the supervisor and its cgroups are gone.
    pub(crate) async fn finish(mut self) {
        self.client.shutdown_all(Duration::ZERO).await.unwrap();
        let pid = self.pid;
        eventually("supervisor has ended", || !is_alive(pid)).await;
        assert_eq!(
            cgroups_of(self.dir.path()),
            Vec::<PathBuf>::new(),
            "cgroups are left"
        );
        self.finished = true;
    }
}

impl Drop for Supervisor {
    /// Stops the processes of a failed test by sending SIGTERM to the supervisor. Its pid comes
    /// from the lock file, because it may have been restarted. If no supervisor is running, one is
    /// started to adopt and stop the processes.
    fn drop(&mut self) {
        if !self.finished {
            if !is_alive(self.pid) {
                drop(
                    std::process::Command::new(exe())
                        .args(["hold", "--data-dir"])
                        .arg(self.dir.path())
                        .spawn(),
                );
            }
            let supervisor = || {
                // File names keep "holder", the name of the supervisor in version 0.1.0.
                fs::read_to_string(self.dir.path().join("run/holder.lock"))
                    .ok()?
                    .trim()
                    .parse()
                    .ok()
            };
            let start_time = Instant::now();
            while start_time.elapsed() < TIMEOUT {
                match supervisor().filter(|pid| is_alive(*pid)) {
                    Some(pid) => return kill(pid, "TERM"),
                    None => std::thread::yield_now(),
                }
            }
        }
    }
}

pub(crate) fn exe() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_fleetd"))
}

pub(crate) fn id(name: &str) -> ProcessId {
    ProcessId::parse(name).unwrap()
}

/// Returns the spec of a process that runs a shell script.
pub(crate) fn sh(name: &str, script: &str) -> ProcessSpec {
    let argv = ["/bin/sh", "-c", script].map(Into::into).to_vec();
    let mut spec = ProcessSpec::new(id(name), argv);
    spec.env.insert("PATH".into(), "/usr/bin:/bin".into());
    spec.stop_grace = Duration::from_millis(500);
    spec
}

/// Waits for the next event of this kind about this process.
pub(crate) async fn event(
    events: &mut Receiver<ProcessEvent>,
    name: &str,
    matches_kind: impl Fn(EventKind) -> bool,
) -> ProcessEvent {
    let next = async {
        loop {
            let event = events.recv().await.expect("the event stream ended");
            if event.process.id == id(name) && matches_kind(event.kind) {
                return event;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, next)
        .await
        .expect("timed out waiting for an event")
}

pub(crate) async fn exited(events: &mut Receiver<ProcessEvent>, name: &str) -> ProcessInfo {
    event(events, name, |kind| kind == EventKind::Exited)
        .await
        .process
}

/// Runs a process to completion.
pub(crate) async fn run(supervisor: &Supervisor, spec: ProcessSpec) -> ProcessInfo {
    let name = spec.id.to_string();
    let mut events = supervisor.client.events().await.unwrap();
    supervisor.client.start(spec).await.unwrap();
    exited(&mut events, &name).await
}

pub(crate) async fn info(supervisor: &Supervisor, name: &str) -> ProcessInfo {
    let list = supervisor.client.list().await.unwrap();
    list.into_iter()
        .find(|process| process.id == id(name))
        .expect("process is listed")
}

pub(crate) async fn poll_delay() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

pub(crate) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let start_time = Instant::now();
    while !condition() {
        assert!(start_time.elapsed() < TIMEOUT, "timed out: {what}");
        poll_delay().await;
    }
}

/// Waits until the log of a process has a line with this text, and returns the rest of the line.
pub(crate) async fn wait_for_output(supervisor: &Supervisor, name: &str, text: &str) -> String {
    let start_time = Instant::now();
    loop {
        let lines = supervisor.tail(name, 100);
        if let Some(after) = lines.iter().find_map(|line| line.split_once(text)) {
            return after.1.trim().to_owned();
        }
        assert!(
            start_time.elapsed() < TIMEOUT,
            "{name} never printed {text:?}: {lines:?}"
        );
        poll_delay().await;
    }
}

pub(crate) fn kill(pid: u32, signal: &str) {
    let status = std::process::Command::new("/bin/sh")
        .args(["-c", &format!("kill -{signal} {pid} 2>/dev/null")])
        .status();
    drop(status);
}

/// Returns whether the process exists and is not a zombie.
pub(crate) fn is_alive(pid: u32) -> bool {
    state(pid).is_some_and(|state| state != 'Z' && state != 'X')
}

/// Returns the state letter from `/proc/<pid>/stat`, or `None` if the process does not exist.
pub(crate) fn state(pid: u32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat[stat.rfind(')')? + 1..].trim().chars().next()
}

/// Returns the children of `parent` that have exited and were not reaped.
pub(crate) fn zombies_of(parent: u32) -> Vec<u32> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let all = all.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    all.filter(|pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let fields: Vec<&str> = stat
            .rsplit(')')
            .next()
            .unwrap_or("")
            .split_whitespace()
            .take(2)
            .collect();
        fields == ["Z", parent.to_string().as_str()]
    })
    .collect()
}

/// Returns the cgroup directories of the node with this data directory.
pub(crate) fn cgroups_of(data_dir: &Path) -> Vec<PathBuf> {
    use sha2::{Digest as _, Sha256};
    let data_dir = data_dir.canonicalize().unwrap();
    let metadata = fs::metadata(&data_dir).unwrap();
    let hash = Sha256::new_with_prefix(data_dir.as_os_str().as_encoded_bytes())
        .chain_update(metadata.dev().to_le_bytes())
        .chain_update(metadata.ino().to_le_bytes())
        .finalize();
    let name = format!(
        "fleet-{:02x}{:02x}{:02x}{:02x}",
        hash[0], hash[1], hash[2], hash[3]
    );
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    let points = mounts
        .lines()
        .filter(|line| line.contains(" - cgroup"))
        .filter_map(|line| line.split(' ').nth(4));
    points
        .map(|point| Path::new(point).join(&name))
        .filter(|dir| dir.exists())
        .collect()
}

/// Returns the errno of a failed spawn.
pub(crate) fn spawn_errno(error: &Error) -> Option<i32> {
    match error {
        Error::Refused(refused) if refused.kind == Refusal::Spawn => refused.errno,
        _ => None,
    }
}

pub(crate) use fleet_testing::skip;
