//! Tokens, and the other ways in which a caller proves who it is.

use std::{collections::BTreeSet, sync::Arc};

use derive_more::Display;
use fleet_wire::Wire;

use super::grant::Grant;
use crate::{
    Time,
    ids::{AppName, Digest, NodeId},
    time::Millis,
};

const DAY: u64 = 86_400;

/// Names what a caller has presented. It contains no secret.
#[derive(Clone, Debug, Display, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Credential {
    /// A caller that is signing in.
    #[wire(1)]
    #[display("none")]
    Anonymous,
    /// The operator token with this [`token_id`].
    #[wire(2)]
    #[display("operator token")]
    Operator(Arc<str>),
    #[wire(3)]
    #[display("token {_0}")]
    Token(Arc<str>),
    /// The SSH key with this fingerprint.
    #[wire(4)]
    #[display("key {_0}")]
    SshKey(String),
    #[wire(5)]
    #[display("node {_0}")]
    Node(NodeId),
    /// The webhook and the remote repository of this app.
    #[wire(6)]
    #[display("repository of {_0}")]
    Git(AppName),
}

/// Returns the public id of the token with this SHA-256.
#[must_use]
pub fn token_id(digest: &Digest) -> &str {
    &digest.as_str()[..12]
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Token {
    #[wire(1)]
    pub digest: Digest,
    #[wire(2)]
    pub user: Arc<str>,
    #[wire(3)]
    pub kind: TokenKind,
    #[wire(4)]
    pub name: String,
    #[wire(5)]
    pub created: Time,
    #[wire(6)]
    pub expires: Time,
    /// The token has only those rights of its user that this grant gives too.
    #[wire(7)]
    pub limit: Option<Grant>,
    /// Further subjects whose grants it has: the groups that a provider has reported, or the other
    /// rules that a CI job has matched.
    #[wire(8)]
    pub subjects: BTreeSet<Arc<str>>,
    /// Updated at most once per hour.
    #[wire(9)]
    pub last_used: Option<Time>,
    /// Its record stays for a while, so that the request that made it cannot make it again.
    #[wire(10)]
    pub revoked: bool,
    #[wire(11)]
    pub expiry_reported: bool,
    /// For a code: its session ends by this time, as the credential does that has created it.
    #[wire(12)]
    pub ends: Option<Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum TokenKind {
    /// It can only be exchanged, once, for a [`Self::Login`].
    #[wire(1)]
    Invitation,
    /// Like an invitation, for a [`Self::Session`].
    #[wire(2)]
    SessionCode,
    /// Each use extends it, up to [`Token::MAX_LIFETIME`].
    #[wire(3)]
    Login,
    /// A short sign-in: through a provider, which reports groups only then, or of the operator in a
    /// browser.
    #[wire(4)]
    Session,
    #[wire(5)]
    Api,
    #[wire(6)]
    Ci,
    /// Like an invitation, but users create it for themselves.
    #[wire(7)]
    LoginCode,
}

impl TokenKind {
    #[must_use]
    pub fn lifetime(self) -> Millis {
        Millis::seconds(match self {
            Self::Invitation => 3 * DAY,
            Self::SessionCode | Self::LoginCode => 600,
            Self::Login => 30 * DAY,
            Self::Session => DAY,
            Self::Api => 90 * DAY,
            Self::Ci => 3_600,
        })
    }

    /// What a token for one use is exchanged for. `None` for all others.
    #[must_use]
    pub fn redeems_to(self) -> Option<Self> {
        match self {
            Self::Invitation | Self::LoginCode => Some(Self::Login),
            Self::SessionCode => Some(Self::Session),
            _ => None,
        }
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Invitation | Self::SessionCode | Self::LoginCode => "invitation",
            Self::Login | Self::Session => "login",
            Self::Api => "api",
            Self::Ci => "ci",
        }
    }
}

impl Token {
    pub const MAX_LIFETIME: Millis = Millis::seconds(365 * DAY);
    const USE_INTERVAL: Millis = Millis::seconds(3_600);
    const EXPIRY_NOTICE: Millis = Millis::seconds(7 * DAY);

    #[must_use]
    pub fn new(kind: TokenKind, user: Arc<str>, digest: Digest, now: Time) -> Self {
        Self {
            digest,
            user,
            kind,
            name: String::new(),
            created: now,
            expires: now.plus(kind.lifetime()),
            limit: None,
            subjects: BTreeSet::new(),
            last_used: None,
            revoked: false,
            expiry_reported: false,
            ends: None,
        }
    }

    #[must_use]
    pub fn id(&self) -> &str {
        token_id(&self.digest)
    }

    #[must_use]
    pub fn is_valid(&self, now: Time) -> bool {
        !self.revoked && now < self.expires
    }

    /// Whether a use at `now` should be recorded.
    #[must_use]
    pub fn is_use_new(&self, now: Time) -> bool {
        self.last_used
            .is_none_or(|at| now.since(at) >= Self::USE_INTERVAL)
    }

    /// A token that was created for a short time needs no notice.
    #[must_use]
    pub fn needs_expiry_notice(&self, now: Time) -> bool {
        let due = self.expires.minus(Self::EXPIRY_NOTICE);
        let is_due = self.created.plus(Self::EXPIRY_NOTICE) < due && due <= now;
        self.kind == TokenKind::Api && is_due && self.is_valid(now) && !self.expiry_reported
    }
}
