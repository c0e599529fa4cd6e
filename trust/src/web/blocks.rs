//! Splits an uploaded certificate into PEM sections. The upload consists of three texts, called
//! blocks: the certificate, the chain and the key.
//!
//! Unlike RFC 7468, this refuses text around the sections. Such text indicates a copying mistake,
//! and it may be part of a key.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::faults::{Block, Fault, InvalidCertificate, MAX_BLOCK_BYTES};

const CERTIFICATE: &str = "CERTIFICATE";

/// Some tools write this section before an EC key. It is redundant.
const PARAMETERS: &str = "EC PARAMETERS";

/// An uploaded certificate, as three PEM texts.
#[derive(Clone, Default)]
pub struct Blocks {
    pub certificate: Vec<u8>,
    /// May be empty.
    pub chain: Vec<u8>,
    pub key: Vec<u8>,
}

/// The DER of the certificates, with the leaf first, and of the key.
pub(super) struct Sections {
    pub(super) certificates: Vec<Vec<u8>>,
    /// The index in `certificates` at which those from the chain block begin.
    pub(super) chain_start: usize,
    pub(super) key: Vec<u8>,
}

struct Section {
    label: String,
    /// The number of its first line, starting at 1.
    line: usize,
    encrypted: bool,
    der: Vec<u8>,
}

impl Blocks {
    pub(super) fn sections(&self) -> Result<Sections, InvalidCertificate> {
        let mut all = certificates(&self.certificate, Block::Certificate)?;
        let found = all.len();
        if found == 0 {
            return Err(Block::Certificate.with_fault(Fault::Empty));
        }
        let chain = match self.chain.trim_ascii().is_empty() {
            true => Vec::new(),
            false => certificates(&self.chain, Block::Chain)?,
        };
        if found > 1 && !chain.is_empty() {
            return Err(Block::Certificate.with_fault(Fault::SeveralCertificates(found)));
        }
        all.extend(chain);
        Ok(Sections {
            certificates: all,
            chain_start: found,
            key: key(&self.key)?,
        })
    }
}

impl std::fmt::Debug for Blocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Blocks(…)")
    }
}

fn certificates(text: &[u8], block: Block) -> Result<Vec<Vec<u8>>, InvalidCertificate> {
    let sections = sections(text, block)?;
    let wrong = sections.iter().find(|section| section.label != CERTIFICATE);
    if let Some(Section { label, line, .. }) = wrong {
        return Err(block.with_fault(Fault::Label {
            found: label.clone(),
            wanted: CERTIFICATE,
            line: *line,
        }));
    }
    Ok(sections.into_iter().map(|section| section.der).collect())
}

fn key(text: &[u8]) -> Result<Vec<u8>, InvalidCertificate> {
    let mut keys = sections(text, Block::Key)?;
    keys.retain(|section| section.label != PARAMETERS);
    let is_key = |section: &Section| section.label.ends_with("PRIVATE KEY");
    if let Some(Section { label, line, .. }) = keys.iter().find(|section| !is_key(section)) {
        return Err(Block::Key.with_fault(Fault::Label {
            found: label.clone(),
            wanted: "PRIVATE KEY",
            line: *line,
        }));
    }
    let found = keys.len();
    match (keys.pop(), found) {
        (Some(key), 1) if key.encrypted => Err(Block::Key.with_fault(Fault::Encrypted)),
        (Some(key), 1) => Ok(key.der),
        (None, _) => Err(Block::Key.with_fault(Fault::Empty)),
        _ => Err(Block::Key.with_fault(Fault::SeveralKeys(found))),
    }
}

/// Puts each PEM section on its own lines. Concatenating files that lack a final newline puts an
/// END and a BEGIN marker on one line.
#[must_use]
pub fn separate_pem_sections(text: &str) -> String {
    text.replace("----------BEGIN ", "-----\n-----BEGIN ")
}

fn sections(text: &[u8], block: Block) -> Result<Vec<Section>, InvalidCertificate> {
    if text.len() > MAX_BLOCK_BYTES {
        return Err(block.with_fault(Fault::TooLarge));
    }
    if text.trim_ascii().is_empty() {
        return Err(block.with_fault(Fault::Empty));
    }
    let text = std::str::from_utf8(text).map_err(|_| block.with_fault(Fault::NotPem))?;
    if !text.contains("-----BEGIN ") {
        return Err(block.with_fault(Fault::NotPem));
    }
    let text = separate_pem_sections(text);
    let mut lines = text.lines().map(str::trim).zip(1..);
    let mut sections = Vec::new();
    while let Some((line, number)) = lines.next() {
        if line.is_empty() {
            continue;
        }
        let label = line
            .strip_prefix("-----BEGIN ")
            .and_then(|rest| rest.strip_suffix("-----"));
        let label = label.ok_or_else(|| block.with_fault(Fault::Text { line: number }))?;
        sections.push(section(label, number, &mut lines).map_err(|fault| block.with_fault(fault))?);
    }
    Ok(sections)
}

/// Reads a section after its first line.
fn section<'a>(
    label: &str,
    line: usize,
    lines: &mut impl Iterator<Item = (&'a str, usize)>,
) -> Result<Section, Fault> {
    let end = format!("-----END {label}-----");
    let (mut body, mut encrypted) = (String::new(), label.starts_with("ENCRYPTED "));
    loop {
        let (next, _) = lines.next().ok_or(Fault::Unterminated { line })?;
        if next == end {
            break;
        }
        if next.starts_with("-----") {
            return Err(Fault::Unterminated { line });
        }
        // Legacy encrypted keys have headers (RFC 1421).
        if next.contains(':') {
            encrypted |= next.contains("ENCRYPTED");
            continue;
        }
        body.push_str(next);
    }
    let der = match encrypted {
        true => Vec::new(),
        false => STANDARD.decode(body).map_err(|_| Fault::Base64 { line })?,
    };
    Ok(Section {
        label: label.to_owned(),
        line,
        encrypted,
        der,
    })
}
