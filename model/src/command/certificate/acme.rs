//! Changes ACME certificates. Operators request them. The planner begins ACME orders, and marks
//! them ready for validation once all ingresses have the challenge responses. The leader talks to
//! the ACME server and reports the results.

mod account;
mod change;

use std::{collections::BTreeSet, sync::Arc};

pub use self::change::{Change, FailedOrder, NewManaged, PlacedOrder};
use crate::traffic::certificate::acme::Method;
use crate::{
    State, Time,
    builtin::SELF_SIGNED,
    cluster::event,
    command::{Code, Detail, Rejection, certificate, system_actor},
    manifest::check,
    time::Millis,
    traffic::certificate::acme::renewal_info::RenewalWindow,
    traffic::certificate::acme::{
        AcceptedOrder, AcmeState, ChallengeResponse, MAX_CONCURRENT_ORDERS, MAX_NAMES,
        MAX_RETRY_AFTER, MAX_ROOTS_BYTES, Order, WINDOW,
    },
    traffic::certificate::{Certificate, IssuedCertificate},
};

/// Error messages of an ACME server are truncated to this size.
const MAX_PROBLEM_BYTES: usize = 500;

/// The maximum size of a URL, or of a token with its key authorization. Real ones are much smaller.
const MAX_FIELD_BYTES: usize = 1_000;

pub(super) fn change(
    state: &mut State,
    change: Change,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match change {
        Change::Manage(new) => manage(state, new, actor),
        Change::Register {
            directory,
            sealed,
            expected_revision,
        } => account::register(state, &directory, sealed, expected_revision),
        Change::Begin { name } => begin(state, &name),
        Change::Place {
            name,
            order,
            placed,
        } => place(state, &name, order, placed),
        Change::MarkReady { name, order } => mark_ready(state, &name, order),
        Change::Issue {
            name,
            order,
            issued,
        } => issue(state, &name, order, issued),
        Change::Fail(failed) => fail(state, failed),
        Change::SetRenewalWindow {
            name,
            route_version,
            window,
            explanation,
        } => set_renewal_window(state, &name, route_version, window, &explanation),
    }
}

/// Creates a certificate that is obtained by ACME, or changes an existing one to the settings in
/// `new`.
fn manage(state: &mut State, new: NewManaged, actor: &Arc<str>) -> Result<Detail, Rejection> {
    certificate::check_name("certificate", &new.name)?;
    if *new.name == *SELF_SIGNED {
        return Err(certificate::self_signed_is_read_only("be replaced"));
    }
    validate(&new)?;
    certificate::check_can_add(state, &new.name, new.replace, "--acme --replace")?;
    let before = state.certificates.get(&new.name).cloned();
    let has_other_issuer = |before: &Certificate| match before.managed.as_deref() {
        Some(managed) => managed.needs_reissue || managed.directory != new.directory,
        None => true,
    };
    let managed = AcmeState {
        needs_reissue: before
            .as_ref()
            .is_some_and(|before| before.issued.is_some() && has_other_issuer(before)),
        directory: new.directory.clone(),
        domains: new.domains.clone(),
        method: new.method,
        dns: new.dns.clone(),
        renewal_window: before
            .as_ref()
            .and_then(|before| before.managed.as_ref()?.renewal_window),
        ..AcmeState::default()
    };
    account::upsert(state, &new)?;
    replace_keys(state, &new)?;
    let had_challenges = before.as_ref().is_some_and(has_challenges);
    let mut certificate = before.unwrap_or_else(|| {
        let route_version = certificate::bump_route_version(state);
        Certificate::new(new.name.clone(), state.now, route_version)
    });
    certificate.managed = Some(Arc::new(managed));
    state.certificates.insert(new.name.clone(), certificate);
    if had_challenges {
        certificate::bump_route_version(state);
    }
    let message = format!("certificate {} comes from {}", new.name, new.directory);
    let event = event::certificate::requested(&new.directory, message);
    state.record(actor, None, &*new.name, event);
    Ok(Detail::Done)
}

/// Whether ingresses serve challenge responses for this certificate.
fn has_challenges(certificate: &Certificate) -> bool {
    let managed = certificate.managed.as_deref();
    let order = managed.and_then(|managed| managed.order.as_ref());
    order.is_some_and(|order| order.placed.is_some())
}

fn validate(new: &NewManaged) -> Result<(), Rejection> {
    let invalid = |what: String| Err(Rejection::new(Code::InvalidValue, what));
    let directory = &*new.directory;
    if !directory.starts_with("https://") || directory.len() > MAX_FIELD_BYTES {
        return invalid(format!(
            "the directory {directory:?} is not a URL of the form https://HOST/PATH"
        ));
    }
    if let Some(email) = new.email.as_deref().filter(|email| !email.is_empty()) {
        let malformed = |c: char| c.is_whitespace() || c.is_control() || c == ',';
        if !email.contains('@') || email.contains(malformed) || email.len() > 254 {
            return invalid(format!("{email:?} is not an email address"));
        }
    }
    if new.domains.len() > MAX_NAMES {
        return invalid(format!("a certificate is for at most {MAX_NAMES} hosts"));
    }
    for domain in &new.domains {
        check_domain(domain, new.method)?;
    }
    let size: usize = new.roots.iter().flatten().map(|root| root.len()).sum();
    if size > MAX_ROOTS_BYTES {
        return invalid(format!(
            "the root certificates of the directory have {size} bytes; the limit is \
             {MAX_ROOTS_BYTES}"
        ));
    }
    Ok(())
}

fn check_domain(domain: &str, method: Method) -> Result<(), Rejection> {
    if domain.starts_with("*.") && method != Method::Dns {
        return Err(Rejection::new(
            Code::InvalidValue,
            format!("{domain} is a wildcard, which needs a DNS challenge"),
        )
        .hint("add --challenge dns-01, or list each host"));
    }
    check::domain(domain).map_err(|requirement| {
        Rejection::new(Code::InvalidValue, format!("{domain:?} {requirement}"))
    })
}

fn begin(state: &mut State, name: &Arc<str>) -> Result<Detail, Rejection> {
    let due_at = state
        .certificates
        .get(name)
        .and_then(|certificate| state.order_due(certificate));
    if due_at.is_none_or(|due_at| due_at > state.now)
        || state.orders().count() >= MAX_CONCURRENT_ORDERS
    {
        return Err(stale(name));
    }
    let (now, id) = (state.now, state.index);
    let directory = managed(state, name)?.directory.clone();
    let certificate = state.certificates.get(name);
    let names = certificate.map(|certificate| state.names_to_order(certificate));
    if let Some(account) = state.acme_accounts.get_mut(&directory) {
        if now >= account.window_start.plus(WINDOW) {
            account.window_start = now;
            account.orders_in_window = 0;
        }
        account.orders_in_window += 1;
    }
    managed(state, name)?.order = Some(Order {
        id,
        began: now,
        names: names.unwrap_or_default(),
        placed: None,
    });
    Ok(Detail::Done)
}

fn stale(name: &str) -> Rejection {
    Rejection::stale(format_args!("the order of certificate {name}"))
}

pub(super) fn managed<'a>(
    state: &'a mut State,
    name: &str,
) -> Result<&'a mut AcmeState, Rejection> {
    let certificate = state.certificates.get_mut(name);
    let managed = certificate.and_then(|certificate| certificate.managed.as_mut());
    managed.map(Arc::make_mut).ok_or_else(|| stale(name))
}

fn order<'a>(state: &'a mut State, name: &str, id: u64) -> Result<&'a mut Order, Rejection> {
    let order = managed(state, name)?.order.as_mut();
    order
        .filter(|order| order.id == id)
        .ok_or_else(|| stale(name))
}

/// Records that the ACME server has accepted the order, and publishes its challenge responses.
fn place(state: &mut State, name: &str, id: u64, new: PlacedOrder) -> Result<Detail, Rejection> {
    let PlacedOrder {
        url,
        sealed_key,
        challenges,
    } = new;
    let route_version = state.route_version + 1;
    let order = order(state, name, id)?;
    if order.placed.is_some() {
        return Err(stale(name));
    }
    let is_too_long = |challenge: &ChallengeResponse| {
        challenge.token.len() + challenge.key_authorization.len() > MAX_FIELD_BYTES
    };
    // The message names only one cause; exceeded size limits get it too.
    let malformed = challenges
        .iter()
        .any(|challenge| !order.names.contains(&challenge.host) || is_too_long(challenge));
    if malformed || challenges.len() > MAX_NAMES || url.len() > MAX_FIELD_BYTES {
        return Err(Rejection::new(
            Code::InvalidValue,
            "the ACME server sent a challenge for a host that was not ordered",
        ));
    }
    order.placed = Some(AcceptedOrder {
        url,
        sealed_key,
        challenges,
        route_version,
        ready: false,
    });
    certificate::bump_route_version(state);
    Ok(Detail::Done)
}

fn mark_ready(state: &mut State, name: &str, id: u64) -> Result<Detail, Rejection> {
    let placed = order(state, name, id)?.placed.as_mut();
    let placed = placed
        .filter(|placed| !placed.ready)
        .ok_or_else(|| stale(name))?;
    placed.ready = true;
    Ok(Detail::Done)
}

fn issue(
    state: &mut State,
    name: &Arc<str>,
    id: u64,
    issued: IssuedCertificate,
) -> Result<Detail, Rejection> {
    certificate::check_content(state, &issued, false)?;
    let order = order(state, name, id)?;
    if order.placed.as_ref().is_none_or(|placed| !placed.ready) {
        return Err(stale(name));
    }
    if let Some(missing) = order.names.iter().find(|host| !issued.covers(host)) {
        return Err(Rejection::new(
            Code::InvalidValue,
            format!("the ACME server issued a certificate that does not cover {missing}"),
        ));
    }
    let now = state.now;
    let mut updated = managed(state, name)?.clone();
    updated.order = None;
    updated.needs_reissue = false;
    updated.renewal_window = None;
    let certificate = state.certificates.get(name).ok_or_else(|| stale(name))?;
    let required_hosts = state.wanted_names(certificate, state.environments_with_certificate(name));
    let failed_required_hosts = &updated.failed_hosts & &required_hosts;
    let omitted_host = failed_required_hosts
        .iter()
        .find(|host| !issued.covers(host));
    match omitted_host {
        // The certificate omits a host that failed validation. Order all hosts again later, with
        // the same backoff as after a failure.
        Some(_) => updated.not_before = AcmeState::retry_at(name, updated.failures, now),
        None => {
            updated.failures = 0;
            updated.failed_hosts = BTreeSet::new();
            updated.problem = String::new();
            updated.not_before = Time::default();
        }
    }
    let omitted_host = omitted_host.map_or(String::new(), |host| format!(" without {host}"));
    let is_first_issue = certificate::is_not_issued_yet(state, name);
    let verb = if is_first_issue { "issued" } else { "renewed" };
    let days = crate::traffic::certificate::days_until(issued.earliest_expiry(), now);
    let expiry = certificate::describe_expiry(days);
    let message = format!("certificate {name} {verb}{omitted_host}: {expiry}");
    certificate::put(state, name, issued);
    if let Some(certificate) = state.certificates.get_mut(name) {
        certificate.managed = Some(Arc::new(updated));
    }
    if is_first_issue {
        certificate::reroute_environments_using(state, name);
    }
    let event = event::certificate::issued(message);
    state.record(&system_actor(), None, &**name, event);
    Ok(Detail::Done)
}

fn fail(state: &mut State, failed: FailedOrder) -> Result<Detail, Rejection> {
    let FailedOrder {
        name,
        order: id,
        problem,
        not_before,
        unknown_account,
        failed_hosts,
    } = failed;
    let now = state.now;
    let Order { names, placed, .. } = order(state, &name, id)?.clone();
    let managed = managed(state, &name)?;
    managed.order = None;
    // Replace the failures of the ordered hosts, and keep those of other hosts.
    if !failed_hosts.is_empty() {
        managed.failed_hosts = &(&managed.failed_hosts - &names) | &(&failed_hosts & &names);
    }
    managed.failures = managed.failures.saturating_add(1);
    managed.problem = sanitize(&problem);
    let requested = not_before.map_or(now, |at| at.min(now.plus(MAX_RETRY_AFTER)));
    managed.not_before = AcmeState::retry_at(&name, managed.failures, now).max(requested);
    let delay = format_delay(managed.not_before.since(now));
    let event = event::certificate::order_failed(
        &managed.problem,
        format!(
            "certificate {name} was not issued: {}; the next attempt is in {delay}",
            managed.problem
        ),
    );
    let directory = managed.directory.clone();
    if placed.is_some() {
        certificate::bump_route_version(state);
    }
    if unknown_account {
        account::reset(state, &directory);
    }
    state.record(&system_actor(), None, &*name, event);
    Ok(Detail::Done)
}

/// Records when the ACME server suggests renewing. `route_version` identifies the certificate that
/// was queried, which may have been replaced since.
fn set_renewal_window(
    state: &mut State,
    name: &str,
    route_version: u64,
    window: RenewalWindow,
    explanation: &str,
) -> Result<Detail, Rejection> {
    if window.end <= window.start {
        return Err(Rejection::new(
            Code::InvalidValue,
            "the renewal window is empty",
        ));
    }
    let certificate = state.certificates.get(name);
    if certificate.is_none_or(|certificate| certificate.route_version != route_version) {
        return Err(Rejection::stale(format_args!("certificate {name}")));
    }
    managed(state, name)?.renewal_window = Some(window);
    if !explanation.is_empty() {
        let url = sanitize(explanation);
        let message =
            format!("the ACME server changed the renewal time of certificate {name}: {url}");
        let event = event::certificate::renewal_moved(url, message);
        state.record(&system_actor(), None, name, event);
    }
    Ok(Detail::Done)
}

/// Formats a retry delay in minutes or hours.
fn format_delay(delay: Millis) -> String {
    match delay.0 / 60_000 {
        minutes @ 0..120 => format!("{minutes} min"),
        minutes => format!("{} h", minutes / 60),
    }
}

fn sanitize(problem: &str) -> String {
    let end = problem.floor_char_boundary(MAX_PROBLEM_BYTES);
    let truncated = &problem[..end];
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    truncated.chars().map(printable).collect()
}

/// Resets accounts and orders after the cluster is restored from a backup. Their keys are encrypted
/// with the secret key of the old cluster, which may be lost.
pub(super) fn reset_after_restore(state: &mut State) {
    let directories: Vec<_> = state.acme_accounts.keys().cloned().collect();
    for directory in directories {
        account::reset(state, &directory);
    }
}

/// Passes the new keys of a DNS zone on to the certificates that have a copy of the old ones.
fn replace_keys(state: &mut State, new: &NewManaged) -> Result<(), Rejection> {
    let old = state
        .certificates
        .get(&new.name)
        .and_then(|it| it.managed.as_ref()?.dns.clone());
    if old.is_none() || new.dns.is_none() {
        return Ok(());
    }
    let copies = state
        .acme_certificates()
        .filter(|(_, it)| it.automatic && it.dns == old);
    for name in Vec::from_iter(copies.map(|(it, _)| it.name.clone())) {
        self::managed(state, &name)?.dns.clone_from(&new.dns);
    }
    Ok(())
}
