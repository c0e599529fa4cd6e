//! What still works after a user, a role, a token or a node was removed, each with the command that
//! ends it.
//!
//! Links, channels and collectors have no owner, and the team may depend on them. So none is ended,
//! and all that the lost roles could have set up are named.

use crate::{
    State, Time,
    app::environment::Environment,
    build::git::Action,
    cluster::node::{self, Node},
    data::resource::ResourceKey,
    ids::EnvironmentKey,
    rules::permission::{Need, Principal},
    team::{Credential, GROUP_PREFIX, Grant, Role, Scope, TokenKind, UserKind},
    text,
};

/// The maximum number of lines about one kind of access.
const MAX_LINES: usize = 20;
/// The maximum number of names in one line.
const MAX_NAMES: usize = 10;

/// For a user that is removed. Like the other functions, it reads the state before the change.
#[must_use]
pub fn of_user(state: &State, user: &str, now: Time) -> Vec<String> {
    let had = [state.team.grants_of(user), &groups_of(state, user)].concat();
    Loss::new(state, user, had, Vec::new()).all(now)
}

/// For a user or group whose role in `scope` becomes `role`.
#[must_use]
pub fn of_grant(
    state: &State,
    subject: &str,
    scope: &Scope,
    role: Option<Role>,
    now: Time,
) -> Vec<String> {
    let (had, scope) = (state.team.grants_of(subject).to_vec(), scope.clone());
    let mut kept = Vec::from_iter(had.iter().filter(|it| it.scope != scope).cloned());
    kept.extend(role.map(|role| Grant { role, scope }));
    Loss::new(state, subject, had, kept).all(now)
}

/// For the groups of a provider that is removed. Its users keep their own roles.
#[must_use]
pub fn of_provider(state: &State, provider: &str, now: Time) -> Vec<String> {
    let name = format!("a group of {provider}");
    Loss::new(state, &name, grants_of_groups(state, provider), Vec::new()).all(now)
}

/// For a token that is revoked.
#[must_use]
pub fn of_token(state: &State, id: &str, now: Time) -> Vec<String> {
    let Ok(had) = Principal::new(state, &Credential::Token(id.into()), now) else {
        return Vec::new();
    };
    let mut all = Vec::from_iter(other_credentials(&had, now));
    let loss = Loss {
        kept: Principal::with_grants(state, "", Vec::new()),
        name: "this token",
        is_person: false,
        had,
    };
    all.extend(loss.all(now));
    all
}

/// For an environment that becomes protected, which lowers the roles that do not name it.
#[must_use]
pub fn of_protection(state: &State, key: &EnvironmentKey) -> Option<String> {
    let (environment, scope) = (state.environments.get(key)?, Scope::from(key));
    let mut grants = state.team.all_grants();
    let lowers_a_role = grants.any(|(_, it)| it.role_in(&scope, true) < it.role_in(&scope, false));
    links(environment).filter(|_| lowers_a_role && !environment.settings.protected)
}

/// For a node that is removed without `fleet node leave`, which would have deleted its secrets.
#[must_use]
pub fn of_node(node: &Node) -> String {
    let (secrets, remedy) = match [node::Role::Control, node::Role::Worker, node::Role::Ingress]
        .map(|role| node.has(role))
    {
        [true, ..] => (
            "the operator token and the keys of the cluster, which still work",
            "fleet cluster key rotate --compromised",
        ),
        [_, true, true] => (
            "the variables of its processes and the private keys of certificates",
            "replace them with fleet env set and fleet cert add",
        ),
        [_, true, false] => (
            "the variables of its processes",
            "replace them with fleet env set",
        ),
        [_, false, _] => (
            "the private keys of certificates",
            "replace them with fleet cert add",
        ),
    };
    format!(
        "the disk of node {} has {secrets}; to delete them, run there: fleet node leave --force; if \
         someone else can get that disk: {remedy}",
        node.name
    )
}

/// For the control nodes that were removed since the keys were last replaced.
pub(super) fn of_removed_control_nodes(state: &State) -> Option<String> {
    let nodes = &state.trust.removed_with_keys;
    (!nodes.is_empty()).then(|| {
        format!(
            "the operator token and the keys on the disks of removed control nodes still work ({}); \
             unless those disks are erased: fleet cluster key rotate --compromised",
            text::list(nodes, MAX_NAMES)
        )
    })
}

/// The roles that someone had, and those that are left.
struct Loss<'a> {
    name: &'a str,
    /// A person can also have access to a Git server or to the machines.
    is_person: bool,
    had: Principal<'a>,
    kept: Principal<'a>,
}

impl<'a> Loss<'a> {
    fn new(state: &'a State, name: &'a str, had: Vec<Grant>, kept: Vec<Grant>) -> Self {
        let user = state.team.users.get(name);
        Self {
            name,
            is_person: user.is_none_or(|it| !matches!(it.kind, UserKind::Robot | UserKind::Ci(_))),
            had: Principal::with_grants(state, name, had),
            kept: Principal::with_grants(state, name, kept),
        }
    }

    fn includes(&self, role: Role, scope: &Scope) -> bool {
        self.had.has(role, scope) && !self.kept.has(role, scope)
    }

    fn environments(&self, role: Role) -> impl Iterator<Item = &'a Environment> {
        let all = self.had.state.environments.values();
        all.filter(move |it| it.rehearsed().is_none() && self.includes(role, &(&it.key).into()))
    }

    fn all(&self, now: Time) -> Vec<String> {
        let mut all = limited(self.environments(Role::Deployer).filter_map(links));
        all.extend(limited(self.environments(Role::Admin).flat_map(collectors)));
        all.extend(limited(self.channels()));
        if self.is_person {
            let environments = self.environments(Role::Deployer);
            all.extend(limited(environments.filter_map(|it| self.pushes(&it.key))));
        }
        all.extend(self.variables());
        all.extend(limited(self.passwords()));
        if self.includes(Role::Admin, &Scope::CLUSTER) {
            all.extend(limited(self.invitations(now)));
            all.extend(limited(join_tokens(self.had.state, now)));
            all.extend(self.cluster_secrets());
        }
        all
    }

    fn channels(&self) -> impl Iterator<Item = String> {
        let all = self.had.state.team.channels.iter();
        all.filter(|(_, it)| self.includes(Role::Admin, &it.scope))
            .map(|(id, it)| {
                format!(
                    "the {} channel {id} still gets the notifications of {}; to end that: fleet \
                     notifications remove {id}",
                    it.format.as_str(),
                    it.scope
                )
            })
    }

    fn pushes(&self, key: &EnvironmentKey) -> Option<String> {
        let repository = self.had.state.repositories.get(&key.app)?;
        let (remote, tracker) = (
            repository.remote.as_ref()?,
            repository.trackers.get(&key.name)?,
        );
        (tracker.action != Action::Build).then(|| {
            format!(
                "a push to {} at {} still runs code in {key}; remove the access of {} there too",
                tracker.branch, remote.url, self.name
            )
        })
    }

    fn variables(&self) -> Option<String> {
        let read = self.environments(Role::Developer);
        let keys = Vec::from_iter(read.filter(|it| !it.variables.is_empty()).map(|it| &it.key));
        (!keys.is_empty()).then(|| {
            format!(
                "{} could read the variables of {}; replace the secrets among them: fleet env set",
                self.name,
                text::list(keys, MAX_NAMES)
            )
        })
    }

    fn passwords(&self) -> impl Iterator<Item = String> {
        let read = self.environments(Role::Developer);
        let all = read.flat_map(|it| self.had.state.visible_resources(&it.key));
        all.filter(|it| it.has_password()).map(|it| {
            let ResourceKey { environment, name } = &it.key;
            format!(
                "{} could read the password of resource {name} in {environment}; to replace it: fleet \
                 resources rotate {name} {}",
                self.name,
                environment.flags()
            )
        })
    }

    /// The admin who invites a person sees the invitation.
    fn invitations(&self, now: Time) -> impl Iterator<Item = String> {
        let tokens = self.had.state.team.tokens.values();
        let open = tokens.filter(move |it| {
            it.kind == TokenKind::Invitation && it.is_valid(now) && *it.user != *self.name
        });
        open.map(|it| {
            format!(
                "the invitation of {} still works; to end it: fleet token revoke {}",
                it.user,
                it.id()
            )
        })
    }

    /// Only a sign-in can get them.
    fn cluster_secrets(&self) -> Option<String> {
        (self.is_person || self.had.token.is_some() && self.had.allows(&Need::SignIn)).then(|| {
            format!(
                "{} may have the operator token; to replace it: fleet cluster token rotate --now; after \
                 root access to a control node or an export of the cluster key: fleet cluster key \
                 rotate --compromised",
                self.name
            )
        })
    }
}

/// The state has the groups of a user only in its sign-ins. Without one, it may be in any group.
fn groups_of(state: &State, user: &str) -> Vec<Grant> {
    let Some((_, provider)) = user.rsplit_once('@') else {
        return Vec::new();
    };
    let tokens = state.team.tokens.values();
    let sign_ins =
        Vec::from_iter(tokens.filter(|it| *it.user == *user && it.kind != TokenKind::Api));
    if sign_ins.is_empty() {
        return grants_of_groups(state, provider);
    }
    let groups = sign_ins.iter().flat_map(|it| &it.subjects);
    Vec::from_iter(groups.flat_map(|it| state.team.grants_of(it)).cloned())
}

fn grants_of_groups(state: &State, provider: &str) -> Vec<Grant> {
    let prefix = format!("{GROUP_PREFIX}{provider}:");
    let all = state.team.all_grants();
    Vec::from_iter(
        all.filter(|it| it.0.starts_with(&prefix))
            .map(|it| it.1.clone()),
    )
}

/// A sign-in can create tokens and SSH keys, which outlast it.
fn other_credentials(revoked: &Principal<'_>, now: Time) -> Option<String> {
    let (state, token) = (revoked.state, revoked.token?);
    let tokens = state.team.tokens.values();
    let tokens = tokens.filter(|it| it.user == token.user && it.id() != token.id());
    let keys = state.ssh_keys.values();
    let keys = keys.filter(|it| it.user.as_ref() == Some(&token.user));
    let mut commands = Vec::from_iter(
        tokens
            .filter(|it| it.is_valid(now) && it.created >= token.created)
            .map(|it| format!("fleet token revoke {}", it.id())),
    );
    commands.extend(
        keys.filter(|it| it.created >= token.created)
            .map(|it| format!("fleet key remove {}", it.name)),
    );
    (revoked.allows(&Need::SignIn) && !commands.is_empty()).then(|| {
        format!(
            "the newer tokens and SSH keys of {} still work; to end them: {}",
            token.user,
            text::list(commands, MAX_NAMES)
        )
    })
}

fn links(environment: &Environment) -> Option<String> {
    let EnvironmentKey { app, name } = &environment.key;
    environment.settings.sign_in.is_some().then(|| {
        format!(
            "share links still open {app}/{name} for up to 7 days; to end all of them: fleet env \
             sign-in {name} on -a {app}"
        )
    })
}

fn collectors(environment: &Environment) -> impl Iterator<Item = String> {
    let EnvironmentKey { app, name } = &environment.key;
    let all = environment.settings.logs.collectors();
    all.map(move |(protocol, it)| {
        format!(
            "the collector {} still gets the logs of {app}/{name}; to end that: fleet env logs {name} \
             --{protocol} off -a {app}",
            it.url
        )
    })
}

fn join_tokens(state: &State, now: Time) -> impl Iterator<Item = String> {
    let all = state.trust.tokens.iter();
    all.filter(move |(_, it)| it.uses > 0 && now < it.expires)
        .map(|(id, it)| {
            format!(
                "the join token {id} still admits a node as {}; to end it: fleet node token revoke {id}",
                text::list(it.roles.iter().map(|role| role.as_str()), MAX_NAMES)
            )
        })
}

fn limited(mut lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut first = Vec::from_iter(lines.by_ref().take(MAX_LINES));
    if let rest @ 1.. = lines.count() {
        first.push(format!("the same holds for {rest} more"));
    }
    first
}
