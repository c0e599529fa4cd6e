//! A state machine that records all proposals, and nodes that can be killed.

use std::collections::BTreeSet;
use std::future::Future;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::{Builder, Runtime};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

use crate::options::FatalHook;
use crate::{
    ApplyError, Committed, Consensus, Handle, MembershipError, OpenError, Options, ProposeError,
    RestoreError, SnapshotView, StateMachine, Timers,
};

/// The timeout for every wait. It is long, because other tests load the machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// One applied proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) index: u64,
    pub(super) time_ms: u64,
    pub(super) text: String,
}

/// A state machine that records every proposal and responds with the number of proposals so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Journal(Arc<Mutex<Vec<Line>>>);

impl Journal {
    pub(super) fn lines(&self) -> Vec<Line> {
        self.0.lock().unwrap().clone()
    }

    /// Changes the state without a log entry.
    pub(super) fn corrupt(&self) {
        self.0.lock().unwrap()[0].text.push('!');
    }

    pub(super) fn texts(&self) -> Vec<String> {
        self.lines().into_iter().map(|line| line.text).collect()
    }
}

impl StateMachine for Journal {
    fn apply(&mut self, entries: &[Committed<'_>]) -> Result<Vec<Bytes>, ApplyError> {
        let mut lines = self.0.lock().unwrap();
        let answer = |entry: &Committed<'_>| {
            assert!(
                lines.last().is_none_or(|last| last.index < entry.index),
                "applied out of order"
            );
            let text = String::from_utf8(entry.payload.to_vec()).unwrap();
            assert_ne!(text, "panic", "asked to panic");
            lines.push(Line {
                index: entry.index,
                time_ms: entry.time_ms,
                text,
            });
            Bytes::from(lines.len().to_string())
        };
        Ok(entries.iter().map(answer).collect())
    }

    fn view(&self) -> Box<dyn SnapshotView> {
        Box::new(JournalView(self.lines()))
    }

    fn restore(&mut self, body: &mut dyn Read) -> Result<(), RestoreError> {
        let mut text = String::new();
        body.read_to_string(&mut text)?;
        let parse = |line: &str| {
            let mut fields = line.splitn(3, ' ');
            let mut number = || fields.next()?.parse().ok();
            let (index, time_ms) = (number()?, number()?);
            Some(Line {
                index,
                time_ms,
                text: fields.next()?.to_owned(),
            })
        };
        let lines: Option<Vec<Line>> = text.lines().map(parse).collect();
        let lines = lines.ok_or_else(|| RestoreError::Invalid("not a journal".to_owned()))?;
        *self.0.lock().unwrap() = lines;
        Ok(())
    }
}

struct JournalView(Vec<Line>);

impl SnapshotView for JournalView {
    fn write(&self, out: &mut dyn Write) -> std::io::Result<()> {
        for line in &self.0 {
            writeln!(out, "{} {} {}", line.index, line.time_ms, line.text)?;
        }
        Ok(())
    }
}

/// For tests in which no fsync fails.
pub(super) fn panic_on_fatal() -> FatalHook {
    Arc::new(|reason| panic!("fatal: {reason}"))
}

/// The directory, id and port of a node, which survive its restarts.
pub(super) struct NodeFixture {
    pub(super) dir: TempDir,
    pub(super) id: u64,
    pub(super) port: u16,
    /// Never listens. While it is bound, the kernel does not assign the port to another socket,
    /// even when the node is down.
    _reserved: TcpSocket,
    pub(super) snapshot_every: u64,
}

impl NodeFixture {
    pub(super) fn new(id: u64) -> Self {
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self {
            dir: tempfile::tempdir().unwrap(),
            id,
            port: reserved.local_addr().unwrap().port(),
            _reserved: reserved,
            snapshot_every: 10_000,
        }
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(super) fn log_dir(&self) -> PathBuf {
        self.dir.path().join("raft")
    }

    pub(super) fn snapshot_dir(&self) -> PathBuf {
        self.dir.path().join("snapshots")
    }

    pub(super) fn options(&self) -> Options {
        let mut options = Options::new(
            self.log_dir(),
            self.snapshot_dir(),
            "test-cluster",
            self.id,
            self.address(),
        );
        options.snapshot_every = self.snapshot_every;
        options.keep_entries = 0;
        options.timers = Timers {
            heartbeat: Duration::from_millis(200),
            // Longer than the stalls of a loaded machine, which must not cause elections.
            election_min: Duration::from_secs(3),
            election_max: Duration::from_secs(4),
            unavailable_after: Duration::from_secs(10),
            ..Timers::default()
        };
        options.on_fatal = panic_on_fatal();
        options
    }

    /// Starts the node with a new store. It does not belong to a cluster yet.
    pub(super) async fn create(&self) -> Node {
        let journal = Journal::default();
        Node::run(
            self,
            Consensus::create(self.options(), journal.clone())
                .await
                .unwrap(),
            journal,
        )
        .await
    }

    /// Creates a cluster of this one node, and waits until it is the leader.
    pub(super) async fn bootstrap(&self) -> Node {
        let node = self.create().await;
        node.handle.bootstrap().await.unwrap();
        node.wait_until_leader().await;
        node
    }

    /// Starts the node with its existing store.
    pub(super) async fn open(&self) -> Node {
        self.try_open().await.unwrap()
    }

    pub(super) async fn try_open(&self) -> Result<Node, OpenError> {
        let journal = Journal::default();
        let consensus = Consensus::open(self.options(), journal.clone()).await?;
        Ok(Node::run(self, consensus, journal).await)
    }
}

/// A running node with its gRPC server.
pub(super) struct Node {
    pub(super) id: u64,
    pub(super) address: String,
    pub(super) handle: Handle,
    pub(super) journal: Journal,
    consensus: Consensus,
    // Dropping the runtime closes the connections, as the end of a process would.
    server: ServerRuntime,
}

struct ServerRuntime(Option<Runtime>);

impl ServerRuntime {
    fn close(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for ServerRuntime {
    fn drop(&mut self) {
        self.close();
    }
}

impl Node {
    pub(super) async fn run(fixture: &NodeFixture, consensus: Consensus, journal: Journal) -> Self {
        let server = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let handle = consensus.handle();
        let service = handle.service();
        let address = fixture.address();
        let bind = address.clone();
        let bound = server
            .spawn(async move { TcpListener::bind(bind).await })
            .await
            .unwrap();
        let incoming = TcpListenerStream::new(bound.unwrap());
        server.spawn(
            Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming),
        );
        Self {
            id: fixture.id,
            address,
            handle,
            journal,
            consensus,
            server: ServerRuntime(Some(server)),
        }
    }

    /// Proposes, and retries on `Unavailable`, which a loaded machine can cause. Any other error,
    /// such as an unknown outcome, fails the test. While nodes are being killed, use
    /// `propose_until_applied`.
    pub(super) async fn propose(&self, text: &str) -> u64 {
        wait_until(|| async {
            let payload = Bytes::copy_from_slice(text.as_bytes());
            match self.handle.propose(payload, TIMEOUT).await {
                Ok(applied) => Some(applied.index),
                Err(ProposeError::Unavailable { .. }) => None,
                Err(error) => panic!("{error}"),
            }
        })
        .await
    }

    pub(super) async fn read_barrier(&self) -> u64 {
        wait_until(|| async { self.handle.read_barrier().await.ok() }).await
    }

    /// Proposes until the proposal is applied, also across elections. It may be applied more than
    /// once.
    pub(super) async fn propose_until_applied(&self, text: &str) -> u64 {
        let propose = || async {
            let payload = Bytes::copy_from_slice(text.as_bytes());
            self.handle.propose(payload, TIMEOUT).await.ok()
        };
        wait_until(propose).await.index
    }

    pub(super) async fn wait_for_known_leader(&self) -> u64 {
        let mut leadership = self.handle.leadership();
        let known = leadership.wait_for(|state| state.leader.is_some());
        let state = tokio::time::timeout(TIMEOUT, known)
            .await
            .expect("no leader")
            .unwrap();
        state.leader.as_ref().unwrap().id
    }

    pub(super) async fn wait_until_leader(&self) {
        let mut leadership = self.handle.leadership();
        let became_leader = leadership.wait_for(|state| state.is_self);
        tokio::time::timeout(TIMEOUT, became_leader)
            .await
            .expect("the node did not become the leader")
            .unwrap();
    }

    pub(super) async fn shutdown(mut self) {
        self.server.close();
        tokio::time::timeout(TIMEOUT, self.consensus.shutdown())
            .await
            .unwrap();
    }

    /// Stops the node abruptly. Returns when the directory can be opened again.
    pub(super) async fn kill(mut self) {
        self.server.close();
        drop(self.handle);
        tokio::time::timeout(TIMEOUT, self.consensus.kill())
            .await
            .unwrap();
    }
}

/// Three voters. The first one starts as the leader.
pub(super) struct Cluster {
    pub(super) fixtures: Vec<NodeFixture>,
    pub(super) nodes: Vec<Option<Node>>,
}

impl Cluster {
    pub(super) async fn start() -> Self {
        let fixtures: Vec<NodeFixture> = (1..=3).map(NodeFixture::new).collect();
        let mut nodes = Vec::new();
        for fixture in &fixtures {
            nodes.push(Some(fixture.create().await));
        }
        let cluster = Self { fixtures, nodes };
        let first = cluster.node(1);
        first.handle.bootstrap().await.unwrap();
        first.wait_until_leader().await;
        for id in [2, 3] {
            join(first, cluster.node(id)).await;
        }
        set_voters(first, &[1, 2, 3]).await;
        cluster
    }

    pub(super) fn node(&self, id: u64) -> &Node {
        self.nodes[id as usize - 1].as_ref().unwrap()
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().flatten()
    }

    pub(super) async fn kill(&mut self, id: u64) {
        self.nodes[id as usize - 1].take().unwrap().kill().await;
    }

    /// Kills all nodes and waits for their databases to close. RocksDB aborts a process that exits
    /// while a database is still closing.
    pub(super) async fn stop(self) {
        for node in self.nodes.into_iter().flatten() {
            node.kill().await;
        }
    }

    pub(super) async fn restart(&mut self, id: u64) {
        let at = id as usize - 1;
        assert!(self.nodes[at].is_none());
        self.nodes[at] = Some(self.fixtures[at].open().await);
    }

    /// Waits until all running nodes report the same running leader.
    pub(super) async fn leader(&self) -> u64 {
        wait_until(|| async {
            let mut leaders = BTreeSet::new();
            for node in self.running() {
                leaders.insert(
                    node.handle
                        .leadership()
                        .borrow()
                        .leader
                        .as_ref()
                        .map(|peer| peer.id),
                );
            }
            let agreed = leaders.pop_first().flatten()?;
            let alive = self.running().any(|node| node.id == agreed);
            (leaders.is_empty() && alive).then_some(agreed)
        })
        .await
    }

    /// Waits until every running node has applied `index`, and asserts that their states are equal.
    pub(super) async fn wait_for_equal_states(&self, index: u64) -> Vec<Line> {
        let mut states = Vec::new();
        for node in self.running() {
            node.handle.wait_applied(index, TIMEOUT).await.unwrap();
            states.push(node.journal.lines());
        }
        let first = states[0].clone();
        assert!(
            states.iter().all(|state| *state == first),
            "states differ: {states:#?}"
        );
        first
    }
}

pub(super) async fn join(leader: &Node, node: &Node) {
    leader
        .handle
        .add_learner(node.id, &node.address)
        .await
        .unwrap();
}

/// Sets the voters as soon as the learners among them have caught up.
pub(super) async fn set_voters(leader: &Node, ids: &[u64]) {
    wait_until(|| async {
        match leader
            .handle
            .set_voters(ids.iter().copied().collect())
            .await
        {
            Ok(()) => Some(()),
            Err(MembershipError::Lagging { .. } | MembershipError::InProgress) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
}

pub(super) async fn wait_until<T, F: Future<Output = Option<T>>>(
    mut attempt: impl FnMut() -> F,
) -> T {
    let poll_loop = async {
        loop {
            if let Some(answer) = attempt().await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll_loop)
        .await
        .expect("timed out waiting for a condition")
}
