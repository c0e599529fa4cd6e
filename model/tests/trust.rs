//! Join tokens, node certificates and the rotation of the certificate authority.

use std::collections::BTreeSet;

use fleet_model::{
    Command, Detail, Outcome, Rejection, Time,
    cluster::node::{Lease, Role},
    cluster::trust::{Stage, TOKEN_RETENTION},
    command::{Code, NewAuthority, NewToken, PresentedToken, TrustChange},
    ids::NodeId,
    plan::{Observations, plan},
    time::Millis,
};

use crate::common::{CheckedState, digest, registration, removal};

/// A cluster with one node and an authority, at time 1000.
fn cluster() -> CheckedState {
    let mut checked = CheckedState::new();
    let init = TrustChange::Init {
        authority: authority(1),
        operator: digest(1),
    };
    change(&mut checked, 1000, init).unwrap();
    let first_node = Command::RegisterNode(registration(1, Some(1)));
    checked.commit(Time(1000), first_node).unwrap();
    checked
}

fn change(checked: &mut CheckedState, now: u64, change: TrustChange) -> Result<Outcome, Rejection> {
    checked.commit(Time(now), Command::Trust(Box::new(change)))
}

fn authority(number: u8) -> NewAuthority {
    NewAuthority {
        certificate: [number].into(),
        sealed_key: [number, number].into(),
    }
}

fn token(id: &str, roles: &[Role], uses: u32, ttl: u64) -> TrustChange {
    TrustChange::CreateToken(NewToken {
        id: id.into(),
        digest: digest(7),
        roles: roles.iter().copied().collect(),
        uses,
        ttl: Millis(ttl),
    })
}

/// A join request of node `number` with all roles and the key `number`. It presents the token `id`
/// with `digest(secret)`. The correct `secret` for every [`token`] is 7.
fn join(number: u64, id: &str, secret: u64) -> TrustChange {
    TrustChange::Join {
        registration: registration(number, None),
        token: PresentedToken {
            id: id.into(),
            digest: digest(secret),
        },
        key: digest(number),
        expires: Time(90),
    }
}

fn code(result: Result<Outcome, Rejection>) -> Option<Code> {
    result.err().map(|rejection| rejection.code)
}

#[test]
fn a_token_is_limited_to_its_number_of_uses() {
    let mut checked = cluster();
    change(&mut checked, 1000, token("a", &Role::ALL, 2, 500)).unwrap();
    let joined = change(&mut checked, 1100, join(2, "a", 7)).unwrap();
    let Detail::Node(node) = joined.detail else {
        panic!("{joined:?}");
    };
    assert_eq!(node, NodeId(joined.index), "ids come from the log");
    assert_eq!(checked.state.trust.node_certificates[&node].key, digest(2));
    change(&mut checked, 1100, join(3, "a", 7)).unwrap();
    let used_up = change(&mut checked, 1100, join(4, "a", 7));
    assert_eq!(code(used_up), Some(Code::TokenRefused));
}

#[test]
fn wrong_unknown_expired_and_used_tokens_get_the_same_rejection() {
    let mut checked = cluster();
    change(&mut checked, 1000, token("once", &Role::ALL, 1, 500)).unwrap();
    change(&mut checked, 1000, token("later", &Role::ALL, 1, 500)).unwrap();
    change(&mut checked, 1100, join(2, "once", 7)).unwrap();
    let mut results = vec![
        change(&mut checked, 1100, join(3, "later", 8)),
        change(&mut checked, 1100, join(3, "never", 7)),
        change(&mut checked, 1100, join(3, "once", 7)),
        change(&mut checked, 1500, join(3, "later", 7)),
    ];
    assert!(results.iter().all(Result::is_err));
    results.dedup();
    assert_eq!(results.len(), 1, "{results:?}");
}

#[test]
fn a_clock_that_is_behind_does_not_extend_a_token() {
    let mut checked = cluster();
    change(&mut checked, 1000, token("a", &Role::ALL, 1, 500)).unwrap();
    change(&mut checked, 1600, token("b", &Role::ALL, 1, 500)).unwrap();
    // The next leader's clock is behind, but cluster time does not go back.
    let refused = change(&mut checked, 1100, join(2, "a", 7));
    assert_eq!(code(refused), Some(Code::TokenRefused));
    change(&mut checked, 1100, join(2, "b", 7)).unwrap();
}

#[test]
fn a_token_is_limited_to_its_roles_and_a_refused_join_does_not_use_it_up() {
    let mut checked = cluster();
    change(&mut checked, 1000, token("a", &[Role::Worker], 1, 500)).unwrap();
    let refused = change(&mut checked, 1000, join(2, "a", 7)).unwrap_err();
    assert_eq!(refused.code, Code::TokenRefused);
    assert!(refused.message.contains("not for control"), "{refused}");
    change(&mut checked, 1000, token("b", &Role::ALL, 1, 500)).unwrap();
    // The name is taken.
    let duplicate = change(&mut checked, 1000, join(1, "b", 7));
    assert_eq!(code(duplicate), Some(Code::AlreadyExists));
    change(&mut checked, 1000, join(2, "b", 7)).unwrap();
}

#[test]
fn a_repeated_request_joins_once_and_keeps_the_first_key() {
    let mut checked = cluster();
    change(&mut checked, 1000, token("a", &Role::ALL, 1, 500)).unwrap();
    let first = Command::Trust(Box::new(join(2, "a", 7)));
    let mut other = join(2, "a", 7);
    if let TrustChange::Join { key, .. } = &mut other {
        *key = digest(66);
    }
    let result = checked.request(Time(1000), Some("join-1"), first).unwrap();
    let again = Command::Trust(Box::new(other));
    let repeated = checked.request(Time(1000), Some("join-1"), again).unwrap();
    assert_eq!(result, repeated);
    let certificate: Vec<_> = checked.state.trust.node_certificates.values().collect();
    assert!(
        certificate
            .iter()
            .any(|certificate| certificate.key == digest(2))
    );
    assert!(
        !certificate
            .iter()
            .any(|certificate| certificate.key == digest(66))
    );
}

#[test]
fn invalid_tokens_are_rejected_and_expired_ones_are_removed() {
    let mut checked = cluster();
    for invalid in [
        token("a", &[], 1, 500),
        token("a", &Role::ALL, 0, 500),
        token("a", &Role::ALL, 1001, 500),
        token("a", &Role::ALL, 1, 0),
        token("a", &Role::ALL, 1, 8 * 86_400_000),
    ] {
        assert_eq!(
            code(change(&mut checked, 1000, invalid)),
            Some(Code::InvalidValue)
        );
    }
    change(&mut checked, 1000, token("a", &Role::ALL, 1, 500)).unwrap();
    let duplicate = change(&mut checked, 1000, token("a", &Role::ALL, 1, 500));
    assert_eq!(code(duplicate), Some(Code::AlreadyExists));
    let later = 1501 + TOKEN_RETENTION.0;
    change(&mut checked, later, token("b", &Role::ALL, 1, 500)).unwrap();
    let listed: Vec<_> = checked.state.trust.tokens.keys().map(|id| &**id).collect();
    assert_eq!(listed, ["b"]);
    let revoke = |id: &str| TrustChange::RevokeToken { id: id.into() };
    change(&mut checked, later, revoke("b")).unwrap();
    assert_eq!(
        code(change(&mut checked, later, revoke("b"))),
        Some(Code::UnknownToken)
    );
}

#[test]
fn a_removed_node_is_rejected_but_one_that_is_not_known_yet_is_accepted() {
    let mut checked = cluster();
    change(&mut checked, 1000, token("a", &Role::ALL, 1, 500)).unwrap();
    let joined = change(&mut checked, 1000, join(2, "a", 7)).unwrap().index;
    let node = NodeId(joined);
    assert!(checked.state.is_authorized_peer(node));
    checked.commit(Time(1000), removal(node)).unwrap();
    assert!(!checked.state.is_authorized_peer(node));
    assert!(!checked.state.trust.node_certificates.contains_key(&node));
    assert!(
        checked
            .state
            .is_authorized_peer(NodeId(checked.state.index + 1))
    );
}

/// Three nodes with certificates from the first authority.
fn three_nodes() -> (CheckedState, Vec<NodeId>) {
    let mut checked = cluster();
    change(&mut checked, 1000, token("a", &Role::ALL, 2, 500)).unwrap();
    for number in [2, 3] {
        change(&mut checked, 1000, join(number, "a", 7)).unwrap();
    }
    let first_node = TrustChange::Issue {
        node: NodeId(1),
        key: digest(1),
        expires: Time(90),
    };
    change(&mut checked, 1000, first_node).unwrap();
    let nodes: Vec<NodeId> = checked.state.nodes.keys().copied().collect();
    for node in &nodes {
        confirm(&mut checked, *node, 1, &[1]);
    }
    (checked, nodes)
}

/// Reports which authority has signed the certificate of `node`, and which authorities it trusts.
/// Authorities are identified by the log index that added them.
fn confirm(checked: &mut CheckedState, node: NodeId, issuer: u64, trusted: &[u64]) {
    let confirm = TrustChange::Confirm {
        node,
        issuer,
        trusted_authorities: trusted.iter().copied().collect(),
    };
    change(checked, 1000, confirm).unwrap();
}

/// Runs the planner and commits its commands until there are none, with heartbeats from all
/// workers. Returns the stage of the rotation.
fn settle(checked: &mut CheckedState) -> Option<Stage> {
    let nodes = checked.state.nodes.keys();
    let observations = Observations {
        workers: nodes.map(|id| (*id, Time(1000))).collect(),
        ..Observations::default()
    };
    checked.settle(&observations, Time(1000));
    assert_eq!(plan(&checked.state, &observations, Time(1000)).commands, []);
    checked
        .state
        .trust
        .rotation
        .as_ref()
        .map(|rotation| rotation.stage)
}

#[test]
fn an_authority_is_dropped_only_when_no_live_node_needs_it() {
    let (mut checked, nodes) = three_nodes();
    let authority = authority(2);
    let rotation_start = change(&mut checked, 1000, TrustChange::Rotate { authority }).unwrap();
    let (old, new) = (1, rotation_start.index);
    let twice = TrustChange::Rotate {
        authority: self::authority(3),
    };
    assert_eq!(
        code(change(&mut checked, 1000, twice)),
        Some(Code::RolloutInProgress)
    );

    // The old authority signs until every node trusts both.
    for (at, node) in nodes.iter().enumerate() {
        assert_eq!(settle(&mut checked), Some(Stage::Dual));
        assert_eq!(checked.state.nodes_blocking_rotation(), &nodes[at..]);
        let signing = checked.state.trust.signing().unwrap().0;
        assert_eq!(signing, old);
        confirm(&mut checked, *node, old, &[old, new]);
    }
    // The old authority is trusted until every node has a new certificate.
    for node in &nodes {
        assert_eq!(settle(&mut checked), Some(Stage::Reissue));
        assert_eq!(checked.state.trust.signing().unwrap().0, new);
        assert_eq!(checked.state.trust.authorities.len(), 2);
        confirm(&mut checked, *node, new, &[old, new]);
    }
    assert_eq!(settle(&mut checked), None);
    let remaining: BTreeSet<u64> = checked.state.trust.authorities.keys().copied().collect();
    assert_eq!(remaining, [new].into());
}

/// `Lease` is the liveness status of a node. Without heartbeats it becomes suspect, and later lost.
#[test]
fn a_rotation_waits_for_suspect_nodes_but_not_for_lost_ones() {
    let (mut checked, nodes) = three_nodes();
    settle(&mut checked);
    let authority = authority(2);
    let new = change(&mut checked, 1000, TrustChange::Rotate { authority }).unwrap();
    for node in &nodes[..2] {
        confirm(&mut checked, *node, 1, &[1, new.index]);
    }
    assert_eq!(settle(&mut checked), Some(Stage::Dual));
    for (from, to) in [
        (Lease::Ready, Lease::Suspect),
        (Lease::Suspect, Lease::Lost),
    ] {
        assert_eq!(checked.state.nodes_blocking_rotation(), &nodes[2..]);
        let node = nodes[2];
        let mark = checked.lease_change(node, from, to);
        checked.commit(Time(1000), mark).unwrap();
    }
    assert_eq!(checked.state.nodes_blocking_rotation(), []);
    // A command for the wrong stage is stale.
    let early = TrustChange::Advance {
        from: Stage::Reissue,
    };
    assert_eq!(code(change(&mut checked, 1000, early)), Some(Code::Stale));
    let advance = TrustChange::Advance { from: Stage::Dual };
    change(&mut checked, 1000, advance).unwrap();
    assert_eq!(checked.state.trust.signing().unwrap().0, new.index);
}
