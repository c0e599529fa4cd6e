//! Which certificates end soon, and whether that was said. The cluster's own is made anew in time and
//! worth no word.

use super::Draft;
use crate::{
    State,
    certificate::{Certificate, SELF_SIGNED},
    command::{CertificateChange, Command},
};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    let uploaded = state
        .certificates
        .values()
        .filter(|certificate| *certificate.name != *SELF_SIGNED);
    for certificate in uploaded {
        if let Some(days) = certificate.warning(draft.now)
            && !renews(state, certificate)
        {
            let warn = CertificateChange::Warn {
                name: certificate.name.clone(),
                days,
                assumed: certificate.route_version,
            };
            draft.commands.push(Command::Certificate(Box::new(warn)));
        }
        if let Some(at) = certificate.next_warning(draft.now) {
            draft.wake(at);
        }
    }
}

/// Whether it is worth no word: it renews itself, has not failed to, and there is something to order.
fn renews(state: &State, certificate: &Certificate) -> bool {
    let managed = certificate.managed.as_deref();
    managed.is_some_and(|managed| {
        let ordered = managed.order.is_some() || state.order_due(certificate).is_some();
        managed.failures == 0 && ordered
    })
}
