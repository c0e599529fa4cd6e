//! Changes users, grants and providers. The API has checked that the caller may do so.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, token};
use crate::{
    Remedy, State,
    cluster::event,
    maps::{retain, update},
    rules::{permission, reference},
    team::{
        DashboardSettings, GROUP_PREFIX, Grant, Provider, Role, Scope, Subject, Token, TokenKind,
        User, UserKind, is_name_char,
    },
};

const MAX_SUBJECTS: usize = 10_000;
const MAX_GRANTS: usize = 100_000;
const MAX_NETWORKS: usize = 100;
const MAX_PROVIDERS: usize = 10;
const MAX_NAME_BYTES: usize = 64;
const MAX_GROUP_BYTES: usize = 255;
/// Events and audit records use these for callers that are not users.
const RESERVED: [&str; 5] = [
    "fleet",
    "cli",
    permission::OPERATOR,
    permission::GIT,
    permission::ANONYMOUS,
];

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum TeamChange {
    /// Adds the user, unless it exists with this kind, and gives it the grant and the token.
    #[wire(1)]
    AddUser {
        #[wire(1)]
        name: Subject,
        #[wire(2)]
        kind: UserKind,
        #[wire(3)]
        grant: Option<Grant>,
        #[wire(4)]
        token: Option<Box<Token>>,
    },
    #[wire(2)]
    RemoveUser(Subject),
    #[wire(3)]
    Unblock(Subject),
    /// Sets the role of a subject in a scope, or removes it.
    #[wire(4)]
    SetRole(
        #[wire(1)] Subject,
        #[wire(2)] Scope,
        #[wire(3)] Option<Role>,
    ),
    #[wire(5)]
    SetAppCreator(#[wire(1)] Subject, #[wire(2)] bool),
    #[wire(6)]
    SetProvider(#[wire(1)] Arc<str>, #[wire(2)] Option<Provider>),
    #[wire(7)]
    SetDashboard(DashboardSettings),
}

pub(super) fn apply(
    state: &mut State,
    change: TeamChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match change {
        TeamChange::AddUser {
            name,
            kind,
            grant,
            token,
        } => {
            add_user(state, &name, kind, actor)?;
            if let Some(Grant { role, scope }) = grant {
                set_role(state, &name, scope, Some(role), actor)?;
            }
            token.map_or(Ok(()), |token| token::issue(state, *token))?;
        }
        TeamChange::RemoveUser(name) => remove_user(state, &name, actor)?,
        TeamChange::Unblock(name) => {
            if state.team_mut().blocked.remove(&name).is_none() {
                let names = state.team.blocked.keys().map(|name| &**name);
                return Err(Rejection::unknown(
                    Code::UnknownUser,
                    "blocked user",
                    &name,
                    names,
                ));
            }
            record_access(state, &name, "may sign in again", actor);
        }
        TeamChange::SetRole(subject, scope, role) => set_role(state, &subject, scope, role, actor)?,
        TeamChange::SetAppCreator(subject, on) => {
            check_subject(state, &subject)?;
            let creators = &mut state.team_mut().app_creators;
            check_limit(
                creators.len(),
                MAX_SUBJECTS + usize::from(!on),
                "creators of apps",
            )?;
            match on {
                true => creators.insert(subject.clone()),
                false => creators.remove(&subject),
            };
            record_access(
                state,
                &subject,
                if on {
                    "may create apps"
                } else {
                    "may not create apps"
                },
                actor,
            );
        }
        TeamChange::SetDashboard(settings) => {
            check_limit(
                settings.networks.len().saturating_sub(1),
                MAX_NETWORKS,
                "networks of the dashboard",
            )?;
            state.team_mut().dashboard = Some(settings);
        }
        TeamChange::SetProvider(name, provider) => set_provider(state, &name, provider, actor)?,
    }
    Ok(Detail::Done)
}

fn add_user(
    state: &mut State,
    name: &Subject,
    kind: UserKind,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    match state.team.users.get(name) {
        Some(user) if user.kind == kind => return Ok(()),
        Some(user) => {
            let message = format!(
                "{name} already exists, with the kind {}",
                user.kind.as_str()
            );
            return Err(Rejection::new(Code::AlreadyExists, message).hint("choose another name"));
        }
        None => check_limit(state.team.users.len(), MAX_SUBJECTS, "users")?,
    }
    if let UserKind::External(identity) = &kind {
        if let Some((name, _)) = state.team.blocked.iter().find(|(_, it)| *it == identity) {
            return Err(Rejection::new(
                Code::PermissionDenied,
                format!("{name} was removed from this cluster"),
            )
            .remedy(
                "an admin can allow the sign-in again",
                Remedy::UnblockUser(name.to_string()),
            ));
        }
    } else {
        check_name("user", name)?;
    }
    let created = state.now;
    let event = event::user::added(kind.as_str(), format!("user {name} added"));
    state
        .team_mut()
        .users
        .insert(name.clone(), User { kind, created });
    state.record(actor, None, &**name, event);
    Ok(())
}

fn remove_user(state: &mut State, name: &Subject, actor: &Arc<str>) -> Result<(), Rejection> {
    let kind = state.user(name)?.kind.clone();
    let team = state.team_mut();
    team.users.remove(name);
    team.grants.remove(name);
    team.app_creators.remove(name);
    retain(&mut team.tokens, |_, token| {
        token.user != *name && !token.subjects.contains(name)
    });
    if let UserKind::External(identity) = kind {
        team.blocked.insert(name.clone(), identity);
    }
    retain(&mut state.ssh_keys, |_, key| {
        key.user.as_ref() != Some(name)
    });
    state.record(
        actor,
        None,
        &**name,
        event::user::removed(format!("user {name} removed")),
    );
    Ok(())
}

pub(super) fn set_role(
    state: &mut State,
    subject: &Subject,
    scope: Scope,
    role: Option<Role>,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    check_subject(state, subject)?;
    let mut grants = state.team.grants.get(subject).cloned().unwrap_or_default();
    let existed = grants
        .list
        .extract_if(.., |grant| grant.scope == scope)
        .count()
        > 0;
    let what = match role {
        Some(role) => {
            check_scope(state, &scope)?;
            let count = state.team.grants.values().map(|it| it.list.len()).sum();
            check_limit(count, MAX_GRANTS + usize::from(existed), "grants")?;
            grants.list.push(Grant {
                role,
                scope: scope.clone(),
            });
            format!("is {role} on {scope}")
        }
        None if existed => format!("has no grant on {scope} any more"),
        None => {
            return Err(Rejection::new(
                Code::UnknownRule,
                format!("{subject} has no grant on {scope}"),
            )
            .hint(format!(
                "list the grants: fleet access list --user {subject}"
            )));
        }
    };
    match grants.list.is_empty() {
        true => state.team_mut().grants.remove(subject),
        false => state.team_mut().grants.insert(subject.clone(), grants),
    };
    record_access(state, subject, &what, actor);
    Ok(())
}

fn record_access(state: &mut State, subject: &str, what: &str, actor: &Arc<str>) {
    let event = event::user::access_changed(format!("{subject} {what}"));
    state.record(actor, None, subject, event);
}

fn set_provider(
    state: &mut State,
    name: &Arc<str>,
    provider: Option<Provider>,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    check_name("provider", name)?;
    provider
        .iter()
        .try_for_each(|it| super::domain::check_sign_in_host(state, it))?;
    let team = state.team_mut();
    let before = team.providers.remove(name);
    let Some(provider) = provider else {
        let names = team.providers.keys().map(|name| &**name);
        before.ok_or_else(|| Rejection::unknown(Code::UnknownRule, "provider", name, names))?;
        // Another provider with this name must not inherit the groups.
        let (groups, suffix) = (format!("{GROUP_PREFIX}{name}:"), format!("@{name}"));
        retain(&mut team.grants, |subject, _| !subject.starts_with(&groups));
        let creators = team
            .app_creators
            .iter()
            .filter(|it| !it.starts_with(&groups));
        team.app_creators = creators.cloned().collect();
        retain(&mut team.tokens, |_, it| {
            it.kind == TokenKind::Api || !it.user.ends_with(&suffix)
        });
        state.record(
            actor,
            None,
            &**name,
            event::provider::removed(format!("provider {name} removed")),
        );
        return Ok(());
    };
    if let Some(before) = before.filter(|before| before.issuer != provider.issuer) {
        let message = format!(
            "provider {name} already exists, with the issuer {}",
            before.issuer
        );
        return Err(Rejection::new(Code::AlreadyExists, message).hint("choose another name"));
    }
    check_limit(team.providers.len(), MAX_PROVIDERS, "providers")?;
    team.providers.insert(name.clone(), provider);
    state.record(
        actor,
        None,
        &**name,
        event::provider::saved(format!("provider {name} saved")),
    );
    Ok(())
}

/// Removes what names a deleted app or environment, because its name can be used again.
pub(super) fn forget(state: &mut State, gone: &Scope) {
    let team = state.team_mut();
    update(&mut team.grants, |grants| {
        grants.list.retain(|grant| !gone.includes(&grant.scope));
    });
    retain(&mut team.grants, |_, grants| !grants.list.is_empty());
    retain(&mut team.tokens, |_, it| {
        it.limit.as_ref().is_none_or(|it| !gone.includes(&it.scope))
    });
    retain(&mut team.channels, |_, channel| {
        !gone.includes(&channel.scope)
    });
    retain(&mut team.incidents, |key, _| !gone.includes(&key.scope()));
    retain(&mut team.mutes, |key, _| !gone.includes(&key.scope()));
}

fn check_subject(state: &State, subject: &str) -> Result<(), Rejection> {
    let Some(group) = subject.strip_prefix(GROUP_PREFIX) else {
        return state.user(subject).map(drop);
    };
    let (provider, name) = group.split_once(':').unwrap_or_default();
    let is_name = (1..=MAX_GROUP_BYTES).contains(&name.len()) && !name.contains(char::is_control);
    if is_name && state.team.providers.contains_key(provider) {
        return Ok(());
    }
    Err(
        Rejection::new(Code::InvalidName, "a group is named group:PROVIDER:GROUP")
            .hint("fleet sso list shows the providers, and fleet whoami the groups of a user"),
    )
}

pub(super) fn check_scope(state: &State, scope: &Scope) -> Result<(), Rejection> {
    if let Some(app) = scope
        .app
        .as_ref()
        .filter(|app| !state.apps.contains_key(*app))
    {
        return Err(reference::unknown_app(state, app.as_str()));
    }
    scope
        .key()
        .map_or(Ok(()), |key| reference::environment(state, &key).map(drop))
}

fn check_name(kind: &str, name: &str) -> Result<(), Rejection> {
    let problem = if RESERVED.contains(&name) {
        "is reserved"
    } else if name.len() > MAX_NAME_BYTES
        || !name.starts_with(char::is_alphanumeric)
        || !name.chars().all(is_name_char)
    {
        "is invalid"
    } else {
        return Ok(());
    };
    let quoted = format!("{name:?}");
    Err(Rejection::new(
        Code::InvalidName,
        format!("{kind} name {quoted:.80} {problem}"),
    )
    .hint(format!(
        "use up to {MAX_NAME_BYTES} lowercase letters, digits and . _ -"
    )))
}

/// Refuses one more than `count`.
pub(super) fn check_limit(count: usize, limit: usize, what: &str) -> Result<(), Rejection> {
    match count < limit {
        true => Ok(()),
        false => Err(Rejection::new(
            Code::LimitReached,
            format!("a cluster has at most {limit} {what}"),
        )),
    }
}
