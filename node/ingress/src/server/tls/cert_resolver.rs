//! Selects the certificate for a TLS handshake.

use std::sync::Arc;

use fleet_trust::{CertResolver, Identity, TicketKeys};

use crate::protocol::host;
use crate::route::router::Router;
use crate::route::table::Table;
use crate::route::upstream::Connections;

/// Provides certificates and ticket keys from the current route table.
pub(crate) struct TableCertResolver<C>(pub(crate) Arc<Router<C>>);

impl<C: Connections> CertResolver for TableCertResolver<C> {
    fn identity(&self, host: Option<&str>) -> Option<Identity> {
        identity(&self.0.current.load(), host)
    }

    fn acme_challenge(&self, host: &str) -> Option<Identity> {
        let host = host::normalise(host).ok()?;
        self.0.current.load().tls.challenges.identity(&host)
    }

    fn tickets(&self) -> Arc<TicketKeys> {
        Arc::clone(&self.0.current.load().tls.ticket_keys)
    }
}

/// Returns the certificate of the environment that has the host. Another host, such as that of the
/// sign-in page, gets any certificate that covers it. The last resort is a self-signed one, because
/// the error page that follows is more helpful than a TLS alert.
fn identity<C>(table: &Table<C>, sni: Option<&str>) -> Option<Identity> {
    let host = sni.and_then(|sni| host::normalise(sni).ok());
    let route = host
        .as_deref()
        .and_then(|host| Some((host, table.lookup(host)?)));
    match route {
        Some((host, route)) => table.tls.identity(route.certificate(), host),
        None => host
            .and_then(|host| table.tls.covering(&host))
            .or_else(|| table.tls.self_signed(None)),
    }
}
