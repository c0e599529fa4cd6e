//! `cert`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum CertificateVerb {
    /// List all certificates
    List,
    /// Add a certificate from files or standard input, or order one with ACME
    #[command(
        after_help = "Files can be PEM, DER or PKCS #12 (.pfx, .p12), with the key and the \
                      certificates in any order. Without --cert, standard input is read; on a \
                      terminal, end the certificate, the chain and the key with ^D each.\n\n\
                      With --acme you accept the authority's terms. The certificate is ordered when \
                      an environment uses it (fleet env cert ENV NAME), and renewed after two thirds \
                      of its lifetime. fleet cert list shows the progress."
    )]
    Add(Box<CertificateAdd>),
    /// Print a certificate and its chain as PEM; for self-signed, the one that clients must trust
    Show { name: String },
    /// Remove a certificate that no environment uses
    Remove { name: String },
}

#[derive(Debug, Args)]
pub struct CertificateAdd {
    pub name: String,
    /// File with the certificate, which may also contain chain and key; or certbot's live/NAME
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// File with the intermediate certificates
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub chain: Option<PathBuf>,
    /// File with the private key
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
    /// File with the password of a .pfx or .p12 file, - for standard input; default: prompt
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Replace the certificate of this name in all environments that use it
    #[arg(long)]
    pub replace: bool,
    /// Accept a certificate that has expired or is not valid yet
    #[arg(long)]
    pub force: bool,
    /// Order and renew the certificate automatically
    #[arg(long, conflicts_with_all = ["cert", "chain", "key", "password_file", "force"])]
    pub acme: bool,
    /// URL of the ACME directory; default: Let's Encrypt
    #[arg(long, value_name = "URL", requires = "acme")]
    pub directory: Option<String>,
    /// Verify the ACME server with these CA certificates instead of those of the nodes
    #[arg(long, value_name = "FILE", requires = "acme")]
    pub directory_ca: Option<PathBuf>,
    /// Contact address of the ACME account
    #[arg(long, value_name = "ADDRESS", requires = "acme")]
    pub email: Option<String>,
    /// Host name; repeat for several. Default: the domains of its environments
    #[arg(long = "domain", value_name = "HOST", requires = "acme")]
    pub domains: Vec<String>,
    /// How to prove control of the hosts
    #[arg(
        long,
        value_name = "METHOD",
        requires = "acme",
        default_value = "http-01",
        default_value_if("dns", clap::builder::ArgPredicate::IsPresent, "dns-01")
    )]
    pub challenge: Challenge,
    /// Publish the records of dns-01 with this API
    #[arg(long, value_name = "PROVIDER", value_parser = DNS_PROVIDERS, requires_all = ["acme", "dns_secret_file"])]
    pub dns: Option<String>,
    #[command(flatten)]
    pub dns_access: DnsAccess,
}

pub(super) const DNS_PROVIDERS: [&str; 2] = ["cloudflare", "rfc2136"];

/// The options that go with `--dns`.
#[derive(Debug, Args)]
pub struct DnsAccess {
    /// A file with the API token or the TSIG key
    #[arg(long, value_name = "FILE", requires = "dns")]
    pub dns_secret_file: Option<PathBuf>,
    /// The primary name server for rfc2136, or another URL for Cloudflare's API
    #[arg(long, value_name = "HOST[:PORT]", requires = "dns")]
    pub dns_server: Option<String>,
    /// A resolver that sees the public zone; default: that of the control nodes
    #[arg(long, value_name = "HOST[:PORT]", requires = "dns")]
    pub dns_resolver: Option<String>,
}

/// The ACME challenge types of RFC 8555 and RFC 8737.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Challenge {
    /// Serve a token on port 80
    #[value(name = "http-01")]
    Http,
    /// Serve a challenge certificate on port 443
    #[value(name = "tls-alpn-01")]
    TlsAlpn,
    /// A TXT record, from the ingresses or with --dns; needed for wildcards
    #[value(name = "dns-01")]
    Dns,
}
