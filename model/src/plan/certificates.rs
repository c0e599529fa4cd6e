//! Warns about certificates that expire soon and will not be renewed automatically.

use super::Draft;
use crate::{
    State,
    builtin::SELF_SIGNED,
    command::{CertificateChange, Command},
    traffic::certificate::Certificate,
};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    // The cluster renews the self-signed certificate itself.
    let not_self_signed = state
        .certificates
        .values()
        .filter(|certificate| *certificate.name != *SELF_SIGNED);
    for certificate in not_self_signed {
        if let Some(days) = certificate.warning(draft.now)
            && !will_be_renewed(state, certificate)
        {
            let warn = CertificateChange::Warn {
                name: certificate.name.clone(),
                days,
                // Rejects the command if the certificate is replaced before the command is applied.
                expected_route_version: certificate.route_version,
            };
            draft.commands.push(Command::Certificate(Box::new(warn)));
        }
        if let Some(at) = certificate.next_warning(draft.now) {
            draft.wake(at);
        }
    }
}

/// Whether ACME will renew the certificate and has not failed, so that no warning is needed.
fn will_be_renewed(state: &State, certificate: &Certificate) -> bool {
    let managed = certificate.managed.as_deref();
    managed.is_some_and(|managed| {
        let ordered_or_scheduled =
            managed.order.is_some() || state.order_due(certificate).is_some();
        managed.failures == 0 && ordered_or_scheduled
    })
}
