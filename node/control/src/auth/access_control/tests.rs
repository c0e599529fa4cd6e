#![allow(clippy::unwrap_used)]

use fleet_model::{
    Command, Entry, Time,
    command::{NewAuthority, NodeChange, Registration, TrustChange},
};
use fleet_trust::{Authority, NodeName};
use tonic::Code;

use super::*;

const TOKEN: &str = "Bearer sesame";

/// Node 1 is a control node, node 3 is a worker, and node 4 was removed.
fn state() -> State {
    let mut state = State::genesis();
    let mut index = 0;
    let mut apply = |command| {
        index += 1;
        let entry = Entry {
            index,
            time: Time(1000),
            request: None,
            actor: "test".into(),
            command,
        };
        state.apply(entry).unwrap();
    };
    let registration = |name: &str, role, id| Registration {
        name: name.to_owned(),
        address: format!("{name}:7400"),
        roles: [role].into(),
        labels: std::collections::BTreeMap::new(),
        architecture: "x86_64".to_owned(),
        id,
    };
    let init = TrustChange::Init {
        authority: NewAuthority {
            certificate: [1].into(),
            sealed_key: [2].into(),
        },
        operator: digest(b"sesame"),
    };
    apply(Command::Trust(Box::new(init)));
    let first = registration("n1", Role::Control, Some(NodeId(1)));
    apply(Command::RegisterNode(first));
    apply(Command::RegisterNode(registration(
        "n3",
        Role::Worker,
        None,
    )));
    apply(Command::RegisterNode(registration(
        "n4",
        Role::Control,
        None,
    )));
    apply(Command::ChangeNode {
        node: NodeId(4),
        change: NodeChange::Remove { force: true },
    });
    state
}

fn peer(node: u64, roles: &[&str]) -> Peer {
    let authority = Authority::generate("c1", std::time::SystemTime::now()).unwrap();
    Peer {
        name: NodeName {
            cluster: "c1".to_owned(),
            node,
            roles: roles.iter().map(|role| (*role).to_owned()).collect(),
        },
        authority: authority.fingerprint(),
    }
}

fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
    let pair = |(name, value): &(&'static str, &str)| {
        (http::HeaderName::from_static(name), value.parse().unwrap())
    };
    pairs.iter().map(pair).collect()
}

/// Returns the error code of a call, or `None` if it is allowed.
fn denial(path: &str, peer: Option<&Peer>, pairs: &[(&'static str, &str)]) -> Option<Code> {
    let result = authorize(&state(), Some(Time(0)), path, peer, &headers(pairs));
    result.err().map(|status| status.code())
}

const VOTE: &str = "/fleet.internal.Raft/Vote";
const WORKER_SESSION: &str = "/fleet.internal.WorkerSessions/Session";
const INGRESS_SESSION: &str = "/fleet.internal.IngressSessions/Session";
const FETCH: &str = "/fleet.internal.Blobs/Fetch";
const RENEW: &str = "/fleet.internal.Membership/Renew";
const APPS: &str = "/fleet.v1.Apps/List";
const UPLOAD: &str = "/fleet.v1.Blobs/Upload";
const WATCH: &str = "/grpc.health.v1.Health/Watch";
const REFLECT: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";

#[test]
fn anonymous_callers_can_only_check_health_join_and_renew_expired_certificates() {
    for path in [
        "/grpc.health.v1.Health/Check",
        "/fleet.internal.Membership/Register",
        "/fleet.internal.Membership/RenewExpired",
    ] {
        assert_eq!(denial(path, None, &[]), None, "{path}");
    }
    for path in [
        VOTE,
        WORKER_SESSION,
        INGRESS_SESSION,
        FETCH,
        RENEW,
        APPS,
        UPLOAD,
        REFLECT,
        WATCH,
        "/x.Y/Z",
        "",
    ] {
        assert_eq!(
            denial(path, None, &[]),
            Some(Code::Unauthenticated),
            "{path}"
        );
    }
}

#[test]
fn only_current_control_nodes_exchange_addresses() {
    let path = "/fleet.internal.Membership/ExchangeAddresses";
    let call = |id, role| denial(path, Some(&peer(id, &[role])), &[]);
    assert_eq!(call(1, "control"), None);
    assert_eq!(call(3, "worker"), Some(Code::PermissionDenied));
    assert_eq!(call(4, "control"), Some(Code::PermissionDenied));
}

#[tokio::test]
async fn anonymous_calls_are_limited_in_number_and_time() {
    type Reply = Result<Response<Body>, std::convert::Infallible>;
    let permits = Arc::new(Semaphore::new(1));
    let stalled_call =
        |time_limit| limit_anonymous(permits.clone(), time_limit, std::future::pending::<Reply>());
    let code = |result: Reply| {
        let status = Status::from_header_map(result.unwrap().headers());
        status.unwrap().code()
    };
    let mut first = Box::pin(stalled_call(ANONYMOUS_TIMEOUT));
    assert!(futures::poll!(first.as_mut()).is_pending());
    let second = stalled_call(ANONYMOUS_TIMEOUT).await;
    assert_eq!(code(second), Code::ResourceExhausted);
    drop(first);
    // Each call releases its permit for the next.
    for _ in 0..2 {
        let late = stalled_call(Duration::ZERO).await;
        assert_eq!(code(late), Code::DeadlineExceeded);
    }
}

#[test]
fn a_node_without_its_own_clusters_state_returns_unavailable_for_any_token() {
    let operator = |token| {
        let headers = headers(&[("authorization", token)]);
        let result = authorize(&state(), None, APPS, None, &headers);
        result.err().map(|status| status.code())
    };
    // During a restore from a backup, the local state is at first that of the backed-up cluster.
    // Even that cluster's valid token must not be accepted.
    for token in [TOKEN, "Bearer sesam"] {
        assert_eq!(operator(token), Some(Code::Unavailable), "{token}");
    }
}

#[test]
fn an_operator_can_call_only_the_public_api() {
    let token = [("authorization", TOKEN)];
    for path in [APPS, UPLOAD, REFLECT] {
        assert_eq!(denial(path, None, &token), None, "{path}");
        for wrong in ["Bearer sesam", "bearer sesame", "sesame", "Bearer "] {
            let wrong = [("authorization", wrong)];
            assert_eq!(
                denial(path, None, &wrong),
                Some(Code::Unauthenticated),
                "{path}"
            );
        }
    }
    for path in [VOTE, WORKER_SESSION, INGRESS_SESSION, FETCH, RENEW] {
        assert_eq!(
            denial(path, None, &token),
            Some(Code::Unauthenticated),
            "{path}"
        );
    }
}

#[test]
fn a_certificate_permits_the_calls_of_its_roles() {
    let (control, worker) = (peer(1, &["control"]), peer(3, &["worker"]));
    for (path, by_control, by_worker) in [
        (VOTE, true, false),
        (WORKER_SESSION, false, true),
        (INGRESS_SESSION, false, false),
        ("/fleet.internal.SshRelay/Relay", false, false),
        (FETCH, true, true),
        (RENEW, true, true),
        (APPS, true, false),
        (UPLOAD, true, true),
        (REFLECT, true, false),
        ("/fleet.internal.NodeReports/Publish", true, true),
        ("/fleet.internal.GatewaySessions/Session", true, true),
        ("/fleet.internal.Unknown/Method", true, false),
    ] {
        for (peer, allowed) in [(&control, by_control), (&worker, by_worker)] {
            let expected = (!allowed).then_some(Code::PermissionDenied);
            let node = peer.name.node;
            assert_eq!(
                denial(path, Some(peer), &[]),
                expected,
                "node {node}: {path}"
            );
        }
    }
}

#[test]
fn the_state_overrides_the_roles_of_a_certificate() {
    // The certificate has a role that the node has lost.
    let outdated = peer(3, &["control", "worker"]);
    assert_eq!(
        denial(VOTE, Some(&outdated), &[]),
        Some(Code::PermissionDenied)
    );
    assert_eq!(denial(WORKER_SESSION, Some(&outdated), &[]), None);
    let removed = peer(4, &["control", "worker", "ingress"]);
    for path in [
        VOTE,
        WORKER_SESSION,
        INGRESS_SESSION,
        FETCH,
        RENEW,
        APPS,
        UPLOAD,
    ] {
        let code = denial(path, Some(&removed), &[]);
        assert_eq!(code, Some(Code::PermissionDenied), "{path}");
    }
    // Node 6 is allowed, because the called node may not have applied its registration yet.
    assert_eq!(denial(VOTE, Some(&peer(6, &["control"])), &[]), None);
}

#[test]
fn a_node_cannot_claim_another_id() {
    let control = peer(1, &["control"]);
    for (claimed, code) in [
        ("1", None),
        ("3", Some(Code::PermissionDenied)),
        ("", Some(Code::PermissionDenied)),
        ("one", Some(Code::PermissionDenied)),
    ] {
        assert_eq!(
            denial(VOTE, Some(&control), &[(FROM_NODE_METADATA, claimed)]),
            code,
            "{claimed:?}"
        );
    }
}
