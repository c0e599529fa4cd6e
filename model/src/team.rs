//! The people and programs that use the cluster, and their credentials.

pub mod audit;
pub mod channel;
pub mod ci;
mod credential;
mod grant;
pub mod problem;
mod topic;

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;
use imbl::{OrdMap, OrdSet};

use self::channel::{Channel, MailServer};
pub use self::{
    credential::{Credential, Token, TokenKind, token_id},
    grant::{Grant, Role, Scope},
};
use crate::Time;
use crate::network::Network;

/// The name of a user or robot, or [`GROUP_PREFIX`] and the name of a group.
pub type Subject = Arc<str>;

/// The subject of a group is `group:PROVIDER:GROUP`.
pub const GROUP_PREFIX: &str = "group:";

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Team {
    #[wire(1)]
    pub users: OrdMap<Subject, User>,
    /// A subject has at most one grant per scope.
    #[wire(2)]
    pub grants: OrdMap<Subject, Grants>,
    #[wire(3)]
    pub app_creators: OrdSet<Subject>,
    /// By [`token_id`].
    #[wire(4)]
    pub tokens: OrdMap<Arc<str>, Arc<Token>>,
    #[wire(5)]
    pub providers: OrdMap<Arc<str>, Provider>,
    /// Removed users whose provider would otherwise sign them in again.
    #[wire(6)]
    pub blocked: OrdMap<Subject, Identity>,
    #[wire(7)]
    pub channels: OrdMap<Arc<str>, Arc<Channel>>,
    #[wire(8)]
    pub mail_server: Option<MailServer>,
    /// When an event last reported a use of the operator token.
    #[wire(9)]
    pub operator_reported: Time,
    /// `None` until an admin has set them.
    #[wire(10)]
    pub dashboard: Option<DashboardSettings>,
    #[wire(11)]
    pub incidents: OrdMap<problem::Key, problem::Incident>,
    /// Until when each problem is not sent.
    #[wire(12)]
    pub mutes: OrdMap<problem::Key, Time>,
    #[wire(13)]
    pub heartbeat: Option<problem::Heartbeat>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DashboardSettings {
    #[wire(1)]
    pub networks: Vec<Network>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Grants {
    #[wire(1)]
    pub list: Vec<Grant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct User {
    #[wire(1)]
    pub kind: UserKind,
    #[wire(2)]
    pub created: Time,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum UserKind {
    /// A person who signs in with an invitation.
    #[wire(1)]
    Invited,
    /// A person who signs in through a provider.
    #[wire(2)]
    External(Identity),
    #[wire(3)]
    Robot,
    /// The robot of the CI jobs that match this rule.
    #[wire(4)]
    Ci(ci::Rule),
}

impl UserKind {
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Invited => "invited",
            Self::External(_) => "sso",
            Self::Robot => "robot",
            Self::Ci(_) => "ci",
        }
    }
}

/// An account at a provider. Names and e-mail addresses can pass to other people; this cannot.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Identity {
    #[wire(1)]
    pub issuer: String,
    #[wire(2)]
    pub id: String,
}

/// An OpenID Connect provider, or GitHub.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Provider {
    #[wire(1)]
    pub issuer: String,
    #[wire(2)]
    pub is_github: bool,
    #[wire(3)]
    pub client_id: String,
    #[wire(4)]
    pub client_secret: String,
    /// The origin at which browsers reach an ingress.
    #[wire(5)]
    pub cluster_url: String,
    /// A user must be in one of these groups, unless there are none.
    #[wire(6)]
    pub required_groups: BTreeSet<String>,
}

impl Provider {
    #[must_use]
    pub fn cluster_host(&self) -> &str {
        self.cluster_url
            .split(['/', ':'])
            .nth(3)
            .unwrap_or_default()
    }
}

impl Team {
    #[must_use]
    pub fn grants_of(&self, subject: &str) -> &[Grant] {
        self.grants.get(subject).map_or(&[], |grants| &grants.list)
    }

    pub fn all_grants(&self) -> impl Iterator<Item = (&Subject, &Grant)> {
        let all = self.grants.iter();
        all.flat_map(|(subject, grants)| grants.list.iter().map(move |grant| (subject, grant)))
    }

    pub fn ci_rules(&self) -> impl Iterator<Item = (&Subject, &ci::Rule)> {
        self.users
            .iter()
            .filter_map(|(name, user)| match &user.kind {
                UserKind::Ci(rule) => Some((name, rule)),
                _ => None,
            })
    }

    /// Returns the user with this identity, or else an unused name for it.
    #[must_use]
    pub fn name_for(&self, identity: &Identity, login: &str, provider: &str) -> Subject {
        let kind = UserKind::External(identity.clone());
        if let Some((name, _)) = self.users.iter().find(|(_, user)| user.kind == kind) {
            return name.clone();
        }
        let login = login
            .split('@')
            .next()
            .unwrap_or_default()
            .to_ascii_lowercase();
        let login = login.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
        let login: String = login
            .chars()
            .filter(|c| is_name_char(*c))
            .take(39)
            .collect();
        let login = if login.is_empty() { "user" } else { &login };
        let numbered = (2..=u32::MAX).map(|number| format!("{login}-{number}@{provider}"));
        std::iter::once(format!("{login}@{provider}"))
            .chain(numbered)
            .find(|name| !self.users.contains_key(&**name) && !self.blocked.contains_key(&**name))
            .unwrap_or_default()
            .into()
    }
}

/// Whether the name of a user, robot, token or provider can contain this character.
#[must_use]
pub fn is_name_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || "._-".contains(c)
}
