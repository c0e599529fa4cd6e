//! Collects the certificate, chain and key for `cert add` from files or standard input.

use std::path::Path;

use fleet_trust::{certificates_to_pem, ordered_chain};

use super::bundle::Bundle;
use super::input;
use crate::args::CertificateAdd;
use crate::failure::{Failure, Result};
use crate::output::TerminalMode;
use crate::session::Session;

/// The certificate, chain and key in PEM format. The cluster validates their content.
#[derive(Default)]
pub(super) struct PemParts {
    pub(super) certificate: String,
    pub(super) chain: String,
    pub(super) key: String,
}

pub(super) fn read(session: &mut Session, options: &CertificateAdd) -> Result<PemParts> {
    let password_file = options.password_file.as_deref();
    let bundle = match &options.cert {
        Some(certificate) => read_files(session, certificate, options)?,
        None if session.console.stdin_is_terminal => prompt(session)?,
        None => {
            let bytes = session.console.read_bytes()?;
            input::parse(session, None, bytes, password_file)?
        }
    };
    let Some((first, chain)) = bundle.certificates.split_first() else {
        return Err(Failure::usage("found no certificate")
            .hint("add the file that contains BEGIN CERTIFICATE: --cert FILE --key FILE"));
    };
    if bundle.keys.is_empty() {
        return Err(Failure::usage("found no private key")
            .hint("add the file that contains BEGIN PRIVATE KEY: --cert FILE --key FILE"));
    }
    let key = bundle.keys.concat();
    // Sort the certificates, starting with the one that matches the key. If that fails, keep the
    // order of the input.
    let (certificate, chain) = match ordered_chain(&bundle.certificates.concat(), &key) {
        Some(all) => (
            certificates_to_pem(all.first()),
            certificates_to_pem(all.iter().skip(1)),
        ),
        None => (first.clone(), chain.concat()),
    };
    Ok(PemParts {
        certificate,
        chain,
        key,
    })
}

fn read_files(session: &mut Session, first: &Path, options: &CertificateAdd) -> Result<Bundle> {
    let mut read = |path: &Path| input::file(session, path, options.password_file.as_deref());
    // Read `first` only once: a pipe cannot be read again, and a password would be asked twice.
    let differs_from_first = |path: &&Path| *path != first;
    let mut bundle = read(first)?;
    if let Some(path) = options.chain.as_deref().filter(differs_from_first) {
        bundle.extend(read(path)?);
    }
    if let Some(path) = options.key.as_deref().filter(differs_from_first) {
        let other = read(path)?;
        // `--key` takes precedence, because the key in the first file may be an encrypted copy.
        if !other.keys.is_empty() {
            bundle.keys = other.keys;
        }
        if bundle.certificates.is_empty() {
            bundle.certificates = other.certificates;
        }
    }
    Ok(bundle)
}

/// Prompts for the certificate, the chain and the key. The user ends each of them with Ctrl-D.
fn prompt(session: &mut Session) -> Result<Bundle> {
    let mut prompt_for = |message: &str| {
        session.console.eprintln(&format!("{message}, then ^D:"));
        session.console.read_all()
    };
    let mut text = prompt_for("Certificate")? + "\n" + &prompt_for("Chain (may be empty)")? + "\n";
    if !text.contains("PRIVATE KEY-----") {
        let _echo_off = TerminalMode::without_echo();
        text += &prompt_for("Private key (it is not shown)")?;
    }
    input::parse(session, None, text.into_bytes(), None)
}
