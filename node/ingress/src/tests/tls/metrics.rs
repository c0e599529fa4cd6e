//! TLS in metrics and in the access log.

use rustls::version;

use super::certificates::{TestCertificate, cluster_ca, tickets, with_certificates};
use super::client::{Client, get, get_h2};
use crate::tests::harness::{HOST, table};
use crate::tests::mock_upstream::MockUpstream;
use crate::tests::observability::ObservedIngress;

#[tokio::test(flavor = "multi_thread")]
async fn handshakes_are_counted_by_result_and_the_tls_version_is_logged() {
    let upstream = MockUpstream::start(1).await;
    let certificate = TestCertificate::new(&[HOST]);
    let mut routes = with_certificates(
        table(1, &[&upstream]),
        &["prod"],
        vec![cluster_ca().message, certificate.to_message("prod")],
    );
    // Session resumption needs ticket keys: here the keys 1 and 2, of which 1 encrypts.
    routes.tls.as_mut().unwrap().tickets = Some(tickets(&[1, 2], 1));
    let (_control, observed) = ObservedIngress::start(routes).await;
    let https = observed.ingress.https;
    let client = Client::trusting(&[&certificate.der], &[&version::TLS13]).with_resumption();
    for _ in 0..2 {
        let stream = client.handshake(https, HOST).await.unwrap();
        assert_eq!(get(stream, HOST, "/").await.0, 200);
    }
    // This client does not trust the server's certificate.
    let untrusting_client =
        Client::trusting(&[&TestCertificate::new(&[HOST]).der], &[&version::TLS12]);
    assert!(untrusting_client.handshake(https, HOST).await.is_err());

    let other = Client::trusting(&[&certificate.der], &[&version::TLS12]).with_alpn(&["h2"]);
    let stream = other.handshake(https, HOST).await.unwrap();
    assert_eq!(get_h2(stream, HOST, "/").await.0, 200);

    let metrics = observed
        .metrics(|metrics| metrics["fleet_ingress_tls_handshakes_total"].sum(&[]) >= 4.0)
        .await;
    let handshake_count =
        |result| metrics["fleet_ingress_tls_handshakes_total"].sum(&[("result", result)]);
    assert_eq!(
        ["full", "resumed", "failed"].map(handshake_count),
        [2.0, 1.0, 1.0]
    );
    let lines = observed.log_lines(3).await;
    let describe = |line: &serde_json::Value| {
        format!("{} {} {}", line["scheme"], line["tls"], line["protocol"])
    };
    let http1_line = r#""https" "TLSv1.3" "HTTP/1.1""#;
    let http2_line = r#""https" "TLSv1.2" "HTTP/2""#;
    // Sort the lines: each is written after its response, so they can be out of order.
    let mut lines: Vec<_> = lines.iter().map(describe).collect();
    lines.sort();
    assert_eq!(lines, [http2_line, http1_line, http1_line]);
}
