//! Adds, replaces and removes certificates, and assigns them to environments.
//!
//! A certificate stores the route version of its last change, so a command with another
//! `expected_route_version` is stale.

pub(super) mod acme;
pub(super) mod automatic;

use std::sync::Arc;

use fleet_wire::Wire;

use super::{AcmeChange, Code, Detail, Rejection, settings, system_actor};
use crate::{
    State, Time,
    builtin::SELF_SIGNED,
    cluster::event,
    ids::EnvironmentKey,
    route,
    rules::reference,
    state::replay::Old,
    traffic::certificate::{
        Certificate, IssuedCertificate, MAX_CERTIFICATES, MAX_CHAIN_BYTES, TICKET_KEYS, TicketKey,
        days_until,
    },
};

/// A change of a certificate or of an environment's TLS settings.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Change {
    #[wire(1)]
    Add(NewCertificate),
    #[wire(2)]
    Remove { name: Arc<str> },
    /// Assigns a certificate to an environment.
    #[wire(6)]
    Choose {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        name: Arc<str>,
    },
    /// Sets whether HTTP is redirected to HTTPS. Hosts that get the self-signed certificate are
    /// never redirected.
    #[wire(7)]
    Redirect {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        on: bool,
    },
    /// From the leader: a new self-signed certificate for `domain`.
    #[wire(3)]
    SelfSigned {
        #[wire(1)]
        domain: String,
        #[wire(2)]
        issued: IssuedCertificate,
        /// The route version of the previous self-signed certificate, or 0.
        #[wire(3)]
        expected_route_version: u64,
    },
    /// From the leader: the next TLS session ticket key, encrypted ("sealed") with the cluster key.
    #[wire(4)]
    Ticket {
        #[wire(1)]
        sealed: Arc<[u8]>,
        /// The id of the newest existing ticket key, or 0 if there is none.
        #[wire(2)]
        expected_newest_key_id: u64,
    },
    /// From the planner: a certificate expires within `days` days.
    #[wire(5)]
    Warn {
        #[wire(1)]
        name: Arc<str>,
        #[wire(2)]
        days: u32,
        /// The route version of the certificate that the plan assumed.
        #[wire(3)]
        expected_route_version: u64,
    },
    /// From the planner: a generated host needs a certificate, or an automatic one is unused.
    #[wire(8)]
    UpdateAutomatic,
    #[wire(420)]
    Acme(AcmeChange),
}

/// An uploaded certificate.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NewCertificate {
    #[wire(1)]
    pub name: Arc<str>,
    #[wire(2)]
    pub issued: IssuedCertificate,
    /// Replaces a certificate with the same name.
    #[wire(3)]
    pub replace: bool,
    /// Accepts a certificate that is expired or not yet valid.
    #[wire(4)]
    pub force: bool,
}

pub(super) fn change(
    state: &mut State,
    change: Change,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match change {
        Change::Add(new) => add(state, new, actor),
        Change::Remove { name } => remove(state, &name, actor),
        Change::Choose { environment, name } => choose(state, &environment, &name, actor),
        Change::Redirect { environment, on } => redirect(state, &environment, on, actor),
        Change::SelfSigned {
            domain,
            issued,
            expected_route_version,
        } => self_signed(state, &domain, issued, expected_route_version),
        Change::Ticket {
            sealed,
            expected_newest_key_id,
        } => ticket(state, sealed, expected_newest_key_id),
        Change::Warn {
            name,
            days,
            expected_route_version,
        } => warn(state, &name, days, expected_route_version),
        Change::UpdateAutomatic => automatic::update(state, actor),
        Change::Acme(change) => acme::change(state, change, actor),
    }
}

fn add(state: &mut State, new: NewCertificate, actor: &Arc<str>) -> Result<Detail, Rejection> {
    let name = new.name;
    check_name("certificate", &name)?;
    if *name == *SELF_SIGNED {
        return Err(self_signed_is_read_only("be replaced"));
    }
    check_content(state, &new.issued, new.force)?;
    check_can_add(state, &name, new.replace, "--replace")?;
    let verb = match state.certificates.contains_key(&name) {
        true => "replaced",
        false => "added",
    };
    let days = days_until(new.issued.earliest_expiry(), state.now);
    let message = format!("certificate {name} {verb}: {}", describe_expiry(days));
    let is_first_issue = is_not_issued_yet(state, &name);
    put(state, &name, new.issued);
    if is_first_issue {
        reroute_environments_using(state, &name);
    }
    let event = event::certificate::added(days, message);
    state.record(actor, None, &*name, event);
    Ok(Detail::Done)
}

/// Checks the limit on certificates, and that an existing one is overwritten only with `replace`.
/// `flags` are the options of `fleet cert add` that the hint suggests.
pub(super) fn check_can_add(
    state: &State,
    name: &str,
    replace: bool,
    flags: &str,
) -> Result<(), Rejection> {
    let exists = state.certificates.contains_key(name);
    if exists && !replace {
        return Err(Rejection::new(
            Code::AlreadyExists,
            format!("certificate {name} already exists"),
        )
        .hint(format!("to replace it: fleet cert add {name} {flags}")));
    }
    if !exists && state.certificates.len() >= MAX_CERTIFICATES {
        return Err(Rejection::new(
            Code::LimitReached,
            format!("the limit of {MAX_CERTIFICATES} certificates is reached"),
        )
        .hint("remove some: fleet cert list, fleet cert remove NAME"));
    }
    Ok(())
}

/// Whether a certificate exists but has not been issued yet.
pub(super) fn is_not_issued_yet(state: &State, name: &str) -> bool {
    let existing = state.certificates.get(name);
    existing.is_some_and(|certificate| certificate.issued.is_none())
}

/// Updates the routes of the environments that are assigned the certificate `name`. Until it was
/// issued, they served the self-signed certificate.
pub(super) fn reroute_environments_using(state: &mut State, name: &str) {
    let environments: Vec<_> = state
        .environments_with_certificate(name)
        .map(|e| e.key.clone())
        .collect();
    for key in environments {
        state.reroute(&key);
    }
}

/// Checks the name of a certificate or whitelist. It need not be a DNS label.
pub(super) fn check_name(kind: &str, name: &str) -> Result<(), Rejection> {
    let is_allowed =
        |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '.' | '_');
    let problem = match name.chars().next() {
        None => "is empty",
        Some(c) if !c.is_ascii_lowercase() && !c.is_ascii_digit() => {
            "must begin with a lowercase letter or a digit"
        }
        Some(_) if !name.chars().all(is_allowed) => {
            "may hold only lowercase letters, digits, dashes, dots and underscores"
        }
        Some(_) if name.len() > 63 => "is too long",
        Some(_) => return Ok(()),
    };
    Err(Rejection::new(
        Code::InvalidName,
        format!("{kind} name {name:?} {problem}"),
    ))
}

/// Checks the size and the host names and, without `force`, the validity period. In the messages,
/// the "certificate block" is the leaf, and the "chain block" holds the intermediate certificates.
pub(super) fn check_content(
    state: &State,
    issued: &IssuedCertificate,
    force: bool,
) -> Result<(), Rejection> {
    let invalid = |what: String| Rejection::new(Code::InvalidValue, what);
    if issued.size() > MAX_CHAIN_BYTES {
        let (size, max) = (issued.size(), MAX_CHAIN_BYTES);
        return Err(invalid(format!(
            "the certificate and its chain have {size} bytes; the limit is {max}"
        )));
    }
    if issued.chain.is_empty() || issued.names.is_empty() {
        return Err(invalid("the certificate block names no host".to_owned()));
    }
    if force {
        return Ok(());
    }
    let now = state.now;
    let problem = if issued.expires <= now {
        format!("the certificate block expired {}", ago(issued.expires, now))
    } else if issued.begins > now {
        match days_until(issued.begins, now) {
            1 => "the certificate block becomes valid within a day".to_owned(),
            days => format!("the certificate block becomes valid in {days} days"),
        }
    } else if let Some(ends) = issued.chain_expires.filter(|ends| *ends <= now) {
        let when = ago(ends, now);
        format!("the chain block holds a certificate that expired {when}")
    } else {
        return Ok(());
    };
    Err(invalid(problem).hint("to add it anyway: --force"))
}

fn ago(then: Time, now: Time) -> String {
    match -days_until(then, now) {
        0 => "today".to_owned(),
        1 => "a day ago".to_owned(),
        days => format!("{days} days ago"),
    }
}

pub(super) fn describe_expiry(days: i64) -> String {
    match days {
        i64::MIN..=0 => "it has expired".to_owned(),
        1 => "it expires in a day".to_owned(),
        days => format!("it expires in {days} days"),
    }
}

/// Stores the content of a certificate, clears its ACME state, and publishes it to the ingresses.
pub(super) fn put(state: &mut State, name: &Arc<str>, issued: IssuedCertificate) {
    reroute_domains(state, name, Some(&issued));
    let created = state.certificates.get(name).map(|before| before.created);
    let route_version = bump_route_version(state);
    let certificate = Certificate {
        created: created.unwrap_or(state.now),
        issued: Some(Arc::new(issued)),
        ..Certificate::new(name.clone(), state.now, route_version)
    };
    state.certificates.insert(name.clone(), certificate);
}

/// Increments the version of the route table for a TLS change, and returns it.
pub(super) fn bump_route_version(state: &mut State) -> u64 {
    state.route_version += 1;
    state.tls.route_version = state.route_version;
    state.route_version
}

fn remove(state: &mut State, name: &str, actor: &Arc<str>) -> Result<Detail, Rejection> {
    if name == SELF_SIGNED {
        return Err(self_signed_is_read_only("be removed"));
    }
    check_exists(state, name)?;
    let environments: Vec<String> = state
        .environments_with_certificate(name)
        .map(|e| e.key.to_string())
        .collect();
    if let Some(first) = state.environments_with_certificate(name).next() {
        let key = &first.key;
        let hint = format!(
            "assign another certificate: fleet env cert {} {SELF_SIGNED} -a {}",
            key.name, key.app
        );
        return Err(Rejection::new(
            Code::InUse,
            format!("certificate {name} serves {}", environments.join(", ")),
        )
        .hint(hint));
    }
    reroute_domains(state, name, None);
    let removed = state.certificates.remove(name);
    if let Some(managed) = removed.as_ref().and_then(|it| it.managed.as_deref()) {
        automatic::refuse_if_needed(state, managed)?;
    }
    let removed = removed.and_then(|it| it.issued);
    let is_bare = |host: &str| {
        removed.as_ref().is_some_and(|it| it.covers(host))
            && state.certificate_for_host(host).is_none()
    };
    if let Some((key, pattern, _)) = state.added_domains().find(|it| is_bare(&it.1.host)) {
        return Err(Rejection::new(
            Code::InUse,
            format!("certificate {name} serves the domain {pattern} of {key}"),
        )
        .hint("first add another certificate for it, or remove the domain"));
    }
    bump_route_version(state);
    let message = format!("certificate {name} removed");
    state.record(actor, None, name, event::certificate::removed(message));
    Ok(Detail::Done)
}

fn check_exists(state: &State, name: &str) -> Result<(), Rejection> {
    if state.certificates.contains_key(name) {
        return Ok(());
    }
    let names = state.certificates.keys().map(|name| &**name);
    Err(Rejection::unknown(
        Code::UnknownCertificate,
        "certificate",
        name,
        names,
    ))
}

pub(super) fn self_signed_is_read_only(what: &str) -> Rejection {
    Rejection::new(
        Code::InvalidName,
        format!("{SELF_SIGNED} is the cluster's own certificate and cannot {what}"),
    )
}

fn self_signed(
    state: &mut State,
    domain: &str,
    issued: IssuedCertificate,
    expected_version: u64,
) -> Result<Detail, Rejection> {
    let before = state.certificates.get(SELF_SIGNED);
    let route_version = before.map_or(0, |before| before.route_version);
    if route_version != expected_version || state.cluster.domain != domain {
        return Err(Rejection::stale("the cluster's own certificate"));
    }
    put(state, &SELF_SIGNED.into(), issued);
    Ok(Detail::Done)
}

fn ticket(
    state: &mut State,
    sealed: Arc<[u8]>,
    expected_newest_key_id: u64,
) -> Result<Detail, Rejection> {
    let newest = state.tls.tickets.keys.last().map_or(0, |key| key.id);
    if newest != expected_newest_key_id {
        return Err(Rejection::stale("the session ticket keys"));
    }
    let key = TicketKey {
        id: state.index,
        sealed,
        created: state.now,
    };
    let keys = &mut state.tls.tickets.keys;
    keys.push(key);
    let surplus = keys.len().saturating_sub(TICKET_KEYS);
    keys.drain(..surplus);
    bump_route_version(state);
    Ok(Detail::Done)
}

fn warn(
    state: &mut State,
    name: &str,
    days: u32,
    expected_version: u64,
) -> Result<Detail, Rejection> {
    let stale = || Rejection::stale(format_args!("certificate {name}"));
    let certificate = state.certificates.get_mut(name).ok_or_else(stale)?;
    let warned = certificate
        .last_warning_days
        .is_some_and(|warned| warned <= days);
    let Some(issued) = certificate.issued.clone() else {
        return Err(stale());
    };
    if certificate.route_version != expected_version || warned {
        return Err(stale());
    }
    certificate.last_warning_days = Some(days);
    let environments = route::certificates::environments_of(state, &state.certificates[name]);
    let environments = Vec::from_iter(environments.iter().map(ToString::to_string));
    let expiry = describe_expiry(days_until(issued.earliest_expiry(), state.now));
    let message = match environments.is_empty() {
        true => format!("certificate {name}: {expiry}; it serves no environment"),
        false => format!(
            "certificate {name}: {expiry}; it serves {}",
            environments.join(", ")
        ),
    };
    let event = event::certificate::expiring(message);
    state.record(&system_actor(), None, name, event);
    Ok(Detail::Done)
}

/// Resets the keys that the cluster generated, after a restore from a backup. They might be
/// encrypted with a lost cluster key. Uploaded certificates stay.
pub(super) fn reset_after_restore(state: &mut State) {
    acme::reset_after_restore(state);
    state.tls.tickets.keys.clear();
    let route_version = bump_route_version(state);
    if let Some(self_signed) = state.certificates.get_mut(SELF_SIGNED) {
        self_signed.issued = None;
        self_signed.route_version = route_version;
    }
}

pub(super) fn choose(
    state: &mut State,
    key: &EnvironmentKey,
    name: &str,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    reference::environment(state, key)?;
    check_exists(state, name)?;
    let chosen = ("certificate", name);
    settings::choose(state, key, chosen, actor, |settings, name| {
        settings.certificate = name;
    })
}

fn redirect(
    state: &mut State,
    key: &EnvironmentKey,
    on: bool,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    settings::change(state, key, |settings| settings.redirect = on)?;
    state.reroute(key);
    settings::record_toggle(state, key, "redirection to HTTPS", on, actor)
}

/// Updates the added domains and generated hosts that a certificate covers, before it gets the content `new`.
fn reroute_domains(state: &mut State, name: &str, new: Option<&IssuedCertificate>) {
    let old = state
        .certificates
        .get(name)
        .and_then(|it| it.issued.as_deref());
    let covers = |host: &String| old.iter().chain(&new).any(|it| it.covers(host));
    let covered = state.environments.values().filter(|it| {
        let mut generated = route::certificates::generated_hosts(state, it);
        if state.replays(Old::NO_GENERATED_CERTIFICATES) {
            generated.clear();
        }
        let mut hosts = it.domains.keys().map(|it| &it.host).chain(&generated);
        hosts.any(covers)
    });
    for key in Vec::from_iter(covered.map(|it| it.key.clone())) {
        state.reroute(&key);
    }
}
