//! The client of a collector, an external syslog or OTLP server to which logs are forwarded.
//! Creating the client validates its settings.

use std::time::Duration;

use reqwest::Url;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use tokio::time::timeout;

use super::{
    InvalidDestination, Origin, Record, SEND_TIMEOUT, SendError, otlp::Otlp, syslog::Syslog,
};

/// A client for one collector. It connects when it first sends.
pub struct Destination(Client);

enum Client {
    Syslog(Syslog),
    Otlp(Otlp),
}

impl Destination {
    /// `protocol` is `syslog` or `otlp`. For TLS without `ca_pem`, this blocks while it reads the
    /// system's CA certificates.
    pub fn new(
        protocol: &str,
        url: &str,
        ca_pem: &str,
        headers: &[String],
    ) -> Result<Self, InvalidDestination> {
        let url = Url::parse(url).ok().filter(|url| {
            let credentials = !url.username().is_empty() || url.password().is_some();
            !credentials && url.query().is_none() && url.fragment().is_none()
        });
        let scheme = url.as_ref().map(Url::scheme);
        let tls = tls_config(ca_pem, !matches!(scheme, None | Some("tcp" | "http")))?;
        Ok(Self(if protocol == "syslog" {
            let client = url.and_then(|url| Syslog::new(&url, tls));
            Client::Syslog(client.ok_or(InvalidDestination::SyslogUrl)?)
        } else {
            let url = url.ok_or(InvalidDestination::OtlpUrl)?;
            Client::Otlp(Otlp::new(url, tls, headers)?)
        }))
    }

    /// Sends `batch` once. The error is the reason.
    pub async fn send_once(&mut self, origin: &Origin, batch: &[Record]) -> Result<(), String> {
        let sent = self.send(origin, batch).await;
        sent.map_err(
            |(SendError::Retry { reason, .. } | SendError::Rejected { reason, .. })| reason,
        )
    }

    pub(super) async fn send(
        &mut self,
        origin: &Origin,
        batch: &[Record],
    ) -> Result<(), SendError> {
        let send = async {
            match &mut self.0 {
                Client::Syslog(client) => {
                    let sent = client.send(origin, batch).await;
                    sent.map_err(|error| SendError::retry(&error))
                }
                Client::Otlp(client) => client.send(origin, batch).await,
            }
        };
        let timed_out = |_| SendError::Retry {
            reason: "the collector did not respond in time".to_owned(),
            after: Duration::ZERO,
        };
        timeout(SEND_TIMEOUT, send).await.map_err(timed_out)?
    }
}

fn tls_config(ca_pem: &str, encrypted: bool) -> Result<ClientConfig, InvalidDestination> {
    let mut roots = RootCertStore::empty();
    if !ca_pem.is_empty() {
        // A client of the API may have sent a file as it is.
        let (pem, _) = encoding_rs::UTF_8.decode_with_bom_removal(ca_pem.as_bytes());
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let added = certificate.ok().and_then(|der| roots.add(der).ok());
            added.ok_or(InvalidDestination::Ca)?;
        }
        // A private key is refused, because this text is stored unencrypted.
        if roots.is_empty() || pem.contains("PRIVATE KEY") {
            return Err(InvalidDestination::Ca);
        }
    } else if encrypted {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    let builder = ClientConfig::builder_with_provider(fleet_trust::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| InvalidDestination::Client(error.to_string()))?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
