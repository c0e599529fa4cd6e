//! `cert`: the TLS certificates of environments.

mod blocks;
mod bundle;
mod input;
mod pfx;

use fleet_proto::v1::DnsProvider;
use fleet_proto::v1::certificates_client::CertificatesClient;
use fleet_proto::v1::{
    AcmeMethod, AddCertificateRequest, GetCertificateRequest, ListCertificatesRequest,
    OrderedCertificate, RemoveCertificateRequest,
};

use self::blocks::PemParts;
use super::receipt::always_print_notices;
use crate::args::{CertificateAdd, CertificateVerb, Challenge};
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::output::escape;
use crate::session::Session;
use crate::view::{CertificateList, CertificateView};

pub(super) async fn run(session: &mut Session, verb: CertificateVerb) -> Result {
    match verb {
        CertificateVerb::List => list(session).await,
        CertificateVerb::Add(options) => add(session, *options).await,
        CertificateVerb::Show { name } => show(session, name).await,
        CertificateVerb::Remove { name } => remove(session, name).await,
    }
}

async fn list(session: &mut Session) -> Result {
    let request = ListCertificatesRequest {
        stale: session.globals.stale,
    };
    let response = session.read(CertificatesClient::list, request).await?;
    let list = CertificateList::as_of(&response.certificates, session.invocation.now_ms);
    session.console.print(&list, CertificateList::text)
}

async fn add(session: &mut Session, options: CertificateAdd) -> Result {
    let (pem, acme) = match options.acme {
        true => (PemParts::default(), Some(acme_order(session, &options)?)),
        false => (blocks::read(session, &options)?, None),
    };
    let name = options.name;
    let request = AddCertificateRequest {
        request_id: request_id(),
        name: name.clone(),
        certificate: pem.certificate.into(),
        chain: pem.chain.into(),
        private_key: pem.key.into(),
        replace: options.replace,
        force: options.force,
        acme,
    };
    let response = session.write(CertificatesClient::add, request).await?;
    always_print_notices(session, &response.receipt.unwrap_or_default());
    let added = response.certificate.unwrap_or_default();
    let view = CertificateView::new(&added, session.invocation.now_ms);
    let text = format!(
        "Certificate {} is added: {}\n",
        escape(&name),
        view.summary()
    );
    session.console.print(&view, |_| text)
}

/// Returns the settings for ordering a certificate with ACME. The cluster validates them.
fn acme_order(session: &mut Session, options: &CertificateAdd) -> Result<OrderedCertificate> {
    let directory_ca = match &options.directory_ca {
        Some(path) => input::read_ca_certificates(session, path)?,
        None => String::new(),
    };
    let method = match options.challenge {
        Challenge::Http => AcmeMethod::Http,
        Challenge::TlsAlpn => AcmeMethod::TlsAlpn,
        Challenge::Dns => AcmeMethod::Dns,
    };
    Ok(OrderedCertificate {
        directory: options.directory.clone().unwrap_or_default(),
        email: options.email.clone(),
        directory_ca: directory_ca.into(),
        domains: options.domains.clone(),
        method: method.into(),
        dns: dns_provider(session, options)?,
    })
}

/// Prints the certificate and its chain as PEM.
async fn show(session: &mut Session, name: String) -> Result {
    let request = GetCertificateRequest {
        name: name.clone(),
        stale: session.globals.stale,
    };
    let response = session.read(CertificatesClient::get, request).await?;
    let certificate = response.certificate.unwrap_or_default();
    let view = CertificateView::new(&certificate, session.invocation.now_ms);
    let order = view.order_status();
    // Print JSON even before the certificate is issued, to show the state of its ACME order.
    if session.console.is_json() && (order.is_some() || !response.chain.is_empty()) {
        return session.console.print_json(&view.with_chain(response.chain));
    }
    match (response.chain.is_empty(), order) {
        (true, Some(order)) => Err(Failure::failed(format!(
            "certificate {name} is not issued yet: {order}"
        ))),
        // Only the built-in certificate `self-signed` can have neither a chain nor an order.
        (true, None) => Err(
            Failure::failed(format!("certificate {name} is not created yet"))
                .hint("the cluster creates it a few seconds after it has elected its first leader"),
        ),
        (false, order) => {
            // Print the order status to standard error, because standard output may be redirected
            // to a PEM file.
            order.iter().for_each(|line| session.console.eprintln(line));
            session.console.write_file(&response.chain)
        }
    }
}

async fn remove(session: &mut Session, name: String) -> Result {
    let request = RemoveCertificateRequest {
        request_id: request_id(),
        name: name.clone(),
    };
    session.write(CertificatesClient::remove, request).await?;
    let text = format!("Certificate {name} is removed");
    session.console.print_field("certificate", name, &text)
}

fn dns_provider(session: &Session, options: &CertificateAdd) -> Result<Option<DnsProvider>> {
    if options.dns.is_some() && options.challenge != Challenge::Dns {
        return Err(
            Failure::usage("--dns is only for the challenge dns-01").hint("omit --challenge")
        );
    }
    read_provider(session, options.dns.clone(), &options.dns_access)
}

pub(super) fn read_provider(
    session: &Session,
    name: Option<String>,
    options: &crate::args::DnsAccess,
) -> Result<Option<DnsProvider>> {
    const MAX_BYTES: u64 = 16 << 10;
    let Some((name, path)) = name.zip(options.dns_secret_file.as_ref()) else {
        return Ok(None);
    };
    Ok(Some(DnsProvider {
        name,
        server: options.dns_server.clone().unwrap_or_default(),
        secret: crate::local_file::read_text(&session.invocation.directory.join(path), MAX_BYTES)?,
        resolver: options.dns_resolver.clone().unwrap_or_default(),
    }))
}
