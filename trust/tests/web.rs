//! Validation of uploaded certificates, and the block that each error names.
#![allow(clippy::unwrap_used)]

use fleet_trust::{
    Block, Blocks, Fault, NodeKey, SelfSignedIssuer, WebCertificate, certificates_to_pem,
    key_to_pem,
};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};

/// A certificate with its key.
struct TestCertificate {
    params: CertificateParams,
    pem: String,
    key: KeyPair,
}

impl TestCertificate {
    fn signed(params: CertificateParams, issuer: Option<&TestCertificate>) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = match issuer {
            Some(issuer) => {
                params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key))
            }
            None => params.self_signed(&key),
        };
        let pem = certificates_to_pem([certificate.unwrap().der()]);
        Self { params, pem, key }
    }

    fn key(&self) -> String {
        key_to_pem(&NodeKey::from_pkcs8(&self.key.serialize_der()).unwrap())
    }
}

fn named(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(2026, 1, 1);
    params.not_after = date_time_ymd(2036, 1, 1);
    params.is_ca = IsCa::ExplicitNoCa;
    params
}

fn authority(name: &str) -> CertificateParams {
    let mut params = named(name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

/// A root, two intermediates and a server certificate. Each is signed by the one in the previous
/// field.
struct Chain {
    root: TestCertificate,
    high: TestCertificate,
    low: TestCertificate,
    server: TestCertificate,
}

fn chain() -> Chain {
    let root = TestCertificate::signed(authority("root"), None);
    let high = TestCertificate::signed(authority("high"), Some(&root));
    let low = TestCertificate::signed(authority("low"), Some(&high));
    let hosts = ["Shop.test", "*.shop.test"];
    let server = TestCertificate::signed(named("shop", &hosts), Some(&low));
    Chain {
        root,
        high,
        low,
        server,
    }
}

fn blocks(certificate: &str, chain: &[&str], key: &str) -> Blocks {
    Blocks {
        certificate: certificate.into(),
        chain: chain.concat().into(),
        key: key.into(),
    }
}

/// Returns the block and the message of the error.
fn refused(blocks: &Blocks) -> (Block, String) {
    let error = WebCertificate::read(blocks).expect_err("the certificate was accepted");
    (error.block, error.to_string())
}

#[test]
fn a_valid_certificate_is_accepted_and_parsed() {
    let Chain {
        root,
        high,
        low,
        server,
    } = chain();
    let all = [&*low.pem, &high.pem, &root.pem];
    for length in 0..=3 {
        let read = WebCertificate::read(&blocks(&server.pem, &all[..length], &server.key()));
        let read = read.unwrap();
        assert_eq!(read.chain.len(), length + 1);
        assert_eq!(read.names, ["*.shop.test", "shop.test"]);
        assert_eq!((&*read.common_name, &*read.organization), ("shop", ""));
        let seconds = |at: std::time::SystemTime| {
            let since = at.duration_since(std::time::UNIX_EPOCH);
            since.unwrap().as_secs()
        };
        assert_eq!(seconds(read.begins), 1_767_225_600);
        assert_eq!(seconds(read.expires), 2_082_758_400);
        assert_eq!(read.chain_expires.is_some(), length > 0);
    }
    // The leaf and its chain in one file, which is common.
    let full = [&*server.pem, &low.pem, &high.pem].concat();
    let read = WebCertificate::read(&blocks(&full, &[], &server.key())).unwrap();
    assert_eq!(read.chain.len(), 3);
    // White space and CRLF line endings are accepted.
    let with_crlf = format!("\r\n{}\r\n", server.pem.replace('\n', "\r\n"));
    WebCertificate::read(&blocks(&with_crlf, &["\n"], &server.key())).unwrap();
}

#[test]
fn a_pkcs1_rsa_key_is_accepted_unless_it_is_too_short() {
    let certificate = include_str!("web/rsa-certificate.pem");
    let key = include_str!("web/rsa-key.pem");
    let read = WebCertificate::read(&blocks(certificate, &[], key)).unwrap();
    assert_eq!(
        (&*read.common_name, &*read.organization),
        ("rsa.test", "Shop Ltd")
    );
    let weak = blocks(
        include_str!("web/weak-certificate.pem"),
        &[],
        include_str!("web/weak-key.pem"),
    );
    let message = "the private key block contains an RSA key of less than 2048 bits";
    assert_eq!(refused(&weak), (Block::Key, message.to_owned()));
}

#[test]
fn invalid_pem_is_reported_with_its_block_and_line() {
    let server = chain().server;
    let (pem, key) = (&*server.pem, &*server.key());
    let truncated = pem.rsplit_once("-----END").unwrap().0;
    let damaged = pem.replacen('M', "!", 2);
    let large = "x".repeat(257 << 10);
    let encrypted =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let legacy_encrypted = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
    let twice = format!("{key}{key}");
    let commented = format!("subject=CN = shop\n{pem}");
    let garbage = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let bad_key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    let cases = [
        (blocks("", &[], key), "the certificate block is empty"),
        (blocks(pem, &[], " \n"), "the private key block is empty"),
        (
            blocks("hello", &[], key),
            "the certificate block is not PEM: no line of it begins with -----BEGIN",
        ),
        (
            blocks(pem, &["\u{1}\u{2}"], key),
            "the chain block is not PEM: no line of it begins with -----BEGIN",
        ),
        (
            blocks(pem, &[], &large),
            "the private key block has more than 256 KiB",
        ),
        (
            blocks(&commented, &[], key),
            "the certificate block has text outside its PEM sections, at line 1",
        ),
        (
            blocks(truncated, &[], key),
            "the certificate block is truncated: the section that begins at line 1 has no end",
        ),
        (
            blocks(&damaged, &[], key),
            "the certificate block is damaged: the section that begins at line 1 is not base 64",
        ),
        (
            blocks(key, &[], pem),
            "the certificate block contains a section \"PRIVATE KEY\" where \"CERTIFICATE\" is expected, at line 1",
        ),
        (
            blocks(pem, &[], pem),
            "the private key block contains a section \"CERTIFICATE\" where \"PRIVATE KEY\" is expected, at line 1",
        ),
        (
            blocks(pem, &[key], key),
            "the chain block contains a section \"PRIVATE KEY\" where \"CERTIFICATE\" is expected, at line 1",
        ),
        (
            blocks(pem, &[], encrypted),
            "the private key block is encrypted",
        ),
        (
            blocks(pem, &[], legacy_encrypted),
            "the private key block is encrypted",
        ),
        (
            blocks(pem, &[], &twice),
            "the private key block contains 2 keys",
        ),
        (
            blocks(pem, &[], bad_key),
            "the private key block contains no key, or a key of an unsupported type",
        ),
        (
            blocks(garbage, &[], key),
            "the certificate block contains data that is not an X.509 certificate, in section 1",
        ),
        (
            blocks(pem, &[pem, garbage], key),
            "the chain block contains data that is not an X.509 certificate, in section 2",
        ),
    ];
    for (blocks, message) in cases {
        assert_eq!(refused(&blocks).1, message);
    }
    // The debug output does not reveal the key.
    assert_eq!(format!("{:?}", blocks(pem, &[], key)), "Blocks(…)");
}

#[test]
fn a_key_of_another_certificate_is_refused() {
    let (one, other) = (chain().server, chain().server);
    let (block, message) = refused(&blocks(&one.pem, &[], &other.key()));
    assert_eq!(block, Block::Key);
    assert_eq!(
        message,
        "the private key block does not belong to the certificate: the keys differ"
    );
}

#[test]
fn a_certificate_that_is_not_for_servers_is_refused() {
    let certificate = |params: CertificateParams| {
        let generated = TestCertificate::signed(params, None);
        WebCertificate::read(&blocks(&generated.pem, &[], &generated.key()))
            .map_err(|f| (f.block, f.fault))
    };
    let refused = |fault| Err((Block::Certificate, fault));
    assert_eq!(
        certificate(authority("ca")).map(drop),
        refused(Fault::Authority)
    );
    assert_eq!(
        certificate(named("shop", &[])).map(drop),
        refused(Fault::NoNames)
    );
    let mut client = named("client", &["shop.test"]);
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    assert_eq!(certificate(client).map(drop), refused(Fault::Usage));
    let mut server = named("server", &["shop.test"]);
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    assert!(
        certificate(server).is_ok(),
        "signed by itself, and for servers"
    );
}

#[test]
fn a_ca_certificate_with_a_host_is_accepted_only_if_self_signed() {
    let read = |issuer: Option<&TestCertificate>| {
        let mut params = named("shop", &["shop.test"]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let generated = TestCertificate::signed(params, issuer);
        WebCertificate::read(&blocks(&generated.pem, &[], &generated.key())).map_err(|f| f.fault)
    };
    assert_eq!(read(None).unwrap().names, ["shop.test"]);
    assert_eq!(read(Some(&chain().root)).err(), Some(Fault::Authority));
}

#[test]
fn a_misordered_or_invalid_chain_is_refused() {
    let Chain {
        root,
        high,
        low,
        server,
    } = chain();
    let other = chain();
    // The same names with other keys.
    let forged = &other.low.pem;
    let mut short = authority("short");
    short.not_after = date_time_ymd(2026, 6, 1);
    let short = TestCertificate::signed(short, None);
    let mut late = named("late", &["late.test"]);
    late.not_before = date_time_ymd(2027, 1, 1);
    let late = TestCertificate::signed(late, Some(&short));
    let worker = TestCertificate::signed(named("worker", &["w.test"]), None);
    let by_worker = TestCertificate::signed(named("odd", &["odd.test"]), Some(&worker));
    let cases = [
        (
            blocks(&server.pem, &[&high.pem, &low.pem], &server.key()),
            "the chain block is in the wrong order: its certificate 1 (\"high\") was not signed by the next one",
        ),
        (
            blocks(
                &server.pem,
                &[&low.pem, &root.pem, &high.pem],
                &server.key(),
            ),
            "the chain block is in the wrong order: its certificate 1 (\"low\") was not signed by the next one",
        ),
        (
            blocks(&server.pem, &[&high.pem], &server.key()),
            "the chain block does not begin with the certificate's issuer, \"low\"",
        ),
        (
            blocks(&server.pem, &[&server.pem, &low.pem], &server.key()),
            "the chain block repeats the certificate",
        ),
        (
            blocks(&server.pem, &[forged], &server.key()),
            "the chain block does not verify the certificate: InvalidSignatureForPublicKey",
        ),
        (
            blocks(&late.pem, &[&short.pem], &late.key()),
            "the chain block contains certificates whose validity periods do not overlap",
        ),
        (
            blocks(&by_worker.pem, &[&worker.pem], &by_worker.key()),
            "the chain block contains a certificate that may not sign others: \"worker\"",
        ),
        (
            blocks(
                &[&*server.pem, &high.pem, &low.pem].concat(),
                &[],
                &server.key(),
            ),
            "the certificate block is in the wrong order: its certificate 1 (\"high\") was not signed by the next one",
        ),
        (
            blocks(
                &[&*server.pem, &low.pem].concat(),
                &[&high.pem],
                &server.key(),
            ),
            "the certificate block contains 2 certificates, but must contain only one if a chain is given separately",
        ),
    ];
    for (blocks, message) in cases {
        assert_eq!(refused(&blocks).1, message);
    }
}

#[test]
fn the_self_signed_issuer_signs_for_hosts() {
    let now = std::time::SystemTime::now();
    let ca = SelfSignedIssuer::generate("shop.test", now).unwrap();
    assert_eq!(ca.names, ["shop.test", "*.shop.test"]);
    let issuer = SelfSignedIssuer::restore("shop.test", &ca.chain[0], &ca.key).unwrap();
    for host in [None, Some("www.prod.shop.shop.test")] {
        issuer.identity(host, now).unwrap();
    }
    assert!(
        issuer.identity(Some("bücher.test"), now).is_err(),
        "not a DNS name"
    );
}
