//! Generates certificates as PEM files, the form in which operators have them.

use std::path::PathBuf;

use anyhow::Result;
use fleet_trust::{NodeKey, certificates_to_pem, key_to_pem};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

/// A certificate with its key.
pub(crate) struct KeyedCertificate {
    pub(crate) pem: String,
    pub(crate) key: String,
    /// The raw private key from the DER encoding, to check that the cluster never stores it
    /// unencrypted.
    pub(crate) secret: Vec<u8>,
}

/// A server certificate with an intermediate and a root CA.
pub(crate) struct CertificateChain {
    pub(crate) server: KeyedCertificate,
    pub(crate) root: KeyedCertificate,
    /// The intermediate, then the root.
    pub(crate) chain: [String; 2],
}

impl KeyedCertificate {
    /// Returns a self-signed certificate.
    pub(crate) fn server(hosts: &[&str]) -> Result<Self> {
        // The name is random, because a TLS client tries only a limited number of roots with the
        // same name.
        let name = format!("{:032x}", rand::random::<u128>());
        Self::self_signed_from(leaf_params(&name, hosts)?)
    }

    pub(crate) fn expired(hosts: &[&str]) -> Result<Self> {
        let mut params = leaf_params("expired", hosts)?;
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2021, 1, 1);
        Self::self_signed_from(params)
    }

    pub(crate) fn with_chain(hosts: &[&str]) -> Result<CertificateChain> {
        let (root, intermediate) = (ca_params("root")?, ca_params("intermediate")?);
        let (root_key, intermediate_key) = (
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        );
        let root_pem = certificates_to_pem([root.self_signed(&root_key)?.der()]);
        let root_issuer = Issuer::from_params(&root, &root_key);
        let intermediate_pem = certificates_to_pem([intermediate
            .signed_by(&intermediate_key, &root_issuer)?
            .der()]);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let signed = leaf_params("server", hosts)?
            .signed_by(&key, &Issuer::from_params(&intermediate, &intermediate_key))?;
        Ok(CertificateChain {
            server: Self::new(certificates_to_pem([signed.der()]), &key)?,
            root: Self::new(root_pem.clone(), &root_key)?,
            chain: [intermediate_pem, root_pem],
        })
    }

    fn self_signed_from(params: CertificateParams) -> Result<Self> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        Self::new(certificates_to_pem([params.self_signed(&key)?.der()]), &key)
    }

    fn new(pem: String, key: &KeyPair) -> Result<Self> {
        let der = key.serialize_der();
        Ok(Self {
            pem,
            key: key_to_pem(&NodeKey::from_pkcs8(&der)?),
            // PKCS #8 on P-256: 36 bytes of structure, then the private scalar (RFC 5208, RFC
            // 5915).
            secret: der[36..68].to_vec(),
        })
    }
}

fn leaf_params(name: &str, hosts: &[&str]) -> Result<CertificateParams> {
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::ExplicitNoCa;
    Ok(params)
}

fn ca_params(name: &str) -> Result<CertificateParams> {
    let mut params = leaf_params(name, &[])?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

/// The directory of the PEM files for the command line.
pub(crate) struct Files(PathBuf);

/// The paths of the certificate, the chain and the key.
pub(crate) struct Paths([String; 3]);

impl Files {
    pub(crate) fn in_dir(dir: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&dir)?;
        Ok(Self(dir))
    }

    pub(crate) fn write(&self, certificate: &str, chain: &str, key: &str) -> Result<Paths> {
        let mut paths = Vec::new();
        for (name, text) in [
            ("cert.pem", certificate),
            ("chain.pem", chain),
            ("key.pem", key),
        ] {
            let path = self.0.join(name);
            std::fs::write(&path, text)?;
            paths.push(path.display().to_string());
        }
        let [certificate, chain, key] = <[String; 3]>::try_from(paths).unwrap_or_default();
        Ok(Paths([certificate, chain, key]))
    }
}

impl Paths {
    pub(crate) fn add_command<'a>(
        &'a self,
        name: &'a str,
        extra_flags: &[&'a str],
    ) -> Vec<&'a str> {
        let [certificate, chain, key] = &self.0;
        let files = ["--cert", certificate, "--chain", chain, "--key", key];
        [&["cert", "add", name], &files[..], extra_flags].concat()
    }
}
