//! ACME challenges.
//!
//! A mock upstream responds with its id.

use std::sync::Arc;

use fleet_proto::internal as wire;
use fleet_trust::sha256;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme, version};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::certificates::{TestCertificate, cluster_ca, with_certificates};
use super::client::{Client, get};
use crate::tests::harness::{HOST, TIMEOUT, start_ingress, table};
use crate::tests::mock_upstream::MockUpstream;

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/page";

/// Returns a table in which prod redirects to HTTPS and has a pending challenge of each type.
fn with_challenges(upstream: &MockUpstream, prod: &TestCertificate) -> wire::RouteTable {
    let certificates = vec![cluster_ca().message, prod.to_message("prod")];
    let mut routes = with_certificates(table(1, &[upstream]), &["prod"], certificates);
    routes.environments[0].redirect = true;
    let challenge = |token: &str, tls_alpn| wire::AcmeAnswer {
        dns_name: String::new(),
        dns_value: String::new(),
        host: HOST.to_owned(),
        token: token.to_owned(),
        proof: format!("{token}.thumb"),
        tls_alpn,
    };
    if let Some(tls) = &mut routes.tls {
        tls.answers = vec![challenge("page", false), challenge("alpn", true)];
    }
    routes
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http_challenge_precedes_redirects_maintenance_and_routing() {
    let upstream = MockUpstream::start(1).await;
    let prod = TestCertificate::new(&[HOST]);
    for maintenance in [false, true] {
        let mut routes = with_challenges(&upstream, &prod);
        routes.environments[0].maintenance = maintenance;
        let (_control, ingress) = start_ingress(routes).await;
        let expected = (200, "page.thumb".to_owned());
        // The challenge is answered for any host, over both HTTP and HTTPS.
        for host in [HOST, "unknown.test"] {
            assert_eq!(ingress.get(host, CHALLENGE_PATH).await, expected, "{host}");
        }
        let client = Client::trusting(&[&prod.der], &[&version::TLS13]);
        let stream = client.handshake(ingress.https, HOST).await.unwrap();
        assert_eq!(get(stream, HOST, CHALLENGE_PATH).await, expected);
        // An unknown token is handled like any other request.
        let (status, _) = ingress.get(HOST, "/.well-known/acme-challenge/other").await;
        assert_eq!(status, 308);
        let stream = client.handshake(ingress.https, HOST).await.unwrap();
        let forwarded = get(stream, HOST, "/.well-known/acme-challenge/other").await;
        match maintenance {
            true => assert_eq!(forwarded.0, 503),
            false => assert_eq!(forwarded, (200, "1".to_owned())),
        }
    }
    let lines: Vec<_> = upstream
        .requests()
        .iter()
        .map(|received| received.line.clone())
        .collect();
    assert_eq!(lines, ["GET /.well-known/acme-challenge/other"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_the_certificate_does_not_cover_is_not_redirected() {
    let upstream = MockUpstream::start(1).await;
    let (ca, other) = (cluster_ca(), TestCertificate::new(&["other.test"]));
    let certificates = vec![ca.message.clone(), other.to_message("prod")];
    let mut routes = with_certificates(table(1, &[&upstream]), &["prod"], certificates);
    routes.environments[0].redirect = true;
    let (_control, ingress) = start_ingress(routes).await;
    assert_eq!(ingress.get(HOST, "/").await, (200, "1".to_owned()));
    // The host gets a certificate from the cluster's CA instead.
    let client = Client::trusting(&[&ca.der], &[&version::TLS13]);
    let stream = client.handshake(ingress.https, HOST).await.unwrap();
    assert_eq!(get(stream, HOST, "/").await, (200, "1".to_owned()));
}

/// When the ingress answers an upgrade request itself, with a redirect or a challenge response, the
/// connection must close, because the ingress stops checking message framing after an upgrade
/// request.
#[tokio::test(flavor = "multi_thread")]
async fn an_intercepted_upgrade_request_closes_the_connection() {
    let upstream = MockUpstream::start(1).await;
    let prod = TestCertificate::new(&[HOST]);
    let (_control, ingress) = start_ingress(with_challenges(&upstream, &prod)).await;
    for (path, status) in [("/", 308), (CHALLENGE_PATH, 200)] {
        let mut client = ingress.connect().await;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\nUpgrade: x\r\n\r\n");
        client.send(request.repeat(2)).await;
        let response = client.response().await;
        assert_eq!(
            (response.status, response.header("connection")),
            (status, Some("close"))
        );
        assert!(
            client.response_or_close().await.is_none(),
            "{path}: a second response"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alpn_challenge_serves_its_certificate_and_closes() {
    let upstream = MockUpstream::start(1).await;
    let prod = TestCertificate::new(&[HOST]);
    let (_control, ingress) = start_ingress(with_challenges(&upstream, &prod)).await;
    let address = ingress.https;
    let handshake = |host: &'static str, protocols: &'static [&'static str]| {
        acme_handshake(address, host, protocols)
    };
    let mut stream = handshake(HOST, &["acme-tls/1"]).await.unwrap();
    let session = stream.get_ref().1;
    assert_eq!(session.alpn_protocol(), Some(&b"acme-tls/1"[..]));
    let [served] = session.peer_certificates().unwrap() else {
        panic!("expected exactly one certificate");
    };
    let digest = sha256(b"alpn.thumb");
    assert!(served.windows(32).any(|window| window == digest));
    let mut rest = Vec::new();
    let read_result = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut rest)).await;
    assert_eq!(read_result.expect("the connection is closed").unwrap(), 0);

    // A host without a pending challenge gets a TLS alert.
    assert!(handshake("stage.shop.test", &["acme-tls/1"]).await.is_err());
    // A client that also offers another protocol is treated as a normal client.
    let stream = handshake(HOST, &["acme-tls/1", "http/1.1"]).await.unwrap();
    let session = stream.get_ref().1;
    assert_eq!(session.alpn_protocol(), Some(&b"http/1.1"[..]));
    assert_eq!(session.peer_certificates().unwrap()[0].to_vec(), prod.der);
    assert!(upstream.requests().is_empty());
}

/// Performs a handshake without verifying the certificate, as an ACME server does.
async fn acme_handshake(
    address: std::net::SocketAddr,
    host: &str,
    protocols: &[&str],
) -> std::io::Result<TlsStream<TcpStream>> {
    let provider = fleet_trust::provider();
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate))
        .with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|p| p.as_bytes().to_vec()).collect();
    let host = ServerName::try_from(host.to_owned()).unwrap();
    let tcp = TcpStream::connect(address).await?;
    let handshake = TlsConnector::from(Arc::new(config)).connect(host, tcp);
    tokio::time::timeout(TIMEOUT, handshake)
        .await
        .expect("the handshake finishes")
}

/// The tests inspect the certificate themselves.
#[derive(Debug)]
struct AcceptAnyCertificate;

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![
            SignatureScheme::ECDSA_NISTP256_SHA256,
            SignatureScheme::RSA_PSS_SHA256,
        ]
    }
}
