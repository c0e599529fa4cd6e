//! A mock control plane, and the tests of the ingress's session with it. The control plane sends
//! orders, which carry route tables, and records the status reports of the ingress.
//!
//! The ingress rejects a lower fence than the highest that it has accepted, which it reports as
//! `obeyed`.
//!
//! A mock upstream responds with its id.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use fleet_proto::internal as wire;
use fleet_proto::internal::ingress_order::Routes;
use fleet_proto::internal::ingress_report::Report;
use fleet_proto::internal::ingress_sessions_server::{IngressSessions, IngressSessionsServer};
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::harness::{Setup, TIMEOUT, table};
use super::mock_upstream::MockUpstream;
use crate::trust::testing::TestAuthority;

type OrderSender = mpsc::UnboundedSender<Result<wire::IngressOrder, Status>>;

pub(super) struct MockControl {
    pub(super) address: SocketAddr,
    pub(super) authority: TestAuthority,
    inner: Arc<Inner>,
    server: tokio::task::JoinHandle<()>,
}

#[derive(Default)]
struct State {
    /// If set, sessions are rejected with this status.
    refusal: Option<Status>,
    term: u64,
    lease: u64,
    table: Option<wire::RouteTable>,
    addresses: Vec<String>,
    sessions: Vec<OrderSender>,
    hellos: Vec<wire::IngressHello>,
    statuses: Vec<wire::IngressStatus>,
}

struct Inner {
    state: Mutex<State>,
    changes: watch::Sender<u64>,
}

impl MockControl {
    pub(super) async fn start() -> Self {
        Self::start_with(TestAuthority::new("c1")).await
    }

    pub(super) async fn start_with(authority: TestAuthority) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = State {
            term: 1,
            ..State::default()
        };
        let inner = Arc::new(Inner {
            state: Mutex::new(state),
            changes: watch::Sender::new(0),
        });
        let service = IngressSessionsServer::new(Service(Arc::clone(&inner)));
        let incoming = authority.node(9, &["control"]).incoming(listener);
        let server = tokio::spawn(async move {
            let router = tonic::transport::Server::builder().add_service(service);
            router.serve_with_incoming(incoming).await.unwrap();
        });
        Self {
            address,
            authority,
            inner,
            server,
        }
    }

    /// Rejects sessions as a follower does, optionally with a redirect to the leader.
    pub(super) fn become_follower(&self, leader: Option<SocketAddr>) {
        let mut status = Status::failed_precondition("not the leader");
        if let Some(leader) = leader {
            status
                .metadata_mut()
                .insert("fleet-leader", leader.to_string().parse().unwrap());
        }
        let mut state = self.inner.state.lock().unwrap();
        state.refusal = Some(status.clone());
        for session in state.sessions.drain(..) {
            let _ = session.send(Err(status.clone()));
        }
    }

    pub(super) fn become_leader(&self, term: u64) {
        let mut state = self.inner.state.lock().unwrap();
        (state.refusal, state.term) = (None, term);
    }

    pub(super) fn send_table(&self, table: wire::RouteTable) {
        self.inner.state.lock().unwrap().table = Some(table.clone());
        self.send(Some(Routes::Full(table.encode_to_vec().into())));
    }

    /// Sets the table for new sessions, without sending it to open ones.
    pub(super) fn set_table(&self, table: wire::RouteTable) {
        self.inner.state.lock().unwrap().table = Some(table);
    }

    /// Sets the grant that the next orders carry.
    pub(super) fn grant_lease(&self, requested_at: u64) {
        self.inner.state.lock().unwrap().lease = requested_at;
    }

    pub(super) fn send_delta(&self, delta: wire::RouteDelta) {
        self.send(Some(Routes::Delta(delta.encode_to_vec().into())));
    }

    pub(super) fn send_addresses(&self, addresses: &[String]) {
        self.inner.state.lock().unwrap().addresses = addresses.to_vec();
        self.send(None);
    }

    fn send(&self, routes: Option<Routes>) {
        let state = self.inner.state.lock().unwrap();
        for session in &state.sessions {
            let _ = session.send(Ok(state.order(routes.clone())));
        }
    }

    /// Waits for the first matching status, including those received earlier.
    pub(super) async fn status(
        &self,
        predicate: impl Fn(&wire::IngressStatus) -> bool,
    ) -> wire::IngressStatus {
        let mut from = 0;
        self.wait("a status", |state| {
            let found = state.statuses[from..]
                .iter()
                .find(|status| predicate(status))
                .cloned();
            from = state.statuses.len();
            found
        })
        .await
    }

    /// Waits for a matching status that arrives after this call.
    pub(super) async fn next_status(
        &self,
        predicate: impl Fn(&wire::IngressStatus) -> bool,
    ) -> wire::IngressStatus {
        let mut from = self.inner.state.lock().unwrap().statuses.len();
        self.wait("a status", |state| {
            let found = state.statuses[from..]
                .iter()
                .find(|status| predicate(status))
                .cloned();
            from = state.statuses.len();
            found
        })
        .await
    }

    pub(super) async fn wait_until_applied(&self, version: u64) -> wire::IngressStatus {
        self.status(|status| status.applied_generation >= version)
            .await
    }

    /// Returns all statuses whose sequence number is above `sequence`, in order of arrival.
    pub(super) fn statuses_since(&self, sequence: u64) -> Vec<wire::IngressStatus> {
        let state = self.inner.state.lock().unwrap();
        let later = state.statuses.iter();
        let later = later.filter(|status| status.sequence > sequence);
        later.cloned().collect()
    }

    /// Waits for the first message of the session with this index, counted from 0.
    pub(super) async fn hello(&self, index: usize) -> wire::IngressHello {
        self.wait("a hello", |state| state.hellos.get(index).cloned())
            .await
    }

    async fn wait<T>(&self, what: &str, mut find: impl FnMut(&State) -> Option<T>) -> T {
        let mut changes = self.inner.changes.subscribe();
        let found = tokio::time::timeout(TIMEOUT, async {
            loop {
                if let Some(found) = find(&self.inner.state.lock().unwrap()) {
                    return found;
                }
                changes.changed().await.unwrap();
            }
        });
        found.await.unwrap_or_else(|_| panic!("waiting for {what}"))
    }
}

impl Drop for MockControl {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl State {
    fn order(&self, mut routes: Option<Routes>) -> wire::IngressOrder {
        // The tests use both forms.
        let mut is_compressed = false;
        if let Some(Routes::Delta(bytes)) = &mut routes {
            (*bytes, is_compressed) = (zstd::bulk::compress(bytes, 1).unwrap().into(), true);
        }
        let index = self.table.as_ref().map_or(0, |table| table.generation);
        wire::IngressOrder {
            fence: Some(wire::Fence {
                term: self.term,
                index,
            }),
            control_addresses: self.addresses.clone(),
            lease_granted_for: self.lease,
            routes,
            is_compressed,
        }
    }
}

struct Service(Arc<Inner>);

#[tonic::async_trait]
impl IngressSessions for Service {
    type SessionStream = UnboundedReceiverStream<Result<wire::IngressOrder, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<wire::IngressReport>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (sender, orders) = mpsc::unbounded_channel();
        {
            let mut state = self.0.state.lock().unwrap();
            if let Some(refusal) = &state.refusal {
                return Err(refusal.clone());
            }
            if let Some(table) = &state.table {
                let _ = sender.send(Ok(
                    state.order(Some(Routes::Full(table.encode_to_vec().into())))
                ));
            }
            state.sessions.push(sender.clone());
        }
        let (inner, mut reports) = (Arc::clone(&self.0), request.into_inner());
        tokio::spawn(async move {
            while let Some(Ok(report)) = reports.next().await {
                let mut state = inner.state.lock().unwrap();
                match report.report.unwrap() {
                    Report::Hello(hello) => state.hellos.push(hello),
                    Report::Status(status) => state.statuses.push(status),
                }
                drop(state);
                inner.changes.send_modify(|changes| *changes += 1);
            }
            let mut state = inner.state.lock().unwrap();
            state
                .sessions
                .retain(|session| !session.same_channel(&sender));
        });
        Ok(Response::new(UnboundedReceiverStream::new(orders)))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ingress_finds_the_leader_by_redirect_and_after_a_failover() {
    let upstream = MockUpstream::start(1).await;
    let first = MockControl::start().await;
    let second = MockControl::start_with(first.authority.clone()).await;
    first.become_follower(Some(second.address));
    second.send_table(table(3, &[&upstream]));
    // The ingress knows only the follower, and learns the leader from its redirect.
    let ingress = Setup::new(&[&first]).start();
    second.wait_until_applied(3).await;
    assert_eq!(
        ingress.get(super::harness::HOST, "/").await,
        (200, "1".to_owned())
    );

    let addresses = [first.address.to_string(), second.address.to_string()];
    second.send_addresses(&addresses);
    first.send_table(table(4, &[&upstream]));
    first.become_leader(2);
    second.become_follower(None);
    first.wait_until_applied(4).await;
    let hello = first.hello(0).await;
    assert_eq!(
        (hello.applied_generation, hello.obeyed.unwrap().term),
        (3, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_of_a_replaced_leader_is_refused() {
    let (old, new) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let control = MockControl::start().await;
    control.become_leader(7);
    control.send_table(table(5, &[&new]));
    let ingress = Setup::new(&[&control]).start();
    control.wait_until_applied(5).await;

    control.become_leader(6);
    control.send_table(table(9, &[&old]));
    // The ingress ends the session, and reconnects with its table unchanged.
    let hello = control.hello(1).await;
    assert_eq!(
        (hello.applied_generation, hello.obeyed.unwrap().term),
        (5, 7)
    );
    assert_eq!(ingress.get(super::harness::HOST, "/").await.1, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn deltas_are_applied_and_a_wrong_base_requests_a_full_table() {
    let (a, b) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = super::harness::start_ingress(table(3, &[&a])).await;
    let stage = super::harness::environment(
        "stage",
        &[("www.stage.shop.test", "R2")],
        vec![super::harness::pool("R2", &[&b])],
    );
    let delta = |base_generation, version| wire::RouteDelta {
        base_generation,
        generation: version,
        upsert: vec![stage.clone()],
        remove: Vec::new(),
        tls: None,
    };
    control.send_delta(delta(2, 4));
    let status = control.next_status(|status| status.wants_full).await;
    assert_eq!(status.applied_generation, 3);
    assert_eq!(
        status.reason,
        "the delta is based on route version 2, but version 3 is applied"
    );

    control.send_delta(delta(3, 4));
    assert!(!control.wait_until_applied(4).await.wants_full);
    assert_eq!(
        ingress.get("www.stage.shop.test", "/").await,
        (200, "2".to_owned())
    );
    assert_eq!(
        ingress.get(super::harness::HOST, "/").await,
        (200, "1".to_owned())
    );

    let name = wire::EnvironmentName {
        app: "shop".to_owned(),
        environment: "stage".to_owned(),
    };
    control.send_delta(wire::RouteDelta {
        base_generation: 4,
        generation: 5,
        upsert: Vec::new(),
        remove: vec![name],
        tls: None,
    });
    control.wait_until_applied(5).await;
    assert_eq!(ingress.get("www.stage.shop.test", "/").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_table_is_reported_and_not_applied() {
    let a = MockUpstream::start(1).await;
    let (control, ingress) = super::harness::start_ingress(table(3, &[&a])).await;
    let mut broken = table(4, &[&a]);
    broken.environments[0].pools[0].backends[0].address = "nowhere".to_owned();
    control.send_table(broken);
    let status = control.next_status(|status| status.wants_full).await;
    assert_eq!(status.applied_generation, 3);
    assert!(
        status.reason.contains("frontend 1 of shop/prod"),
        "{}",
        status.reason
    );
    assert_eq!(ingress.get(super::harness::HOST, "/").await.0, 200);
}
