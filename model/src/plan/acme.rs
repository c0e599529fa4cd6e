//! Begins ACME orders, decides when the CA may validate them, and enforces their timeout.
//!
//! Orders are in the replicated state, so a new leader continues them and orders nothing twice. The
//! certificates whose order has been due longest are ordered first.

use std::collections::{BTreeMap, BTreeSet};

use super::{Draft, ingress::Ingresses};
use crate::{
    State, Time,
    app::environment::Environment,
    builtin::SELF_SIGNED,
    command::{AcmeChange, AcmeFailed, CertificateChange, Command},
    route::certificates,
    traffic::certificate::Certificate,
    traffic::certificate::acme::{AcmeState, MAX_CONCURRENT_ORDERS, ORDER_TIMEOUT, Order},
};

/// Adds to `draft` the commands that the leader must commit now, and the times at which it must
/// call this function again (`wake`).
pub(super) fn plan(state: &State, ingresses: &Ingresses<'_>, draft: &mut Draft) {
    if state.is_paused() || state.acme_certificates().next().is_none() {
        return;
    }
    if certificates::next_order(state).is_some() || !certificates::unused(state, true).is_empty() {
        let update = Box::new(CertificateChange::UpdateAutomatic);
        draft.commands.push(Command::Certificate(update));
    }
    let environments_by_certificate = environments_by_certificate(state);
    let mut due: Vec<(Time, &Certificate)> = Vec::new();
    let mut in_progress = 0;
    for (certificate, managed) in state.acme_certificates() {
        match &managed.order {
            Some(order) => {
                in_progress += 1;
                advance(certificate, managed, order, ingresses, draft);
            }
            None => {
                let environments = environments_by_certificate
                    .get(&*certificate.name)
                    .into_iter()
                    .flatten();
                let at = state.order_due_for(certificate, environments.copied());
                due.extend(at.map(|at| (at, certificate)));
            }
        }
    }
    due.sort_by_key(|(at, certificate)| (*at, certificate.name.clone()));
    let (now, capacity) = (draft.now, MAX_CONCURRENT_ORDERS.saturating_sub(in_progress));
    let ready = due.iter().take_while(|(at, _)| *at <= now).take(capacity);
    draft.commands.extend(ready.map(|(_, certificate)| {
        command(AcmeChange::Begin {
            name: certificate.name.clone(),
        })
    }));
    // Orders over the concurrency limit need no timer: this function runs again when another order
    // ends.
    if let Some((at, _)) = due.iter().find(|(at, _)| *at > now) {
        draft.wake(*at);
    }
}

fn environments_by_certificate(state: &State) -> BTreeMap<&str, Vec<&Environment>> {
    let mut environments_by_certificate = BTreeMap::<_, Vec<_>>::new();
    for environment in state.environments.values() {
        let certificate = environment.settings.certificate.as_str();
        if certificate != SELF_SIGNED {
            environments_by_certificate
                .entry(certificate)
                .or_default()
                .push(environment);
        }
    }
    environments_by_certificate
}

/// Fails an order at its deadline. Before that, allows its validation once every live ingress has
/// the challenge responses.
fn advance(
    certificate: &Certificate,
    managed: &AcmeState,
    order: &Order,
    ingresses: &Ingresses<'_>,
    draft: &mut Draft,
) {
    let name = certificate.name.clone();
    let deadline = order.began.plus(ORDER_TIMEOUT);
    if draft.has_come(deadline) {
        let problem = format!("the order at {} timed out after an hour", managed.directory);
        draft.commands.push(command(AcmeChange::Fail(AcmeFailed {
            name,
            order: order.id,
            problem,
            not_before: None,
            unknown_account: false,
            failed_hosts: BTreeSet::new(),
        })));
        return;
    }
    let Some(placed) = order.placed.as_ref().filter(|placed| !placed.ready) else {
        return;
    };
    if ingresses.unconfirmed(placed.route_version).is_empty() {
        let order = order.id;
        draft
            .commands
            .push(command(AcmeChange::MarkReady { name, order }));
    } else if let Some(at) = ingresses.next_change() {
        draft.wake(at);
    }
}

fn command(change: AcmeChange) -> Command {
    Command::Certificate(Box::new(CertificateChange::Acme(change)))
}
