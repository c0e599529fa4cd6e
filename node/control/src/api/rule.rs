//! What a method declares: who may call it, on which node it runs, and whether it is audited.

use fleet_model::{
    rules::permission::{Need, Principal},
    team::{Role, Scope},
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub(super) kind: Kind,
    pub(super) target: Target,
    pub(super) node: Node,
    /// The role that the field `reveal` needs.
    pub(super) reveals_to: Option<Role>,
    pub(super) needs_sign_in: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    /// Its commands carry its audit record.
    Change,
    /// Its audit record is committed before it runs.
    Audited,
}

/// The role that a caller needs, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// It needs no token.
    Public,
    /// It concerns only the caller.
    Anyone,
    /// It lists what the caller can view, which may be nothing.
    Visible,
    CreateApps,
    /// In the fields `app` and `environment`, or their defaults.
    Environment(Role),
    /// In the fields `app` and `name`.
    NewEnvironment(Role),
    /// In the environment of the process that the handler selects.
    Process(Role),
    /// In `environment` if that is set, and otherwise in any part of `app`.
    App(Role),
    WholeApp(Role),
    /// In the field `scope`.
    Named(Role),
    Somewhere(Role),
    Cluster(Role),
}

/// Where a call runs. With the field `stale`, it runs on the node that has received it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Node {
    Any,
    AnyWithoutQuorum,
    /// Only the leader has the reports of workers and ingresses, and the results of the planner.
    Leader,
    /// It gives a reduced answer if the leader cannot be reached.
    LeaderIfAny,
    /// Like `LeaderIfAny`, but ignores `stale`.
    LeaderEvenIfStale,
}

impl Target {
    pub(super) fn role(self) -> Option<Role> {
        match self {
            Self::Public | Self::Anyone | Self::Visible | Self::CreateApps => None,
            Self::Environment(role)
            | Self::NewEnvironment(role)
            | Self::Process(role)
            | Self::App(role)
            | Self::WholeApp(role)
            | Self::Named(role)
            | Self::Somewhere(role)
            | Self::Cluster(role) => Some(role),
        }
    }
}

pub(super) const fn read(target: Target) -> Rule {
    Rule {
        kind: Kind::Read,
        target,
        node: Node::Any,
        reveals_to: None,
        needs_sign_in: false,
    }
}

pub(super) const fn change(target: Target) -> Rule {
    Rule {
        kind: Kind::Change,
        ..read(target)
    }
}

pub(super) const fn audited(target: Target) -> Rule {
    Rule {
        kind: Kind::Audited,
        ..read(target)
    }
}

impl Rule {
    pub(super) const fn on(self, node: Node) -> Self {
        Self { node, ..self }
    }

    pub(super) const fn reveals_to(self, role: Role) -> Self {
        Self {
            reveals_to: Some(role),
            ..self
        }
    }

    pub(super) const fn needs_sign_in(self) -> Self {
        Self {
            needs_sign_in: true,
            ..self
        }
    }

    pub(super) fn target_with(self, reveal: bool) -> Target {
        match (self.target, self.reveals_to.filter(|_| reveal)) {
            (target, None) => target,
            (Target::Environment(_), Some(role)) => Target::Environment(role),
            (_, Some(role)) => Target::WholeApp(role),
        }
    }

    /// Predicts the check of a request for `scope`. It enforces nothing.
    pub(super) fn permits(self, caller: &Principal<'_>, scope: &Scope, reveal: bool) -> bool {
        let need = match self.target_with(reveal) {
            Target::Public | Target::Anyone | Target::Visible => None,
            Target::CreateApps => Some(Need::CreateApps),
            Target::Environment(role) | Target::NewEnvironment(role) | Target::Process(role) => {
                Some(Need::All(role, scope.clone()))
            }
            Target::App(role) | Target::Named(role) => Some(Need::Part(role, scope.clone())),
            Target::WholeApp(role) => Some(Need::All(
                role,
                Scope {
                    environment: None,
                    ..scope.clone()
                },
            )),
            Target::Somewhere(role) => Some(Need::Part(role, Scope::CLUSTER)),
            Target::Cluster(role) => Some(Need::All(role, Scope::CLUSTER)),
        };
        let mut needs = need
            .into_iter()
            .chain(self.needs_sign_in.then_some(Need::SignIn));
        (!reveal || self.reveals_to.is_some()) && needs.all(|need| caller.allows(&need))
    }

    /// The handler sees only the environments in which the caller has this role.
    ///
    /// `None` for a change of one environment or app, which gets the whole state. The check has
    /// covered all that its command can name, and a view would cost more than the commit.
    pub(super) fn view(self) -> Option<Role> {
        match (self.kind, self.target) {
            (Kind::Change, Target::Environment(_) | Target::WholeApp(_)) => None,
            (_, target) => target.role().or(Some(Role::Viewer)),
        }
    }
}
