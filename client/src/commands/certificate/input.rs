//! Reads one input of `cert add` and detects its format: PEM, DER, PKCS #12 or a certbot directory.

use std::io::ErrorKind;
use std::path::Path;

use der::{Any, Decode as _, Tag, Tagged as _};
use fleet_manifest::text::decode_lossy;
use pkcs12::pfx::Pfx;

use super::bundle::Bundle;
use super::pfx;
use crate::failure::{Failure, Result};
use crate::grammar::quoted;
use crate::local_file::{read_limited, read_text};
use crate::session::Session;

/// The size limit of an input file: four times the largest chain that the cluster accepts.
const MAX_BYTES: u64 = 1 << 20;

pub(super) fn file(
    session: &mut Session,
    path: &Path,
    password_file: Option<&Path>,
) -> Result<Bundle> {
    if session.invocation.directory.join(path).is_dir() {
        let mut bundle = file(session, &path.join("fullchain.pem"), None)?;
        bundle.extend(file(session, &path.join("privkey.pem"), None)?);
        return Ok(bundle);
    }
    let bytes = read(session, path)?;
    parse(session, Some(path), bytes, password_file)
}

/// Returns the certificates of a file as PEM.
pub(super) fn read_ca_certificates(session: &mut Session, path: &Path) -> Result<String> {
    let certificates = file(session, path, None)?.certificates;
    if certificates.is_empty() {
        return Err(Failure::unreadable(path, &"it contains no certificate")
            .hint("give the root certificate of the ACME server"));
    }
    Ok(certificates.concat())
}

/// Detects the format of `bytes` and parses them. `path` is `None` for standard input.
pub(super) fn parse(
    session: &mut Session,
    path: Option<&Path>,
    bytes: Vec<u8>,
    password_file: Option<&Path>,
) -> Result<Bundle> {
    let error =
        |reason: &str| Failure::unreadable(path.unwrap_or("standard input".as_ref()), &reason);
    let file = path.map_or("FILE".to_owned(), |path| quoted(&path.to_string_lossy()));
    let pkcs7_error = |form: &str| {
        error("PKCS #7 is not supported").hint(format!(
            "convert it: openssl pkcs7 -print_certs -inform {form} -in {file} -out certs.pem"
        ))
    };
    let convert_hint = format!(
        "convert it: openssl pkcs12 -legacy -nodes -in {file} -out bundle.pem; \
         then use --cert bundle.pem"
    );
    if let Ok(archive) = Pfx::from_ber(&bytes) {
        let opened = match pfx::open(&archive, "") {
            Err(pfx::Error::Password) => {
                let Some(password) = password(session, password_file)? else {
                    let hint = format!("add --password-file FILE, or {convert_hint}");
                    return Err(error("it needs a password").hint(hint));
                };
                pfx::open(&archive, &password)
            }
            opened => opened,
        };
        return opened.map_err(|reason| {
            error(&reason.to_string()).hint(match reason {
                pfx::Error::Password => format!("check the password, or {convert_hint}"),
                pfx::Error::Unsupported => convert_hint,
            })
        });
    }
    let mut bundle = Bundle::default();
    // Recognise DER by the elements of the outer ASN.1 sequence. The arms match, in order: a
    // certificate, PKCS #12 (version 3) that did not parse above, a private key, an encrypted
    // private key and PKCS #7. Anything else is read as PEM.
    let elements = Vec::<Any>::from_der(&bytes).unwrap_or_default();
    match elements.iter().map(Any::tag).collect::<Vec<_>>()[..] {
        [Tag::Sequence, Tag::Sequence, Tag::BitString] => bundle.add_der_certificate(&bytes),
        [Tag::Integer, ..] if elements[0].value() == [3] => {
            return Err(error(&pfx::Error::Unsupported.to_string()).hint(convert_hint));
        }
        [Tag::Integer, ..] => bundle.add_der_key(&bytes),
        [Tag::Sequence, Tag::OctetString] => {
            return Err(error("the key is encrypted").hint(format!(
                "decrypt it: openssl pkey -inform der -in {file} -out plain.key; \
                 then use --key plain.key"
            )));
        }
        [Tag::ObjectIdentifier, ..] => return Err(pkcs7_error("der")),
        _ => {
            // Text between PEM sections can have any encoding.
            let text = decode_lossy(&bytes);
            if !text.contains("-----") && !text.trim().is_empty() {
                return Err(error("it is not PEM, DER or PKCS #12").hint(format!(
                    "check that it is the right file, and complete; for a .pfx file, {convert_hint}"
                )));
            }
            bundle = Bundle::from_pem(&text).map_err(|reason| {
                error(&reason.to_string()).hint("copy or download the file again")
            })?;
        }
    }
    if bundle.has_pkcs7 {
        return Err(pkcs7_error("pem"));
    }
    Ok(bundle)
}

/// Reads the password from `file` or the terminal. Returns `None` if there is neither.
fn password(session: &mut Session, file: Option<&Path>) -> Result<Option<String>> {
    let text = match file {
        Some(path) if path == Path::new("-") => session.console.read_all()?,
        Some(path) => read_text(&session.invocation.directory.join(path), MAX_BYTES)?,
        None if session.console.stdin_is_terminal => session.console.read_hidden("Password: ")?,
        None => return Ok(None),
    };
    let first_line = text.lines().next();
    Ok(Some(first_line.unwrap_or_default().to_owned()))
}

fn read(session: &Session, path: &Path) -> Result<Vec<u8>> {
    let file = session.invocation.directory.join(path);
    let bytes = read_limited(&file, MAX_BYTES).map_err(|error| {
        Failure::unreadable(path, &error).hint(match error.kind() {
            ErrorKind::PermissionDenied => {
                "pass the files through a pipe: sudo cat FILE... | fleet cert add NAME"
            }
            _ => "check the path; a directory must contain fullchain.pem and privkey.pem",
        })
    })?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(Failure::unreadable(path, &"it is larger than 1 MiB")
            .hint("give a file with only the certificate, its chain and its key"));
    }
    Ok(bytes)
}
