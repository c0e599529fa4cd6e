//! Changes certificate authorities, join tokens and node certificates. An authority is identified
//! by the log index at which it was added.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;
use imbl::OrdMap;

use super::{Code, Detail, Registration, Rejection, checks::find_node, node, system_actor};
use crate::{
    State, Time,
    cluster::trust::{
        Authority, MAX_TOKEN_TTL, MAX_TOKEN_USES, MAX_TOKENS, NodeCertificate, Rotation, Stage,
        TOKEN_RETENTION, Token,
    },
    cluster::{event, node::Role},
    ids::{Digest, NodeId},
    maps::retain,
    time::Millis,
};

/// A change of the cluster's PKI.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Change {
    /// Creates the first authority, when the cluster is initialised.
    #[wire(1)]
    Init {
        #[wire(1)]
        authority: NewAuthority,
        /// The sha256 of the operator's token.
        #[wire(2)]
        operator: Digest,
    },
    #[wire(2)]
    CreateToken(NewToken),
    #[wire(3)]
    RevokeToken {
        #[wire(1)]
        id: Arc<str>,
    },
    /// Registers a node if its token is valid.
    #[wire(4)]
    Join {
        #[wire(1)]
        registration: Registration,
        #[wire(flatten)]
        token: PresentedToken,
        /// The digest of the node's public key. A repeated request gets a certificate only for this
        /// key.
        #[wire(4)]
        key: Digest,
        /// When the node's certificate expires.
        #[wire(5)]
        expires: Time,
    },
    /// A certificate was signed for a node.
    #[wire(5)]
    Issue {
        #[wire(1)]
        node: NodeId,
        /// The digest of the certificate's public key.
        #[wire(2)]
        key: Digest,
        #[wire(3)]
        expires: Time,
    },
    /// Records the issuer of a node's current certificate and the authorities that it trusts.
    #[wire(6)]
    Confirm {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        issuer: u64,
        #[wire(3)]
        trusted_authorities: BTreeSet<u64>,
    },
    /// Begins to replace the authority.
    #[wire(7)]
    Rotate {
        #[wire(1)]
        authority: NewAuthority,
    },
    /// Ends stage `from` of the authority's rotation. The leader proposes this once every live node
    /// has confirmed the stage. In `Dual`, nodes learn to trust the new authority too; in
    /// `Reissue`, they get certificates from it.
    #[wire(8)]
    Advance { from: Stage },
}

/// A new certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NewAuthority {
    #[wire(1)]
    pub certificate: Arc<[u8]>,
    /// The private key, encrypted with the cluster key.
    #[wire(2)]
    pub sealed_key: Arc<[u8]>,
}

/// A new join token.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NewToken {
    #[wire(1)]
    pub id: Arc<str>,
    /// The digest of the token's secret.
    #[wire(2)]
    pub digest: Digest,
    #[wire(3)]
    pub roles: BTreeSet<Role>,
    #[wire(4)]
    pub uses: u32,
    #[wire(5)]
    pub ttl: Millis,
}

/// A join token as a client presented it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct PresentedToken {
    #[wire(2)]
    pub id: Arc<str>,
    /// The digest of the presented secret.
    #[wire(3)]
    pub digest: Digest,
}

impl PresentedToken {
    /// The one rejection for wrong, unknown, expired and used-up tokens. It reveals no token ids.
    #[must_use]
    pub fn refused() -> Rejection {
        Rejection::new(
            Code::TokenRefused,
            "the join token is wrong, expired, revoked or used up",
        )
        .hint("make a new one on a node of the cluster: fleet node token create")
    }
}

impl Token {
    /// Compares the digests in constant time.
    #[must_use]
    pub fn matches(&self, presented: &PresentedToken) -> bool {
        let (expected, actual) = (self.digest.as_str(), presented.digest.as_str());
        let pairs = expected.bytes().zip(actual.bytes());
        pairs.fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
    }
}

pub(super) fn change(
    state: &mut State,
    change: Change,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match change {
        Change::Init {
            authority,
            operator,
        } => init(state, authority, operator),
        Change::CreateToken(token) => create_token(state, token, actor),
        Change::RevokeToken { id } => revoke_token(state, &id, actor),
        Change::Join {
            registration,
            token,
            key,
            expires,
        } => join(state, registration, &token, key, expires, actor),
        Change::Issue { node, key, expires } => issue(state, node, key, expires),
        Change::Confirm {
            node,
            issuer,
            trusted_authorities,
        } => confirm(state, node, issuer, trusted_authorities),
        Change::Rotate { authority } => rotate(state, authority, actor),
        Change::Advance { from } => advance(state, from),
    }
}

fn init(state: &mut State, authority: NewAuthority, operator: Digest) -> Result<Detail, Rejection> {
    if !state.trust.authorities.is_empty() {
        return Err(Rejection::new(
            Code::AlreadyInitialised,
            "this cluster already has a certificate authority",
        ));
    }
    add_authority(state, authority);
    state.trust.operator = Some(operator);
    Ok(Detail::Done)
}

fn add_authority(state: &mut State, requested: NewAuthority) {
    let NewAuthority {
        certificate,
        sealed_key,
    } = requested;
    let authority = Authority {
        certificate,
        sealed_key,
        created: state.now,
    };
    state.trust.authorities.insert(state.index, authority);
}

fn create_token(
    state: &mut State,
    requested: NewToken,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let invalid = |what: String| Err(Rejection::new(Code::InvalidValue, what));
    if requested.roles.is_empty() {
        return invalid("a join token needs at least one role".to_owned());
    }
    if !(1..=MAX_TOKEN_USES).contains(&requested.uses) {
        return invalid(format!("a join token has 1 to {MAX_TOKEN_USES} uses"));
    }
    if requested.ttl.0 == 0 || requested.ttl > MAX_TOKEN_TTL {
        return invalid("the lifetime of a join token must be above 0 and at most 168h".to_owned());
    }
    retain(&mut state.trust.tokens, |_, token| {
        token.expires.plus(TOKEN_RETENTION) >= state.now
    });
    if state.trust.tokens.len() >= MAX_TOKENS {
        return Err(Rejection::new(
            Code::LimitReached,
            format!("the limit of {MAX_TOKENS} join tokens is reached"),
        )
        .hint("revoke some: fleet node token list, fleet node token revoke ID"));
    }
    if state.trust.tokens.contains_key(&requested.id) {
        return Err(Rejection::new(
            Code::AlreadyExists,
            format!("join token {} already exists", requested.id),
        ));
    }
    let roles: Vec<_> = requested.roles.iter().map(|role| role.as_str()).collect();
    let message = format!(
        "join token {} created for {}",
        requested.id,
        roles.join(", ")
    );
    let event = event::join_token::created(message);
    state.record(actor, None, &*requested.id, event);
    let token = Token {
        digest: requested.digest,
        roles: requested.roles,
        uses: requested.uses,
        expires: state.now.plus(requested.ttl),
        created: state.now,
    };
    state.trust.tokens.insert(requested.id, token);
    Ok(Detail::Done)
}

fn revoke_token(state: &mut State, id: &str, actor: &Arc<str>) -> Result<Detail, Rejection> {
    if state.trust.tokens.remove(id).is_none() {
        let known = state.trust.tokens.keys().map(|id| &**id);
        return Err(Rejection::unknown(
            Code::UnknownToken,
            "join token",
            id,
            known,
        ));
    }
    let message = format!("join token {id} revoked");
    state.record(actor, None, id, event::join_token::revoked(message));
    Ok(Detail::Done)
}

fn join(
    state: &mut State,
    registration: Registration,
    presented: &PresentedToken,
    key: Digest,
    expires: Time,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    // Check the token first, so that other errors reveal no node names to an unauthenticated
    // client.
    use_token(state, presented, &registration.roles)?;
    let registration = Registration {
        id: None,
        ..registration
    };
    let node = node::register(state, registration, actor)?;
    issue(state, node, key, expires)?;
    Ok(Detail::Node(node))
}

fn use_token(
    state: &mut State,
    presented: &PresentedToken,
    roles: &BTreeSet<Role>,
) -> Result<(), Rejection> {
    let now = state.now;
    let token = state
        .trust
        .tokens
        .get_mut(&presented.id)
        .filter(|token| token.matches(presented))
        .filter(|token| token.uses > 0 && now < token.expires)
        .ok_or_else(PresentedToken::refused)?;
    if let Some(role) = roles.iter().find(|role| !token.roles.contains(role)) {
        let allowed: Vec<_> = token.roles.iter().map(|role| role.as_str()).collect();
        return Err(Rejection::new(
            Code::TokenRefused,
            format!(
                "the join token is for {}, not for {}",
                allowed.join(", "),
                role.as_str()
            ),
        )
        .hint(format!(
            "join with other roles, or make another token: fleet node token create --role {}",
            role.as_str()
        )));
    }
    token.uses -= 1;
    Ok(())
}

fn issue(state: &mut State, node: NodeId, key: Digest, expires: Time) -> Result<Detail, Rejection> {
    find_node(state, node)?;
    let certificate = state.trust.node_certificates.get(&node);
    let certificate = NodeCertificate {
        key,
        expires,
        issuer: certificate.map_or(0, |certificate| certificate.issuer),
        trusted_authorities: certificate
            .map(|certificate| certificate.trusted_authorities.clone())
            .unwrap_or_default(),
    };
    state.trust.node_certificates.insert(node, certificate);
    Ok(Detail::Done)
}

fn confirm(
    state: &mut State,
    node: NodeId,
    issuer: u64,
    trusted_authorities: BTreeSet<u64>,
) -> Result<Detail, Rejection> {
    find_node(state, node)?;
    if let Some(certificate) = state.trust.node_certificates.get_mut(&node) {
        certificate.issuer = issuer;
        certificate.trusted_authorities = trusted_authorities;
    }
    Ok(Detail::Done)
}

fn rotate(
    state: &mut State,
    authority: NewAuthority,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    if state.trust.authorities.is_empty() {
        return Err(Rejection::new(
            Code::NotInitialised,
            "this cluster has no authority yet",
        ));
    }
    if state.trust.rotation.is_some() {
        return Err(Rejection::new(
            Code::RolloutInProgress,
            "the certificate authority is already being replaced",
        )
        .hint("see how far it is: fleet cluster status"));
    }
    add_authority(state, authority);
    state.trust.rotation = Some(Rotation {
        stage: Stage::Dual,
        since: state.now,
    });
    let message = "a new certificate authority was created and is distributed to the nodes";
    state.record(actor, None, "authority", event::authority::created(message));
    Ok(Detail::Done)
}

fn advance(state: &mut State, from: Stage) -> Result<Detail, Rejection> {
    let stage = state.trust.rotation.as_ref().map(|rotation| rotation.stage);
    // Check the confirmations again, because a node may have joined or returned meanwhile.
    if stage != Some(from) || !state.nodes_blocking_rotation().is_empty() {
        return Err(Rejection::stale("the rotation of the authority"));
    }
    let event = match from {
        Stage::Dual => {
            state.trust.rotation = Some(Rotation {
                stage: Stage::Reissue,
                since: state.now,
            });
            event::authority::issuing("the new certificate authority issues new node certificates")
        }
        Stage::Reissue => {
            state.trust.rotation = None;
            if let Some((number, newest)) = state.trust.authorities.get_max().cloned() {
                state.trust.authorities = OrdMap::unit(number, newest);
            }
            event::authority::replaced(
                "the certificate authority is replaced; the old one is no longer trusted",
            )
        }
    };
    state.record(&system_actor(), None, "authority", event);
    Ok(Detail::Done)
}
