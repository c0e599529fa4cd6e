//! The errors in an uploaded certificate. Each error names its block, so that the user knows which
//! input to fix.

/// The maximum size of one block in bytes: forty times a long chain.
pub(super) const MAX_BLOCK_BYTES: usize = 256 << 10;

/// The three inputs of a certificate upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Block {
    Certificate,
    Chain,
    Key,
}

/// A fault and its block. The message never contains key material.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {} block {fault}", block.as_str())]
pub struct InvalidCertificate {
    pub block: Block,
    pub fault: Fault,
}

/// What is wrong with a block. Each message continues a sentence such as "the certificate block …".
/// Lines, PEM sections and positions count from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("is empty")]
    Empty,
    #[error("has more than {} KiB", MAX_BLOCK_BYTES >> 10)]
    TooLarge,
    #[error("is not PEM: no line of it begins with -----BEGIN")]
    NotPem,
    #[error("has text outside its PEM sections, at line {line}")]
    Text { line: usize },
    #[error("is truncated: the section that begins at line {line} has no end")]
    Unterminated { line: usize },
    #[error("is damaged: the section that begins at line {line} is not base 64")]
    Base64 { line: usize },
    #[error("contains a section {found:?} where {wanted:?} is expected, at line {line}")]
    Label {
        found: String,
        wanted: &'static str,
        line: usize,
    },
    #[error("is encrypted")]
    Encrypted,
    #[error("contains {0} keys")]
    SeveralKeys(usize),
    #[error("contains {0} certificates, but must contain only one if a chain is given separately")]
    SeveralCertificates(usize),
    #[error("contains data that is not an X.509 certificate, in section {0}")]
    NotX509(usize),
    #[error("contains a certificate of X.509 version 1 or 2, which names no host, in section {0}")]
    OldVersion(usize),
    #[error("does not begin with the certificate that the private key belongs to")]
    NotFirst,
    #[error("is the certificate of an authority, not of a server")]
    Authority,
    #[error("is not meant for servers: its extended key usage lacks serverAuth")]
    Usage,
    #[error("names no host: it has no DNS name among its subject alternative names")]
    NoNames,
    #[error("contains no key, or a key of an unsupported type")]
    Kind,
    #[error("contains an RSA key of less than 2048 bits")]
    WeakKey,
    #[error("does not belong to the certificate: the keys differ")]
    OtherKey,
    /// The chain contains the server's certificate.
    #[error("repeats the certificate")]
    Repeats,
    #[error("contains a certificate twice")]
    Duplicate,
    #[error("does not begin with the certificate's issuer, {issuer:?}")]
    NotIssuer { issuer: String },
    #[error(
        "is in the wrong order: its certificate {position} ({name:?}) was not signed by the next one"
    )]
    Order { position: usize, name: String },
    #[error("contains a certificate that may not sign others: {0:?}")]
    MayNotSign(String),
    #[error("contains certificates whose validity periods do not overlap")]
    DisjointValidity,
    /// Certificate path validation failed, for this reason.
    #[error("does not verify the certificate: {0}")]
    Path(String),
    #[error("is invalid: {0}")]
    Invalid(String),
}

impl Block {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Chain => "chain",
            Self::Key => "private key",
        }
    }

    pub(super) fn with_fault(self, fault: Fault) -> InvalidCertificate {
        InvalidCertificate { block: self, fault }
    }
}

impl InvalidCertificate {
    /// Returns advice on how to fix the fault.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match &self.fault {
            Fault::Empty | Fault::TooLarge | Fault::Label { .. } => {
                "give the certificate, its chain and its key: --cert fullchain.pem --key privkey.pem"
            }
            Fault::Encrypted => {
                "decrypt it: openssl pkey -in KEY -out plain.key; then use --key plain.key"
            }
            // `fleet cert add` repairs these faults before uploading; other clients of the API must
            // do it themselves.
            Fault::NotPem
            | Fault::Text { .. }
            | Fault::NotFirst
            | Fault::Repeats
            | Fault::Duplicate
            | Fault::SeveralCertificates(_) => {
                "send only PEM sections, each certificate once, the server's first; \
                 the current fleet cert add does this for you"
            }
            Fault::Unterminated { .. } | Fault::Base64 { .. } | Fault::NotX509(_) => {
                "copy or download the file again"
            }
            Fault::SeveralKeys(_) => "put the certificate's key in a file of its own: --key FILE",
            Fault::OtherKey => {
                "use the key that the certificate was requested with; these must print the same: \
                 openssl x509 -noout -pubkey -in CERT; openssl pkey -pubout -in KEY"
            }
            Fault::OldVersion(_) => {
                "sign it with extensions: openssl x509 -req … -copy_extensions copy"
            }
            Fault::Order { .. }
            | Fault::NotIssuer { .. }
            | Fault::MayNotSign(_)
            | Fault::DisjointValidity
            | Fault::Path(_) => {
                "use the chain that the authority issued with this certificate, without other \
                 certificates; its address is under CA Issuers in: openssl x509 -noout -text -in CERT"
            }
            Fault::Authority => {
                "make one for a server: openssl req -x509 … -addext basicConstraints=critical,CA:FALSE \
                 -addext subjectAltName=DNS:HOST"
            }
            Fault::Usage => {
                "request one for servers: openssl req … -addext extendedKeyUsage=serverAuth"
            }
            Fault::Invalid(_) => {
                "request a new certificate, or order one: fleet cert add NAME --acme"
            }
            Fault::NoNames => "make one with names: openssl req … -addext subjectAltName=DNS:HOST",
            Fault::Kind | Fault::WeakKey => {
                "supported keys are RSA with 2048, 3072 and 4096 bits, ECDSA on P-256 and P-384, and Ed25519"
            }
        }
    }
}
