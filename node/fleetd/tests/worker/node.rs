//! A node on which tests start and kill agents. It has its own supervisor, which outlives the
//! agents.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use fleet_local::config::{Identity, Paths, Peers};
use fleet_local::trust::{CertificateWithKey, write_authorities};
use fleet_trust::{Authority, NodeKey};
use tempfile::TempDir;

use crate::control::Control;

pub(crate) struct Node {
    pub(crate) supervisor: fleet_supervisor::Client,
    supervisor_pid: u32,
    ports: String,
    dir: TempDir,
}

/// An agent process. It is killed when dropped.
pub(crate) struct Agent(Child);

impl Node {
    /// Creates a worker that has joined a cluster but has never run.
    pub(crate) async fn start(control: &Control) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // Frontends have other uids and must be able to traverse the directory.
        let chmod = Command::new("chmod").arg("755").arg(dir.path()).status();
        assert!(chmod.unwrap().success());
        let paths = Paths::new(dir.path());
        write_certificates(&paths, &control.authority);
        let peers = Peers::parse(std::slice::from_ref(&control.address));
        peers.write(&paths).unwrap();
        let identity = Identity {
            version: Identity::VERSION,
            cluster_id: "c1".to_owned(),
            cluster_name: "main".to_owned(),
            node_id: 4,
            name: "n4".to_owned(),
            domain: "localhost".to_owned(),
            roles: vec!["worker".to_owned()],
            log_epoch: 0,
        };
        identity.write(&paths).unwrap();
        let exe = Path::new(env!("CARGO_BIN_EXE_fleetd"));
        let supervisor = fleet_supervisor::Client::connect_or_start(dir.path(), exe)
            .await
            .unwrap();
        let supervisor_pid = supervisor.ping().await.unwrap().pid;
        let ports = ports();
        Self {
            supervisor,
            supervisor_pid,
            ports,
            dir,
        }
    }

    /// Starts an agent, which takes over the running frontends of the previous one.
    pub(crate) fn agent(&self) -> Agent {
        let log = self.dir.path().join("agent.log");
        let log = std::fs::File::options().create(true).append(true).open(log);
        let agent = Command::new(env!("CARGO_BIN_EXE_fleetd"))
            .arg("--data-dir")
            .arg(self.dir.path())
            .args(["--frontend-ports", &self.ports])
            .stdin(Stdio::null())
            .stderr(log.unwrap())
            .spawn();
        Agent(agent.unwrap())
    }

    /// Waits until the supervisor has no process but the gateway.
    pub(crate) async fn wait_until_only_gateway(&self) {
        crate::with_timeout(async {
            let mut polls = tokio::time::interval(Duration::from_millis(20));
            loop {
                let processes = self.supervisor.list().await.unwrap();
                if processes
                    .iter()
                    .all(|it| it.id.as_str().starts_with("gateway-"))
                {
                    return;
                }
                polls.tick().await;
            }
        })
        .await;
    }

    /// Waits until a process has exited and returns its exit code.
    pub(crate) async fn wait_until_exited(&self, name: &str) -> Option<i32> {
        crate::with_timeout(async {
            let mut polls = tokio::time::interval(Duration::from_millis(20));
            loop {
                let list = self.supervisor.list().await.unwrap();
                let found = list.into_iter().find(|process| process.id.as_str() == name);
                if let Some(exit) = found.and_then(|process| process.exit) {
                    return exit.code;
                }
                polls.tick().await;
            }
        })
        .await
    }

    pub(crate) async fn finish(self) {
        self.supervisor.shutdown_all(Duration::ZERO).await.unwrap();
    }
}

impl Drop for Node {
    /// After a failure, prints the log of the agents and stops the supervisor with all its
    /// processes.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.dir.path().join("agent.log"));
            eprintln!("{}", log.unwrap_or_default());
            signal(self.supervisor_pid, rustix::process::Signal::TERM);
        }
    }
}

impl Agent {
    /// Sends SIGKILL and waits for the exit.
    pub(crate) fn kill(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.end();
    }
}

pub(crate) fn kill(pid: u32) {
    signal(pid, rustix::process::Signal::KILL);
}

fn signal(pid: u32, signal: rustix::process::Signal) {
    let pid = rustix::process::Pid::from_raw(pid.try_into().unwrap()).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}

/// Writes the certificates of node 4.
fn write_certificates(paths: &Paths, authority: &Authority) {
    let key = NodeKey::generate().unwrap();
    let signed = authority.sign(4, ["worker"], &key.public(), SystemTime::now());
    let signed = signed.unwrap();
    let certified = CertificateWithKey {
        certificate: signed.certificate,
        key,
        begins: signed.begins,
        expires: signed.expires,
    };
    write_authorities(paths, &[authority.certificate().clone()]).unwrap();
    certified.write(paths).unwrap();
}

/// Returns a range of ten ports that starts at a free one.
fn ports() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let first = listener.local_addr().unwrap().port().min(65_500);
    format!("{first}-{}", first + 9)
}
