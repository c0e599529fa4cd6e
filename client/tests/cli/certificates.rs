//! Adding, listing and showing certificates.

use fleet_client::Exit;
use fleet_proto::v1::{AcmeMethod, OrderedCertificate};
use tonic::Code;

use crate::fake::{Fake, status};
use crate::run::fleet;

const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAA\n-----END CERTIFICATE-----\n";
const KEY: &str = "-----BEGIN PRIVATE KEY-----\nBB\n-----END PRIVATE KEY-----\n";

#[tokio::test]
async fn certificate_chain_and_key_come_from_standard_input_or_from_files() {
    let work_dir = tempfile::tempdir().unwrap();
    let fake = Fake::default();
    let address = fake.serve().await;
    // In a terminal, Ctrl-D (U+0004) ends each of the three inputs.
    let typed = format!("{CERTIFICATE}\u{4}{CERTIFICATE}{CERTIFICATE}\u{4}{KEY}\u{4}");
    let piped = format!("{CERTIFICATE}{CERTIFICATE}{CERTIFICATE}{KEY}");
    for input in [&typed, &piped] {
        let outcome = fleet("cert add shop", &[&address]).input(input).run().await;
        assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
        assert_eq!(
            outcome.output,
            "Certificate shop is added: *.shop.test, shop.test; it expires 2015-06-18 04:00:00+00:00 (9 days)\n"
        );
        assert!(
            !format!("{}{}", outcome.output, outcome.errors).contains("BB"),
            "the key is shown"
        );
    }
    for (name, text) in [
        ("c.pem", CERTIFICATE),
        ("i.pem", &*CERTIFICATE.repeat(2)),
        ("k.pem", KEY),
    ] {
        std::fs::write(work_dir.path().join(name), text).unwrap();
    }
    let words = "cert add shop --cert c.pem --chain i.pem --key k.pem --replace --force";
    let outcome = fleet(words, &[&address])
        .directory(work_dir.path())
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
    let sent = fake.script.lock().unwrap().certificates.clone();
    assert_eq!(sent.len(), 3);
    for request in &sent {
        assert_eq!(request.name, "shop");
        assert_eq!(request.certificate, CERTIFICATE);
        assert_eq!(request.chain, CERTIFICATE.repeat(2));
        assert_eq!(request.private_key, KEY);
    }
    assert_eq!(
        sent.iter()
            .map(|request| request.replace)
            .collect::<Vec<_>>(),
        [false, false, true]
    );

    for words in [
        "cert add shop --cert c.pem",
        "cert add shop --chain i.pem",
        "cert add",
    ] {
        let outcome = fleet(words, &[&address])
            .directory(work_dir.path())
            .run()
            .await;
        assert_eq!(outcome.exit, Exit::Usage, "{words}");
    }
    std::fs::write(work_dir.path().join("k.pem"), [0x30, 0x82, 0xff]).unwrap();
    let outcome = fleet(words, &[&address])
        .directory(work_dir.path())
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Failed);
    assert!(
        outcome
            .errors
            .starts_with("error: cannot read k.pem: it is not PEM, DER or PKCS #12\n"),
        "{}",
        outcome.errors
    );
}

#[tokio::test]
async fn a_rejected_certificate_prints_the_error_of_the_cluster() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let message = "the private key block is encrypted";
    let hint = "open it first: openssl pkey -in KEY -out OPEN-KEY";
    fake.fail_next(status(
        Code::InvalidArgument,
        message,
        "BAD_CERTIFICATE",
        hint,
        &[],
    ));
    let outcome = fleet("cert add shop", &[&address])
        .input(&format!("{CERTIFICATE}{KEY}"))
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Usage);
    assert_eq!(outcome.errors, format!("error: {message}\nhint: {hint}\n"));
}

#[tokio::test]
async fn certificates_are_listed_shown_and_removed() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let listed = fleet("cert", &[&address]).run().await;
    insta::assert_snapshot!(listed.output, @r"
    name         common name    organization    expires                              uploaded                   issuer          environments    order
    -----------  -------------  --------------  -----------------------------------  -------------------------  --------------  --------------  -----------------------------------------------------------------------
    old          shop.test      Shop \x1bLtd    2015-06-09 01:55:24+00:00 (expired)  2015-06-09 01:55:25+00:00  Test Authority  shop/prod
    refused                                                                                                                                     next attempt 2015-06-18 04:00:00+00:00; last error: dns: no \x1baddress
    renewed      shop.test      Shop \x1bLtd    2015-06-18 04:00:00+00:00 (9 days)   2015-06-09 01:55:25+00:00  Test Authority  shop/prod       next order 2015-06-18 04:00:00+00:00
    self-signed
    shop         shop.test      Shop \x1bLtd    2015-06-18 04:00:00+00:00 (9 days)   2015-06-09 01:55:25+00:00  Test Authority  shop/prod
    ");
    let json = fleet("cert list -o json", &[&address]).run().await;
    let json: serde_json::Value = serde_json::from_str(&json.output).unwrap();
    assert_eq!(
        (&json[0]["days_left"], &json[4]["days_left"]),
        (&(-1).into(), &9.into())
    );
    assert_eq!(json[4]["environments"][0], "shop/prod");
    assert_eq!(json[4]["issuer"], "Test Authority");
    assert!(json[4]["acme"].is_null());
    let refused = &json[1]["acme"];
    assert_eq!(refused["challenge"], "tls-alpn-01");
    assert_eq!(
        (&refused["state"], &refused["failures"]),
        (&"due".into(), &2.into())
    );
    assert_eq!(refused["last_error"], "dns: no \u{1b}address");

    let shown = fleet("cert show shop", &[&address]).run().await;
    assert_eq!(shown.output, "-----BEGIN CERTIFICATE-----\n");
    let not_issued = fleet("cert show self-signed", &[&address]).run().await;
    assert_eq!(not_issued.exit, Exit::Failed);
    assert!(
        not_issued.errors.contains("is not created yet"),
        "{}",
        not_issued.errors
    );
    let removed = fleet("cert remove shop", &[&address]).run().await;
    assert_eq!(removed.output, "Certificate shop is removed\n");
}

#[tokio::test]
async fn the_certificate_and_redirect_of_an_environment_are_set() {
    let fake = Fake::default();
    let address = fake.serve().await;
    for words in [
        "env cert prod shop",
        "env prod cert shop",
        "env cert prod shop -e prod",
    ] {
        let outcome = fleet(&format!("{words} -a shop"), &[&address]).run().await;
        assert_eq!(
            outcome.output, "Environment prod now uses certificate shop\n",
            "{words}"
        );
    }
    let outcome = fleet("env prod redirect off -a shop", &[&address])
        .run()
        .await;
    assert_eq!(
        outcome.output,
        "Redirection to HTTPS is now OFF for environment prod\n"
    );
    let calls = fake.calls();
    let methods: Vec<_> = calls.iter().map(|call| &call.method).collect();
    assert_eq!(
        methods,
        [
            "SetCertificate",
            "SetCertificate",
            "SetCertificate",
            "SetRedirect"
        ]
    );
    assert!(
        calls[..3]
            .iter()
            .all(|call| call.argument == "shop" && call.environment == "prod")
    );
}

#[tokio::test]
async fn an_acme_order_is_sent_and_its_state_is_shown() {
    let work_dir = tempfile::tempdir().unwrap();
    let fake = Fake::default();
    let address = fake.serve().await;
    std::fs::write(work_dir.path().join("ca.pem"), CERTIFICATE).unwrap();
    let words = "cert add shop --acme --directory https://ca.test/dir --directory-ca ca.pem \
                 --email ops@shop.test --domain a.test --domain b.test --challenge tls-alpn-01";
    for words in [words, "cert add shop --acme"] {
        let outcome = fleet(words, &[&address])
            .directory(work_dir.path())
            .run()
            .await;
        assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
        assert_eq!(
            outcome.output,
            "Certificate shop is added: waits for a domain in the active release of shop/prod\n"
        );
    }
    let sent = fake.script.lock().unwrap().certificates.clone();
    let order = OrderedCertificate {
        dns: None,
        directory: "https://ca.test/dir".to_owned(),
        email: Some("ops@shop.test".to_owned()),
        directory_ca: CERTIFICATE.into(),
        domains: vec!["a.test".to_owned(), "b.test".to_owned()],
        method: AcmeMethod::TlsAlpn.into(),
    };
    assert_eq!(sent[0].acme, Some(order));
    let plain = OrderedCertificate {
        method: AcmeMethod::Http.into(),
        ..OrderedCertificate::default()
    };
    assert_eq!(sent[1].acme, Some(plain));
    assert!(
        sent.iter()
            .all(|request| request.certificate.is_empty() && request.private_key.is_empty())
    );

    for words in [
        "cert add shop --acme --cert c.pem --key k.pem",
        "cert add shop --acme --force",
        "cert add shop --domain a.test",
        "cert add shop --directory https://ca.test",
        "cert add shop --acme --challenge dns-02",
    ] {
        let outcome = fleet(words, &[&address])
            .directory(work_dir.path())
            .run()
            .await;
        assert_eq!(outcome.exit, Exit::Usage, "{words}");
    }

    let shown = fleet("cert show renewed", &[&address]).run().await;
    assert_eq!(
        shown.output, "-----BEGIN CERTIFICATE-----\n",
        "standard output has only PEM"
    );
    assert_eq!(shown.errors, "next order 2015-06-18 04:00:00+00:00\n");
    // The fake names this certificate after its ACME state: in `looked`, the CA is validating the
    // challenge.
    let not_issued = fleet("cert show looked", &[&address]).run().await;
    assert_eq!(not_issued.exit, Exit::Failed);
    assert_eq!(
        not_issued.errors,
        "error: certificate looked is not issued yet: the CA is validating the challenge\n"
    );
    let json = fleet("cert show looked -o json", &[&address]).run().await;
    assert_eq!(json.exit, Exit::Done, "{}", json.errors);
    let json: serde_json::Value = serde_json::from_str(&json.output).unwrap();
    assert_eq!(
        (&json["acme"]["state"], &json["chain"]),
        (&"looked".into(), &"".into())
    );
}
