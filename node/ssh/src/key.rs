//! Keys in OpenSSH's formats.

use russh::keys::{
    Algorithm, HashAlg, PrivateKey,
    ssh_key::{self, LineEnding, private::Ed25519Keypair},
};

const MAX_TEXT_BYTES: usize = 4096;
const MIN_RSA_BITS: u32 = 2048;

/// Why a public key is invalid. The messages never quote the input, because a user may have passed
/// a private key by mistake.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("a public key has at most {MAX_TEXT_BYTES} bytes")]
    TooLong,
    #[error("expected one line with a public key, found {0} lines")]
    Lines(usize),
    #[error("not an OpenSSH public key (TYPE BASE64 [COMMENT], without options)")]
    Malformed,
    #[error("only Ed25519, ECDSA and RSA keys are supported")]
    Unsupported,
    #[error("an RSA key needs at least {MIN_RSA_BITS} bits, this one has {0}")]
    Weak(u32),
}

#[derive(Debug, PartialEq, Eq)]
pub struct PublicKey {
    /// `TYPE BASE64 [COMMENT]`.
    pub openssh: String,
    /// As `ssh-keygen -l` prints it.
    pub fingerprint: String,
}

impl PublicKey {
    /// Parses the content of a `.pub` file.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        if text.len() > MAX_TEXT_BYTES {
            return Err(KeyError::TooLong);
        }
        let lines = text.lines().map(str::trim);
        let lines: Vec<_> = lines
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .collect();
        let [line] = lines[..] else {
            return Err(KeyError::Lines(lines.len()));
        };
        let openssh = line.split_whitespace().collect::<Vec<_>>().join(" ");
        let key = ssh_key::PublicKey::from_openssh(&openssh).map_err(|_| KeyError::Malformed)?;
        match key.algorithm() {
            Algorithm::Ed25519
            | Algorithm::SkEd25519
            | Algorithm::Ecdsa { .. }
            | Algorithm::SkEcdsaSha2NistP256
            | Algorithm::Rsa { .. } => {}
            _ => return Err(KeyError::Unsupported),
        }
        if let Some(rsa) = key.key_data().rsa()
            && rsa.key_size() < MIN_RSA_BITS
        {
            return Err(KeyError::Weak(rsa.key_size()));
        }
        Ok(Self {
            openssh,
            fingerprint: fingerprint(&key),
        })
    }
}

pub(crate) fn fingerprint(key: &ssh_key::PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// An Ed25519 key pair. Encoding such a key cannot fail, so the methods return no errors.
pub struct KeyPair(pub(crate) PrivateKey);

impl KeyPair {
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(Ed25519Keypair::from_seed(seed).into())
    }

    pub fn fingerprint(&self) -> String {
        fingerprint(self.0.public_key())
    }

    pub fn public_openssh(&self) -> String {
        self.0.public_key().to_openssh().unwrap_or_default()
    }

    pub fn private_openssh(&self) -> String {
        self.0
            .to_openssh(LineEnding::LF)
            .unwrap_or_default()
            .to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_lines_and_extra_whitespace_are_ignored() {
        let pair = KeyPair::from_seed(&[1; 32]);
        let line = format!("{} Zoë's laptop", pair.public_openssh());
        for text in [
            format!("{line}\r\n"),
            format!("# comment\n\n  {line}  \n\n"),
            line.replace(' ', "\t "),
        ] {
            let key = PublicKey::parse(&text).unwrap();
            assert_eq!(key.openssh, line);
            assert_eq!(key.fingerprint, pair.fingerprint());
        }
    }

    #[test]
    fn anything_but_one_key_is_refused() {
        let line = KeyPair::from_seed(&[1; 32]).public_openssh();
        for (text, error) in [
            (String::new(), KeyError::Lines(0)),
            (format!("{line}\n{line}"), KeyError::Lines(2)),
            // An option such as `restrict` is refused: ignoring it would give the key more access
            // than intended.
            (format!("restrict {line}"), KeyError::Malformed),
            (line[..40].to_owned(), KeyError::Malformed),
            (line.repeat(100), KeyError::TooLong),
        ] {
            assert_eq!(PublicKey::parse(&text), Err(error));
        }
    }
}
