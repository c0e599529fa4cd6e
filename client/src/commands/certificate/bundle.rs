//! Extracts the certificates and private keys from a file and ignores other content.

use fleet_trust::{pem_section, separate_pem_sections};

/// The certificates and private keys of one input. Each string is one PEM section.
#[derive(Default)]
pub(super) struct Bundle {
    pub(super) certificates: Vec<String>,
    pub(super) keys: Vec<String>,
    /// Whether the input has a PKCS #7 section, which is not supported.
    pub(super) has_pkcs7: bool,
}

/// A PEM section without its BEGIN or END line. Skipping it would silently shorten the chain.
#[derive(Debug, thiserror::Error)]
pub(super) enum Truncated {
    #[error("the PEM section at line {0} has no END line")]
    MissingEnd(usize),
    #[error("the PEM section that ends at line {0} has no BEGIN line")]
    MissingBegin(usize),
}

impl Bundle {
    /// Skips text between sections, such as `Bag Attributes`, and sections such as `EC PARAMETERS`.
    pub(super) fn from_pem(text: &str) -> Result<Self, Truncated> {
        // Remove the byte order marks between concatenated files, and the Ctrl-D
        // characters that a script sends between the certificate, the chain and the key.
        let text = text.replace(['\u{feff}', '\u{4}'], "");
        let text = separate_pem_sections(&text.replace("\r\n", "\n").replace('\r', "\n"));
        let mut bundle = Self::default();
        let mut lines = text.lines().map(str::trim).zip(1..);
        while let Some((line, number)) = lines.next() {
            if line.starts_with("-----END ") {
                return Err(Truncated::MissingBegin(number));
            }
            let Some(label) = line.strip_prefix("-----BEGIN ") else {
                continue;
            };
            let mut section = format!("{line}\n");
            loop {
                let (line, _) = lines.next().ok_or(Truncated::MissingEnd(number))?;
                section.extend([line, "\n"]);
                if line.strip_prefix("-----END ") == Some(label) {
                    break;
                }
                if line.starts_with("-----") {
                    return Err(Truncated::MissingEnd(number));
                }
            }
            match label.trim_end_matches('-') {
                "CERTIFICATE" => bundle.certificates.push(section),
                "PKCS7" => bundle.has_pkcs7 = true,
                label if label.ends_with("PRIVATE KEY") => bundle.add_key(section),
                _ => {}
            }
        }
        Ok(bundle)
    }

    pub(super) fn add_der_certificate(&mut self, der: &[u8]) {
        self.certificates.push(pem_section("CERTIFICATE", der));
    }

    /// Adds a key with the generic label `PRIVATE KEY`. The cluster ignores the label and detects
    /// PKCS #1, PKCS #8 and SEC 1 by content.
    pub(super) fn add_der_key(&mut self, der: &[u8]) {
        self.add_key(pem_section("PRIVATE KEY", der));
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.certificates.extend(other.certificates);
        other.keys.into_iter().for_each(|key| self.add_key(key));
    }

    fn add_key(&mut self, section: String) {
        if !self.keys.contains(&section) {
            self.keys.push(section);
        }
    }
}
