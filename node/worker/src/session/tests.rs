//! Tests the worker's session against fake control nodes. The leader sends orders with assignments,
//! and the worker sends reports. The worker refuses an order with an older fence.
#![allow(clippy::unwrap_used)]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fleet_model::{
    cluster::node::SINGLETONS_STOP_AFTER,
    process::assignment::{Assignment, FrontendStatus},
    process::frontend::Phase,
};
use fleet_proto::internal as wire;
use fleet_proto::internal::worker_order::Order;
use fleet_proto::internal::worker_report::Report;
use fleet_proto::internal::worker_sessions_server::{WorkerSessions, WorkerSessionsServer};
use fleet_trust::Incoming;
use fleet_wire::Wire as _;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use super::{NodeInfo, Session};

use crate::builds::testing;
use crate::reconcile::tests::fake::{Node, run};
use fleet_local::clock::BootTime;
use fleet_local::config::{Endpoint, Paths, Peers};
use fleet_local::trust::testing::TestAuthority;

/// A control node that passes each session to the test, or redirects to the leader.
struct Control {
    address: String,
    leader: Arc<Mutex<Option<String>>>,
    sessions: mpsc::Receiver<ControlSession>,
    /// The number of connection attempts, with any certificate.
    attempts: watch::Receiver<u32>,
    server: JoinHandle<()>,
}

/// One session as control sees it.
struct ControlSession {
    reports: Streaming<wire::WorkerReport>,
    orders: mpsc::Sender<Result<wire::WorkerOrder, Status>>,
}

struct Service {
    leader: Arc<Mutex<Option<String>>>,
    sessions: mpsc::Sender<ControlSession>,
}

#[tonic::async_trait]
impl WorkerSessions for Service {
    type SessionStream = ReceiverStream<Result<wire::WorkerOrder, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<wire::WorkerReport>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        if let Some(leader) = self.leader.lock().unwrap().clone() {
            let mut status = Status::failed_precondition("another node leads");
            status
                .metadata_mut()
                .insert("fleet-leader", leader.parse().unwrap());
            return Err(status);
        }
        let (orders, stream) = mpsc::channel(16);
        let connection = ControlSession {
            reports: request.into_inner(),
            orders,
        };
        self.sessions.send(connection).await.unwrap();
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

impl Control {
    async fn start(authority: &TestAuthority) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let leader = Arc::<Mutex<Option<String>>>::default();
        let (sender, sessions) = mpsc::channel(4);
        let service = Service {
            leader: leader.clone(),
            sessions: sender,
        };
        let (count, attempts) = watch::channel(0);
        let trust = authority.node(1, &["control"]);
        let incoming = Incoming::new(listener, move || {
            count.send_modify(|attempts| *attempts += 1);
            trust.credentials()
        });
        let served = Server::builder()
            .add_service(WorkerSessionsServer::new(service))
            .serve_with_incoming(incoming);
        let server = tokio::spawn(async move { served.await.unwrap() });
        Self {
            address,
            leader,
            sessions,
            attempts,
            server,
        }
    }

    fn redirect_to(&self, leader: &Control) {
        *self.leader.lock().unwrap() = Some(leader.address.clone());
    }

    /// Returns the next session and its hello, the worker's first report.
    async fn accept(&mut self) -> (ControlSession, wire::WorkerHello) {
        let mut connection = with_timeout(self.sessions.recv()).await.unwrap();
        match connection.next().await {
            Report::Hello(hello) => (connection, hello),
            other => panic!("began with {other:?}"),
        }
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl ControlSession {
    async fn next(&mut self) -> Report {
        with_timeout(self.reports.message())
            .await
            .unwrap()
            .unwrap()
            .report
            .unwrap()
    }

    /// Sends an order. `control` has the addresses of the control nodes.
    async fn order(&self, term: u64, index: u64, control: &[&str], order: Option<Order>) {
        let order = wire::WorkerOrder {
            fence: Some(wire::Fence { term, index }),
            control_addresses: control.iter().map(ToString::to_string).collect(),
            order,
            builds: None,
            confirmed: None,
            volumes: None,
        };
        self.orders.send(Ok(order)).await.unwrap();
    }

    /// Reads reports until a frontend is in `phase`.
    async fn wait_for_phase(&mut self, id: u64, phase: Phase) -> FrontendStatus {
        loop {
            if let Report::Observed(status) = self.next().await {
                let decode = |bytes: &bytes::Bytes| FrontendStatus::decode(bytes).unwrap();
                let mut frontends = status.frontends.iter().map(decode);
                let is_expected = |one: &FrontendStatus| one.id.0 == id && one.phase == phase;
                if let Some(found) = frontends.find(is_expected) {
                    return found;
                }
            }
        }
    }
}

/// Returns an order that replaces all assignments with those of these frontends.
fn full(ids: &[u64]) -> Option<Order> {
    let assignments = ids.iter().map(|id| run(*id).encode().into()).collect();
    Some(Order::Full(wire::FullAssignments { assignments }))
}

/// A worker with a running session.
struct Worker {
    node: Node,
    paths: Paths,
    usage: watch::Sender<wire::WorkerUsage>,
    session: JoinHandle<()>,
    _dir: tempfile::TempDir,
}

impl Worker {
    async fn start(authority: &TestAuthority, known: &[&Control]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        let addresses: Vec<_> = known
            .iter()
            .map(|control| control.address.clone())
            .collect();
        Peers::parse(&addresses).write(&paths).unwrap();
        let node = Node::new();
        let (readings, usage) = watch::channel(wire::WorkerUsage::default());
        readings.send_replace(reading(1));
        let session = Session {
            databases: watch::channel(Default::default()).1,
            node: NodeInfo {
                cluster_id: "c1".to_owned(),
                node_id: 4,
                boot_id: "boot-1".to_owned(),
                nonce: 99,
                capabilities: watch::channel(Vec::new()).1,
                cpu_millicores: 2000,
                memory_bytes: 1 << 30,
                host: "127.0.0.1".to_owned(),
            },
            reconciler: node.start().await,
            builds: testing::idle(&dir.path().join("builds")),
            volumes: Default::default(),
            usage,
            trust: authority.node(4, &["worker"]),
            paths: paths.clone(),
            refused: watch::Sender::default(),
            local_control: None,
        };
        Self {
            node,
            paths,
            usage: readings,
            session: tokio::spawn(session.run()),
            _dir: dir,
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.session.abort();
    }
}

/// Returns a sample of the worker's resource usage, taken at this many milliseconds after boot.
fn reading(sampled_boot_ms: u64) -> wire::WorkerUsage {
    wire::WorkerUsage {
        sampled_boot_ms,
        ..wire::WorkerUsage::default()
    }
}

async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), what)
        .await
        .expect("timed out")
}

#[tokio::test]
async fn the_leader_is_found_through_a_follower() {
    let authority = TestAuthority::new("c1");
    let follower = Control::start(&authority).await;
    let mut leader = Control::start(&authority).await;
    follower.redirect_to(&leader);
    let _worker = Worker::start(&authority, &[&follower]).await;
    let (_opened, hello) = leader.accept().await;
    assert_eq!(
        (
            hello.cluster_id.as_str(),
            hello.node_id,
            hello.session_nonce
        ),
        ("c1", 4, 99)
    );
    assert!(hello.known.is_empty());
}

#[tokio::test]
async fn orders_are_executed_and_reported_and_heartbeats_are_consecutive() {
    let authority = TestAuthority::new("c1");
    let mut control = Control::start(&authority).await;
    let worker = Worker::start(&authority, &[&control]).await;
    let (mut connection, _) = control.accept().await;
    connection.order(2, 20, &[], full(&[7])).await;
    let healthy = connection.wait_for_phase(7, Phase::Healthy).await;
    assert_eq!((healthy.pid, healthy.based_on_index), (Some(1007), 20));
    let mut sequences = Vec::new();
    while sequences.len() < 2 {
        if let Report::Heartbeat(heartbeat) = connection.next().await {
            sequences.push(heartbeat.sequence);
        }
    }
    assert_eq!(sequences[1], sequences[0] + 1);
    let delta = wire::AssignmentDelta {
        upserts: Vec::new(),
        removals: vec![7],
    };
    connection
        .order(2, 21, &[], Some(Order::Delta(delta)))
        .await;
    connection.wait_for_phase(7, Phase::Stopped).await;
    assert!(worker.node.machine.running.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_new_leader_gets_the_full_state_and_nothing_restarts() {
    let authority = TestAuthority::new("c1");
    let mut first = Control::start(&authority).await;
    let mut second = Control::start(&authority).await;
    let worker = Worker::start(&authority, &[&first]).await;
    let (mut connection, _) = first.accept().await;
    let addresses = [first.address.clone(), second.address.clone()];
    connection
        .order(2, 20, &[&addresses[0], &addresses[1]], full(&[7]))
        .await;
    connection.wait_for_phase(7, Phase::Healthy).await;
    let peers: Vec<Endpoint> = addresses
        .iter()
        .map(|address| address.parse().unwrap())
        .collect();
    assert_eq!(
        Peers::read(&worker.paths).control,
        peers,
        "the addresses are stored for the next start"
    );

    // The leader fails. The worker knows the other node only from the leader's message.
    drop((connection, first));
    let (mut connection, hello) = second.accept().await;
    assert_eq!(hello.applied, Some(wire::Fence { term: 2, index: 20 }));
    let known = FrontendStatus::decode(&hello.known[0]).unwrap();
    assert_eq!(
        (known.id.0, known.phase, known.pid),
        (7, Phase::Healthy, Some(1007))
    );

    connection.order(3, 25, &[], full(&[7, 8])).await;
    connection.wait_for_phase(8, Phase::Healthy).await;
    let starts = worker.node.machine.starts.lock().unwrap().clone();
    assert_eq!(
        starts.iter().map(|(id, _)| id.0).collect::<Vec<_>>(),
        [7, 8]
    );
}

#[tokio::test]
async fn a_stale_order_ends_the_session() {
    let authority = TestAuthority::new("c1");
    let mut control = Control::start(&authority).await;
    let worker = Worker::start(&authority, &[&control]).await;
    let (mut connection, _) = control.accept().await;
    connection.order(5, 50, &[], full(&[7])).await;
    connection.wait_for_phase(7, Phase::Healthy).await;
    connection.order(4, 60, &[], full(&[])).await;
    let (_opened, hello) = control.accept().await;
    assert_eq!(hello.applied, Some(wire::Fence { term: 5, index: 50 }));
    assert_eq!(
        worker.node.machine.running.lock().unwrap().len(),
        1,
        "the frontend keeps running"
    );
}

#[tokio::test]
async fn with_the_certificate_of_another_cluster_there_is_no_session() {
    let mut control = Control::start(&TestAuthority::new("c1")).await;
    // The cluster id is the same, but each `TestAuthority` has its own key.
    let _worker = Worker::start(&TestAuthority::new("c1"), &[&control]).await;
    with_timeout(control.attempts.wait_for(|attempts| *attempts >= 3))
        .await
        .unwrap();
    assert!(control.sessions.try_recv().is_err(), "a session was opened");
}

#[tokio::test]
async fn a_confirmed_heartbeat_lets_singletons_run_for_ten_seconds() {
    let authority = TestAuthority::new("c1");
    let mut control = Control::start(&authority).await;
    let worker = Worker::start(&authority, &[&control]).await;
    let (mut connection, _) = control.accept().await;
    let mut lease = worker.node.machine.lease.subscribe();
    let before = BootTime::now();
    let heartbeat = loop {
        if let Report::Heartbeat(heartbeat) = connection.next().await {
            break heartbeat.sequence;
        }
    };
    let singleton = Assignment {
        singleton: true,
        ..run(1)
    };
    let full = wire::FullAssignments {
        assignments: vec![singleton.encode().into()],
    };
    let order = |confirmed| wire::WorkerOrder {
        fence: Some(wire::Fence { term: 1, index: 10 }),
        order: Some(Order::Full(full.clone())),
        confirmed,
        ..wire::WorkerOrder::default()
    };
    // Confirming a heartbeat that was never sent does not extend the time for which singletons may
    // run.
    connection.orders.send(Ok(order(Some(77)))).await.unwrap();
    connection.wait_for_phase(1, Phase::Starting).await;
    assert_eq!(*lease.borrow_and_update(), BootTime::default());
    connection
        .orders
        .send(Ok(order(Some(heartbeat))))
        .await
        .unwrap();
    with_timeout(lease.changed()).await.unwrap();
    let until = *lease.borrow_and_update();
    let after = BootTime::now();
    let ten_seconds = SINGLETONS_STOP_AFTER;
    assert!(before.plus(ten_seconds) <= until && until < after.plus(ten_seconds));
    connection.wait_for_phase(1, Phase::Healthy).await;
}

#[tokio::test]
async fn only_samples_taken_during_the_session_are_reported() {
    let authority = TestAuthority::new("c1");
    let mut control = Control::start(&authority).await;
    let worker = Worker::start(&authority, &[&control]).await;
    let (mut connection, _) = control.accept().await;
    // After the first heartbeat, the session is watching for samples.
    while !matches!(connection.next().await, Report::Heartbeat(_)) {}
    for sampled in [2, 3] {
        worker.usage.send_replace(reading(sampled));
        let reported = loop {
            if let Report::Usage(usage) = connection.next().await {
                break usage.sampled_boot_ms;
            }
        };
        assert_eq!(reported, sampled);
    }
}

#[tokio::test]
async fn an_order_of_20_mib_is_executed() {
    let authority = TestAuthority::new("c1");
    let mut control = Control::start(&authority).await;
    let _worker = Worker::start(&authority, &[&control]).await;
    let (mut connection, _) = control.accept().await;
    // Ids of unknown frontends, at ten bytes each.
    let delta = wire::AssignmentDelta {
        upserts: vec![run(7).encode().into()],
        removals: vec![u64::MAX; 2 << 20],
    };
    connection
        .order(2, 20, &[], Some(Order::Delta(delta)))
        .await;
    connection.wait_for_phase(7, Phase::Healthy).await;
}
