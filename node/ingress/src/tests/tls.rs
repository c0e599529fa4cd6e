//! TLS termination.
//!
//! A mock upstream responds with its id.

mod acme;
pub(crate) mod certificates;
mod client;
mod metrics;

use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fleet_proto::internal as wire;
use rustls::{HandshakeKind, version};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use self::certificates::{TestCertificate, cluster_ca, tickets, with_certificates};
use self::client::{Client, get, get_h2};
use super::control::MockControl;
use super::harness::{HOST, Setup, TIMEOUT, environment, pool, start_ingress, table};
use super::mock_upstream::MockUpstream;

const STAGE: &str = "www.stage.shop.test";
const TLS_ALERT: u8 = 21;

/// Returns a route table with the environments prod and stage, which use the first and the second
/// element of `upstreams` and of the certificates `served`.
fn two_environments(
    version: u64,
    upstreams: &[&MockUpstream; 2],
    served: [&TestCertificate; 2],
) -> wire::RouteTable {
    let mut routes = table(version, &upstreams[..1]);
    let pool = pool("R1", &upstreams[1..]);
    let stage = environment("stage", &[(STAGE, "R1")], vec![pool]);
    routes.environments.push(stage);
    let [prod, stage] = served;
    let certificates = vec![
        cluster_ca().message,
        prod.to_message("prod"),
        stage.to_message("stage"),
    ];
    with_certificates(routes, &["prod", "stage"], certificates)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wider_wildcard_does_not_match_names_below_the_cluster_domain() {
    let upstream = MockUpstream::start(1).await;
    let wildcard_environment =
        environment("wide", &[("*.test", "R1")], vec![pool("R1", &[&upstream])]);
    let mut table = table(1, &[]);
    table.environments = vec![wildcard_environment];
    let table = with_certificates(table, &["self-signed"], vec![cluster_ca().message]);
    let (_control, ingress) = start_ingress(table).await;
    for (host, expected) in [
        ("other.test", 200),
        ("shop.test", 200),
        ("www.old.shop.test", 404),
    ] {
        assert_eq!(ingress.get(host, "/").await.0, expected, "{host}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trusted_proxy_may_use_one_connection_for_any_host() {
    let (a, b) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (prod, stage) = (
        TestCertificate::new(&[HOST]),
        TestCertificate::new(&[STAGE]),
    );
    let control = MockControl::start().await;
    let mut setup = Setup::new(&[&control]);
    setup.trusted = vec!["127.0.0.1".parse().unwrap()];
    let routes = two_environments(1, &[&a, &b], [&prod, &stage]);
    let ingress = setup.serve(&control, routes).await;
    let client = Client::trusting(&[&prod.der], &[&version::TLS13]);
    let stream = client.handshake(ingress.https, HOST).await.unwrap();
    assert_eq!(get(stream, STAGE, "/").await, (200, "2".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_name_selects_the_certificate() {
    let (a, b) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (prod, stage) = (
        TestCertificate::new(&[HOST]),
        TestCertificate::new(&[STAGE]),
    );
    let (_control, ingress) = start_ingress(two_environments(1, &[&a, &b], [&prod, &stage])).await;
    for (host, certificate, other, body) in
        [(HOST, &prod, &stage, "1"), (STAGE, &stage, &prod, "2")]
    {
        for versions in [&[&version::TLS13][..], &[&version::TLS12]] {
            let client = Client::trusting(&[&certificate.der], versions);
            let stream = client.handshake(ingress.https, host).await.unwrap();
            assert_eq!(get(stream, host, "/").await, (200, body.to_owned()));
            let wrong = Client::trusting(&[&other.der], versions);
            assert!(wrong.handshake(ingress.https, host).await.is_err());
        }
    }
    let client = Client::trusting(&[&prod.der], &[&version::TLS13]);
    let h2 = client
        .with_alpn(&["h2", "http/1.1"])
        .handshake(ingress.https, HOST)
        .await
        .unwrap();
    assert_eq!(h2.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    assert_eq!(get_h2(h2, HOST, "/").await, (200, "1".to_owned()));
    let h1 = client
        .with_alpn(&["http/1.1"])
        .handshake(ingress.https, HOST)
        .await
        .unwrap();
    assert_eq!(h1.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
    assert!(
        client
            .with_alpn(&["smtp"])
            .handshake(ingress.https, HOST)
            .await
            .is_err()
    );

    for received in a.requests().iter().chain(&b.requests()) {
        assert_eq!(received.headers["x-forwarded-proto"], "https");
        let port = ingress.https.port().to_string();
        assert_eq!(received.headers["x-forwarded-port"], *port);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_ca_covers_every_host_of_its_domain() {
    let upstream = MockUpstream::start(1).await;
    let ca = cluster_ca();
    let routes = with_certificates(table(1, &[&upstream]), &["gone"], vec![ca.message.clone()]);
    let (_control, ingress) = start_ingress(routes).await;
    let client = Client::trusting(&[&ca.der], &[&version::TLS13]);
    for host in [HOST, "a.www.prod.shop.test", "b.c.www.prod.shop.test"] {
        let stream = client.handshake(ingress.https, host).await.unwrap();
        assert_eq!(
            get(stream, host, "/").await,
            (200, "1".to_owned()),
            "{host}"
        );
    }
    // All unknown hosts share one certificate, and get a 404 page.
    let stream = client
        .handshake(ingress.https, "unknown.shop.test")
        .await
        .unwrap();
    assert_eq!(get(stream, "unknown.shop.test", "/").await.0, 404);
    // Without SNI, the certificate is valid for the cluster's domain.
    let without_sni = client
        .without_sni()
        .handshake(ingress.https, "unknown.shop.test")
        .await
        .unwrap();
    assert_eq!(get(without_sni, HOST, "/").await.0, 200);
    // The CA does not sign names outside its domain.
    assert!(
        client
            .handshake(ingress.https, "www.prod.other.test")
            .await
            .is_err()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_of_another_environment_than_the_sni_gets_421() {
    let (a, b) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (prod, stage) = (
        TestCertificate::new(&[HOST]),
        TestCertificate::new(&[STAGE]),
    );
    let (_control, ingress) = start_ingress(two_environments(1, &[&a, &b], [&prod, &stage])).await;
    let client = Client::trusting(&[&prod.der], &[&version::TLS13]);
    let handshake = || client.handshake(ingress.https, HOST);
    let (status, page) = get(handshake().await.unwrap(), STAGE, "/").await;
    assert_eq!(
        (status, page.contains("cannot be used for")),
        (421, true),
        "{page}"
    );
    let h2 = client
        .with_alpn(&["h2"])
        .handshake(ingress.https, HOST)
        .await
        .unwrap();
    assert_eq!(get_h2(h2, STAGE, "/").await.0, 421);
    let same_environment_host = "a.www.prod.shop.test";
    assert_eq!(
        get(handshake().await.unwrap(), same_environment_host, "/")
            .await
            .0,
        200,
        "another host of the same environment"
    );
    assert_eq!(
        get(handshake().await.unwrap(), "unknown.test", "/").await.0,
        404
    );
    assert!(
        b.requests().is_empty(),
        "the other environment got a request"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_http_is_redirected_if_enabled() {
    let (a, b) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (prod, stage) = (
        TestCertificate::new(&[HOST]),
        TestCertificate::new(&[STAGE]),
    );
    let mut routes = two_environments(1, &[&a, &b], [&prod, &stage]);
    routes.environments[0].redirect = true;
    let (_control, ingress) = start_ingress(routes).await;
    let mut client = ingress.connect().await;
    client.get(HOST, "/a?b=c").await;
    let response = client.response().await;
    let port = ingress.https.port();
    let location = format!("https://{HOST}:{port}/a?b=c");
    assert_eq!(
        (response.status, response.header("location")),
        (308, Some(&*location))
    );
    // The connection stays open, and the other environment is not redirected.
    client.get(STAGE, "/").await;
    assert_eq!(client.response().await.text(), "2");
    // HTTPS requests are not redirected.
    let client = Client::trusting(&[&prod.der], &[&version::TLS13]);
    let stream = client.handshake(ingress.https, HOST).await.unwrap();
    assert_eq!(get(stream, HOST, "/").await, (200, "1".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_public_https_port_can_differ_from_the_listener() {
    let (a, b) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let certificate = TestCertificate::new(&[HOST]);
    let mut routes = two_environments(
        1,
        &[&a, &b],
        [&certificate, &TestCertificate::new(&[STAGE])],
    );
    routes.environments[0].redirect = true;
    let control = MockControl::start().await;
    control.send_table(routes);
    let mut setup = Setup::new(&[&control]);
    setup.https_port = NonZeroU16::new(443);
    let ingress = setup.start();
    control.wait_until_applied(1).await;
    let mut client = ingress.connect().await;
    client.get(HOST, "/").await;
    let location = format!("https://{HOST}/");
    assert_eq!(client.response().await.header("location"), Some(&*location));
    // Apps get the public port, and use it in their links.
    let client = Client::trusting(&[&certificate.der], &[&version::TLS13]);
    let stream = client.handshake(ingress.https, HOST).await.unwrap();
    assert_eq!(get(stream, HOST, "/").await.0, 200);
    assert_eq!(a.requests()[0].headers["x-forwarded-port"], "443");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_replaced_a_hundred_times_under_load() {
    const REPLACEMENTS: usize = 100;
    let upstream = MockUpstream::start(1).await;
    let all: Arc<Vec<TestCertificate>> = Arc::new(
        (0..=REPLACEMENTS)
            .map(|_| TestCertificate::new(&[HOST]))
            .collect(),
    );
    let first = vec![cluster_ca().message, all[0].to_message("prod")];
    let (control, ingress) =
        start_ingress(with_certificates(table(1, &[&upstream]), &["prod"], first)).await;
    let ders: Vec<&[u8]> = all.iter().map(|certificate| &*certificate.der).collect();
    let client = Client::trusting(&ders, &[&version::TLS13, &version::TLS12]);
    // This connection stays open through all replacements.
    let before = client.handshake(ingress.https, HOST).await.unwrap();
    let (mut long_lived_sender, connection_task) = client::open(before).await;

    let (sent, applied) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let load = (0..4).map(|_| {
        let (client, all) = (client.clone(), Arc::clone(&all));
        let (sent, applied) = (Arc::clone(&sent), Arc::clone(&applied));
        let address = ingress.https;
        tokio::spawn(async move {
            let (mut handshakes, mut distinct_certificates) =
                (0_u32, std::collections::BTreeSet::new());
            while applied.load(Ordering::SeqCst) < REPLACEMENTS {
                let since = applied.load(Ordering::SeqCst);
                let stream = client
                    .handshake(address, HOST)
                    .await
                    .expect("a handshake failed");
                let until = sent.load(Ordering::SeqCst);
                let served = stream.get_ref().1.peer_certificates().unwrap()[0].to_vec();
                let served = all
                    .iter()
                    .position(|certificate| certificate.der == served)
                    .unwrap();
                // A handshake never gets a certificate that was replaced before it began.
                assert!(
                    (since..=until).contains(&served),
                    "{served} is not in {since}..={until}"
                );
                assert_eq!(get(stream, HOST, "/").await.0, 200);
                handshakes += 1;
                distinct_certificates.insert(served);
            }
            (handshakes, distinct_certificates.len())
        })
    });
    let load: Vec<_> = load.collect();
    for (n, certificate) in all.iter().enumerate().skip(1) {
        sent.store(n, Ordering::SeqCst);
        let version = n as u64 + 1;
        control.send_delta(wire::RouteDelta {
            base_generation: version - 1,
            generation: version,
            tls: Some(wire::TlsChange {
                upsert: vec![certificate.to_message("prod")],
                names: vec!["prod".to_owned(), "self-signed".to_owned()],
                tickets: Some(tickets(&[1, 2], 1)),
                answers: Vec::new(),
            }),
            ..wire::RouteDelta::default()
        });
        control.wait_until_applied(version).await;
        applied.store(n, Ordering::SeqCst);
        let response = client::request(&mut long_lived_sender, HOST, "/").await;
        assert_eq!(response, (200, "1".to_owned()));
    }
    let (mut handshakes, mut max) = (0, 0);
    for task in load {
        let (task_handshakes, distinct_certificates) = task.await.expect("a client failed");
        (handshakes, max) = (handshakes + task_handshakes, max.max(distinct_certificates));
    }
    assert!(
        handshakes > 20 && max > 5,
        "{handshakes} handshakes saw {max} certificates"
    );
    connection_task.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_certificate_falls_back_to_a_self_signed_one() {
    let upstream = MockUpstream::start(1).await;
    let (ca, certificate) = (cluster_ca(), TestCertificate::new(&[HOST]));
    let all = vec![ca.message.clone(), certificate.to_message("prod")];
    let (control, ingress) =
        start_ingress(with_certificates(table(1, &[&upstream]), &["prod"], all)).await;
    control.send_delta(wire::RouteDelta {
        base_generation: 1,
        generation: 2,
        tls: Some(wire::TlsChange {
            upsert: Vec::new(),
            names: vec!["self-signed".to_owned()],
            tickets: Some(tickets(&[1, 2], 1)),
            answers: Vec::new(),
        }),
        ..wire::RouteDelta::default()
    });
    control.wait_until_applied(2).await;
    let client = Client::trusting(&[&ca.der], &[&version::TLS13]);
    client.handshake(ingress.https, HOST).await.unwrap();
    // An invalid certificate also falls back to a self-signed one.
    let broken = wire::ServedCertificate {
        name: "prod".to_owned(),
        key: b"no key"[..].into(),
        ..certificate.to_message("prod")
    };
    control.send_table(with_certificates(
        table(3, &[&upstream]),
        &["prod"],
        vec![ca.message.clone(), broken],
    ));
    control.wait_until_applied(3).await;
    let stream = client.handshake(ingress.https, HOST).await.unwrap();
    assert_eq!(get(stream, HOST, "/").await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_resumed_at_another_ingress_across_a_key_rotation() {
    let upstream = MockUpstream::start(1).await;
    let certificate = TestCertificate::new(&[HOST]);
    let all = || vec![cluster_ca().message, certificate.to_message("prod")];
    let routes_with_keys = |version, ids: &[u64], encrypting_key_id| {
        let mut routes = with_certificates(table(version, &[&upstream]), &["prod"], all());
        routes.tls.as_mut().unwrap().tickets = Some(tickets(ids, encrypting_key_id));
        routes
    };
    let (_one, first) = start_ingress(routes_with_keys(1, &[1, 2], 1)).await;
    // Only the second ingress has received the key rotation.
    let (other, second) = start_ingress(routes_with_keys(1, &[1, 2, 3], 2)).await;
    for versions in [&[&version::TLS13][..], &[&version::TLS12]] {
        let client = || Client::trusting(&[&certificate.der], versions).with_resumption();
        let kind = async |client: &Client, address| {
            let stream = client.handshake(address, HOST).await.unwrap();
            let kind = stream.get_ref().1.handshake_kind();
            // TLS 1.3 sends tickets after the handshake.
            assert_eq!(get(stream, HOST, "/").await.0, 200);
            kind
        };
        let (first_client, second_client) = (client(), client());
        assert_eq!(
            kind(&first_client, first.https).await,
            Some(HandshakeKind::Full)
        );
        assert_eq!(
            kind(&first_client, second.https).await,
            Some(HandshakeKind::Resumed)
        );
        assert_eq!(
            kind(&second_client, second.https).await,
            Some(HandshakeKind::Full)
        );
        assert_eq!(
            kind(&second_client, first.https).await,
            Some(HandshakeKind::Resumed)
        );
    }
    let client = Client::trusting(&[&certificate.der], &[&version::TLS13]).with_resumption();
    let stream = client.handshake(first.https, HOST).await.unwrap();
    assert_eq!(get(stream, HOST, "/").await.0, 200);
    other.send_table(routes_with_keys(2, &[2, 3, 4], 3));
    other.wait_until_applied(2).await;
    let stream = client.handshake(second.https, HOST).await.unwrap();
    let kind = stream.get_ref().1.handshake_kind();
    assert_eq!(
        kind,
        Some(HandshakeKind::Full),
        "the ticket's key was removed"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_saved_in_a_private_file_and_survive_a_restart() {
    use std::os::unix::fs::PermissionsExt as _;
    let upstream = MockUpstream::start(1).await;
    let control = MockControl::start().await;
    let certificate = TestCertificate::new(&[HOST]);
    let all = vec![cluster_ca().message, certificate.to_message("prod")];
    control.send_table(with_certificates(table(7, &[&upstream]), &["prod"], all));
    let setup = Setup::new(&[&control]);
    let first = setup.start();
    control.wait_until_applied(7).await;
    drop(control);
    first.kill().await;
    let second = setup.start();
    let client = Client::trusting(&[&certificate.der], &[&version::TLS13]);
    let stream = client.handshake(second.https, HOST).await.unwrap();
    assert_eq!(get(stream, HOST, "/").await, (200, "1".to_owned()));
    let mode = std::fs::metadata(&second.table)
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[tokio::test(flavor = "multi_thread")]
async fn https_fails_without_routes_in_plain_text_or_with_the_wrong_ca() {
    let setup = Setup::new(&[]);
    let ingress = setup.start();
    let client = Client::trusting(&[], &[&version::TLS13]);
    assert!(
        client.handshake(ingress.https, HOST).await.is_err(),
        "there is no certificate"
    );
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(with_certificates(
        table(1, &[&upstream]),
        &[""],
        vec![cluster_ca().message],
    ))
    .await;
    let mut plain = TcpStream::connect(ingress.https).await.unwrap();
    plain
        .write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        .await
        .unwrap();
    let mut response = Vec::new();
    let read = tokio::time::timeout(TIMEOUT, plain.read_to_end(&mut response)).await;
    let _ = read.expect("the connection is closed");
    assert!(
        response
            .first()
            .is_none_or(|record_type| *record_type == TLS_ALERT),
        "an alert or nothing: {response:?}"
    );
    assert!(upstream.requests().is_empty());
    // The CA of another cluster with the same domain does not validate the certificate.
    let other = Client::trusting(&[&cluster_ca().der], &[&version::TLS13]);
    assert!(other.handshake(ingress.https, HOST).await.is_err());
}
