//! Changes whitelists, their assignment to environments, and request limits.

use std::sync::Arc;

use fleet_wire::{Wire, with};

use super::{Code, Detail, Rejection, settings};
use crate::{
    State,
    cluster::event::{self, Description},
    ids::EnvironmentKey,
    network::Network,
    rules::reference,
    traffic::access::{Limit, MAX_LIMIT, MAX_RULES, MAX_WHITELISTS, Rate, Whitelist},
};

/// A change of a whitelist or of an environment's access settings.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Change {
    /// Creates an empty whitelist, which denies all clients.
    #[wire(1)]
    Create { name: Arc<str> },
    #[wire(2)]
    Destroy { name: Arc<str> },
    #[wire(3)]
    Allow {
        #[wire(1)]
        name: Arc<str>,
        #[wire(2)]
        network: Network,
    },
    #[wire(4)]
    Revoke {
        #[wire(1)]
        name: Arc<str>,
        #[wire(2)]
        network: Network,
    },
    /// Assigns a whitelist to an environment.
    #[wire(5)]
    Choose {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        name: Arc<str>,
    },
    /// Sets the request limits of an environment.
    #[wire(6)]
    Limit {
        #[wire(1)]
        environment: EnvironmentKey,
        /// For all clients together.
        #[wire(2, with = with::or_default)]
        all: LimitChange,
        /// For each client address.
        #[wire(3, with = with::or_default)]
        per_address: LimitChange,
        /// The maximum size of a request body in bytes; 0 removes the limit.
        #[wire(4)]
        max_body_bytes: Option<u64>,
    },
}

/// A change of a limit. Values that are `None` stay as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct LimitChange {
    /// 0 removes the limit.
    #[wire(1)]
    pub in_flight: Option<u32>,
    /// A rate of 0 removes the limit.
    #[wire(2)]
    pub rate: Option<Rate>,
}

pub(super) fn change(
    state: &mut State,
    change: Change,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match change {
        Change::Create { name } => create(state, &name, actor),
        Change::Destroy { name } => destroy(state, &name, actor),
        Change::Allow { name, network } => allow(state, &name, network, actor),
        Change::Revoke { name, network } => revoke(state, &name, network, actor),
        Change::Choose { environment, name } => choose(state, &environment, &name, actor),
        Change::Limit {
            environment,
            all,
            per_address,
            max_body_bytes,
        } => limit(
            state,
            &environment,
            (all, per_address, max_body_bytes),
            actor,
        ),
    }
}

fn create(state: &mut State, name: &Arc<str>, actor: &Arc<str>) -> Result<Detail, Rejection> {
    super::certificate::check_name("whitelist", name)?;
    if state.whitelists.contains_key(name) {
        return Err(Rejection::new(
            Code::AlreadyExists,
            format!("whitelist {name} already exists"),
        ));
    }
    if state.whitelists.len() >= MAX_WHITELISTS {
        return Err(Rejection::new(
            Code::LimitReached,
            format!("the limit of {MAX_WHITELISTS} whitelists is reached"),
        )
        .hint("destroy some: fleet whitelist list, fleet whitelist destroy NAME"));
    }
    let whitelist = Whitelist {
        name: name.to_string(),
        rules: std::collections::BTreeSet::new(),
        read_only: false,
        created: state.now,
    };
    state.whitelists.insert(name.clone(), whitelist);
    let message = format!("whitelist {name} created");
    state.record(actor, None, &**name, event::whitelist::created(message));
    Ok(Detail::Done)
}

fn destroy(state: &mut State, name: &str, actor: &Arc<str>) -> Result<Detail, Rejection> {
    writable_whitelist(state, name)?;
    let environments: Vec<String> = state
        .environments_with_whitelist(name)
        .map(ToString::to_string)
        .collect();
    if let Some(first) = state.environments_with_whitelist(name).next() {
        let hint = format!(
            "assign another whitelist: fleet env whitelist {} WHITELIST -a {}",
            first.name, first.app
        );
        let message = format!("whitelist {name} is used by {}", environments.join(", "));
        return Err(Rejection::new(Code::InUse, message).hint(hint));
    }
    state.whitelists.remove(name);
    let message = format!("whitelist {name} destroyed");
    state.record(actor, None, name, event::whitelist::destroyed(message));
    Ok(Detail::Done)
}

fn allow(
    state: &mut State,
    name: &str,
    network: Network,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let whitelist = writable_whitelist(state, name)?;
    if whitelist.rules.contains(&network) {
        return Err(Rejection::new(
            Code::AlreadyExists,
            format!("whitelist {name} already allows {network}"),
        ));
    }
    if whitelist.rules.len() >= MAX_RULES {
        return Err(Rejection::new(
            Code::LimitReached,
            format!("whitelist {name} has {MAX_RULES} rules"),
        )
        .hint(format!(
            "revoke some, or merge them into larger networks: fleet whitelist \
             describe {name}"
        )));
    }
    whitelist.rules.insert(network);
    let message = format!("whitelist {name} allows {network}");
    let event = event::whitelist::allowed(network, message);
    publish_change(state, name, event, actor);
    Ok(Detail::Done)
}

fn revoke(
    state: &mut State,
    name: &str,
    network: Network,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let whitelist = writable_whitelist(state, name)?;
    if !whitelist.rules.remove(&network) {
        let rejection = Rejection::new(
            Code::UnknownRule,
            format!("whitelist {name} has no rule {network}"),
        );
        return Err(
            match whitelist.rules.iter().find(|rule| rule.covers(&network)) {
                Some(rule) => rejection.hint(format!("the wider rule {rule} allows that network")),
                None => rejection.hint(format!("see its rules: fleet whitelist describe {name}")),
            },
        );
    }
    let covering_rule = whitelist.rules.iter().find(|rule| rule.covers(&network));
    let message = match covering_rule {
        Some(rule) => format!("whitelist {name} has no rule {network} any more; {rule} allows it"),
        None => format!("whitelist {name} does not allow {network} any more"),
    };
    let event = event::whitelist::revoked(network, message);
    publish_change(state, name, event, actor);
    Ok(Detail::Done)
}

/// Returns a whitelist unless it is unknown or read-only.
fn writable_whitelist<'a>(
    state: &'a mut State,
    name: &str,
) -> Result<&'a mut Whitelist, Rejection> {
    check_exists(state, name)?;
    match state.whitelists.get_mut(name) {
        Some(whitelist) if !whitelist.read_only => Ok(whitelist),
        _ => Err(
            Rejection::new(Code::InvalidName, format!("whitelist {name} is read-only"))
                .hint("create another one: fleet whitelist create NAME"),
        ),
    }
}

fn check_exists(state: &State, name: &str) -> Result<(), Rejection> {
    if state.whitelists.contains_key(name) {
        return Ok(());
    }
    let names = state.whitelists.keys().map(|name| &**name);
    Err(Rejection::unknown(
        Code::UnknownWhitelist,
        "whitelist",
        name,
        names,
    ))
}

/// Updates the routes of the environments that use a whitelist, and records the event.
fn publish_change(state: &mut State, name: &str, event: Description, actor: &Arc<str>) {
    let environments: Vec<EnvironmentKey> =
        state.environments_with_whitelist(name).cloned().collect();
    for key in &environments {
        state.reroute(key);
    }
    state.record(actor, None, name, event);
}

pub(super) fn choose(
    state: &mut State,
    key: &EnvironmentKey,
    name: &str,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    reference::environment(state, key)?;
    check_exists(state, name)?;
    let chosen = ("whitelist", name);
    settings::choose(state, key, chosen, actor, |settings, name| {
        settings.whitelist = name;
    })
}

fn limit(
    state: &mut State,
    key: &EnvironmentKey,
    (all, address, body): (LimitChange, LimitChange, Option<u64>),
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let mut limits = reference::environment(state, key)?.settings.request_limits;
    limits.all = apply_limit_change(limits.all, all)?;
    limits.per_address = apply_limit_change(limits.per_address, address)?;
    if let Some(bytes) = body {
        limits.max_body_bytes = Some(bytes).filter(|bytes| *bytes > 0);
    }
    settings::change(state, key, |settings| settings.request_limits = limits)?;
    state.reroute(key);
    let parts = [("", limits.all), (" of each address", limits.per_address)]
        .map(|(scope, limit)| format!("requests{scope} {}", describe_limit(limit)));
    let mut parts = parts.join(", ");
    if let Some(bytes) = limits.max_body_bytes {
        parts += &format!(", bodies up to {bytes} bytes");
    }
    let event = event::environment::setting_changed("request limits", parts);
    settings::record(state, key, event, actor);
    Ok(Detail::Done)
}

fn apply_limit_change(before: Limit, change: LimitChange) -> Result<Limit, Rejection> {
    let LimitChange { in_flight, rate } = change;
    let numbers = [
        in_flight,
        rate.map(|rate| rate.per_second),
        rate.map(|rate| rate.burst),
    ];
    if let Some(number) = numbers.into_iter().flatten().find(|n| *n > MAX_LIMIT) {
        return Err(Rejection::new(
            Code::InvalidValue,
            format!("a limit of {number} is larger than {MAX_LIMIT}"),
        ));
    }
    if rate.is_some_and(|rate| rate.per_second > 0 && rate.burst == 0) {
        return Err(Rejection::new(
            Code::InvalidValue,
            "the burst of a rate limit must be at least 1",
        ));
    }
    Ok(Limit {
        in_flight: match in_flight {
            None => before.in_flight,
            Some(max) => Some(max).filter(|max| *max > 0),
        },
        rate: match rate {
            None => before.rate,
            Some(rate) => Some(rate).filter(|rate| rate.per_second > 0),
        },
    })
}

fn describe_limit(limit: Limit) -> String {
    match (limit.in_flight, limit.rate) {
        (None, None) => "without limit".to_owned(),
        (Some(max), None) => format!("at most {max} in flight"),
        (None, Some(rate)) => describe_rate(rate),
        (Some(max), Some(rate)) => format!("at most {max} in flight and {}", describe_rate(rate)),
    }
}

/// "At once" in the text is the burst size of the token bucket, not a limit of requests in flight.
fn describe_rate(rate: Rate) -> String {
    format!("{} a second, {} at once", rate.per_second, rate.burst)
}
