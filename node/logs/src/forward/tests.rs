use std::sync::Arc;

use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpSocket},
};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::{Cursor, Stream};

const HEADER: &str = "<11>1 2015-06-09T01:55:25.000120Z n1 prod.shop web-7 8ef9d2f - ";

fn record(line: u32, text: &str) -> Record {
    Record {
        time_us: 1_433_814_925_000_120,
        stream: Stream::Err,
        release: "8ef9d2f".into(),
        service: "web".into(),
        group: "web".into(),
        frontend: "web-7".into(),
        text: text.into(),
        cursor: Cursor {
            line,
            ..Cursor::default()
        },
    }
}

/// Runs `test` while a forwarder sends log lines to the collector at `url`. `ca` is the PEM of the
/// certificate to trust, or empty.
async fn forward(protocol: &str, url: &str, ca: &str, test: impl AsyncFnOnce(&Forwarder)) {
    let headers = ["Authorization=Basic YQ==".to_owned()];
    let destination = Destination::new(protocol, url, ca, &headers).unwrap();
    let origin = Origin {
        node: "n1".into(),
        app: "shop".into(),
        environment: "prod".into(),
    };
    let forwarder = Forwarder::new(Progress::default());
    tokio::select! {
        never = forwarder.run(destination, &origin) => match never {},
        ended = timeout(Duration::from_secs(120), test(&forwarder)) => ended.unwrap(),
    }
}

async fn wait_for_progress(
    forwarder: &Forwarder,
    condition: impl Fn(&Progress) -> bool,
) -> Progress {
    let mut changes = forwarder.0.subscribe();
    let buffer = changes.wait_for(|buffer| condition(&buffer.progress)).await;
    buffer.unwrap().progress.clone()
}

async fn listen(scheme: &str) -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://{}", listener.local_addr().unwrap());
    (listener, url)
}

/// Reads one syslog frame, checks its header and returns its text.
async fn read_frame(stream: &mut BufReader<impl AsyncRead + Unpin>) -> String {
    let mut length = Vec::new();
    stream.read_until(b' ', &mut length).await.unwrap();
    let mut message = vec![0; str::from_utf8(&length).unwrap().trim().parse().unwrap()];
    stream.read_exact(&mut message).await.unwrap();
    let message = String::from_utf8(message).unwrap();
    message.strip_prefix(HEADER).expect(&message).to_owned()
}

#[tokio::test]
async fn syslog_over_tls_verifies_the_server() {
    let generate = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (server, other) = (generate(), generate());
    let pem = |certificate: &rcgen::Certificate| {
        let text = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, certificate.der());
        format!("\u{feff}-----BEGIN CERTIFICATE-----\r\n{text}\r\n-----END CERTIFICATE-----\r\n")
    };
    let key = PrivatePkcs8KeyDer::from(server.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(fleet_trust::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![server.cert.der().clone()], key.into());
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let (listener, url) = listen("tls").await;
    let accept = async || acceptor.accept(listener.accept().await.unwrap().0).await;

    forward("syslog", &url, &pem(&server.cert), async |forwarder| {
        forwarder.push(vec![record(1, "größe 5 <14>1")]).await;
        let mut stream = BufReader::new(accept().await.unwrap());
        assert_eq!(read_frame(&mut stream).await, "größe 5 <14>1");
        forwarder.push(vec![record(2, "same connection")]).await;
        assert_eq!(read_frame(&mut stream).await, "same connection");
    })
    .await;
    forward("syslog", &url, &pem(&other.cert), async |forwarder| {
        forwarder.push(vec![record(1, "private")]).await;
        assert!(accept().await.is_err());
        let progress = wait_for_progress(forwarder, |progress| progress.error.is_some()).await;
        assert_eq!(progress.sent, 0);
        assert!(progress.error.unwrap().contains("certificate"));
    })
    .await;
}

#[tokio::test]
async fn an_outage_drops_the_oldest_lines_and_counts_them() {
    // Connections are refused until the socket listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!("tcp://{}", socket.local_addr().unwrap());
    forward("syslog", &url, "", async |forwarder| {
        forwarder.push(vec![record(0, "first")]).await;
        wait_for_progress(forwarder, |progress| progress.error.is_some()).await;
        // A record counts as its text plus a fixed overhead, here 16 KiB in total, so 512 of them
        // fit in the buffer.
        let text = |line: u32| format!("{line:16128}");
        for line in 1..=600 {
            forwarder.push(vec![record(line, &text(line))]).await;
        }
        assert_eq!(forwarder.progress().dropped, 88);

        let listener = socket.listen(1).unwrap();
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        assert_eq!(read_frame(&mut stream).await, "first");
        for line in 89..=600 {
            assert_eq!(read_frame(&mut stream).await, text(line));
        }
        let progress = wait_for_progress(forwarder, |progress| progress.sent == 513).await;
        assert_eq!((progress.dropped, progress.error), (88, None));
        assert_eq!(progress.cursor.unwrap().line, 600);
    })
    .await;
}

/// An error of the collector is not enough to drop lines: `push` first waits for space.
#[tokio::test]
async fn a_full_buffer_waits_after_a_single_error() {
    let forwarder = Forwarder::new(Progress {
        error: Some("the collector rejected some lines".into()),
        ..Progress::default()
    });
    let large = || vec![record(1, &"x".repeat(BUFFER_BYTES / 2))];
    forwarder.push(large()).await;
    let take_batch = async { forwarder.0.send_modify(|b| drop(b.take(BATCH_BYTES))) };
    tokio::join!(biased; forwarder.push(large()), take_batch);
    assert_eq!(forwarder.progress().dropped, 0);
}

/// Responds to one OTLP request and returns its body.
async fn respond(listener: &TcpListener, status: u16, response: &str) -> Value {
    respond_at("/v1/logs", listener, status, response).await
}

async fn respond_at(path: &str, listener: &TcpListener, status: u16, response: &str) -> Value {
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    assert!(head.starts_with(&format!("POST {path} ")), "{head}");
    assert!(head.contains("authorization: Basic YQ==\r\n"), "{head}");
    let length = head
        .lines()
        .find_map(|l| l.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap().parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{response}");
    stream.write_all(response.as_bytes()).await.unwrap();
    serde_json::from_slice(&body).unwrap()
}

#[tokio::test]
async fn otlp_retries_temporary_errors_and_counts_rejected_lines() {
    let (listener, url) = listen("http").await;
    forward("otlp", &url, "", async |forwarder| {
        forwarder
            .push(vec![record(1, "\"a\""), record(2, "b")])
            .await;
        let body = respond(&listener, 503, "").await;
        assert_eq!(
            body["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0],
            json!({
                "timeUnixNano": "1433814925000120000",
                "body": {"stringValue": "\"a\""},
                "attributes": [{"key": "log.iostream", "value": {"stringValue": "stderr"}}],
            })
        );
        let partial = r#"{"partialSuccess": {"rejectedLogRecords": "1"}}"#;
        assert_eq!(respond(&listener, 200, partial).await, body);
        assert_eq!(
            wait_for_progress(forwarder, |p| p.sent > 0).await.dropped,
            1
        );

        forwarder.push(vec![record(3, "c")]).await;
        respond(&listener, 401, "").await;
        let progress = wait_for_progress(forwarder, |progress| progress.dropped == 2).await;
        assert_eq!(progress.sent, 1);
        assert!(progress.error.unwrap().contains("401"));
    })
    .await;
}

#[tokio::test]
async fn an_otlp_url_is_completed_only_if_the_collector_does_not_know_it() {
    let (listener, url) = listen("http").await;
    forward("otlp", &format!("{url}/otlp"), "", async |forwarder| {
        let requests = [
            &[("/otlp", 200)][..],
            &[("/otlp", 404), ("/otlp/v1/logs", 200)],
            &[("/otlp/v1/logs", 200)],
        ];
        for (line, requests) in (1..).zip(requests) {
            forwarder.push(vec![record(line, "a")]).await;
            for (path, status) in requests {
                respond_at(path, &listener, *status, "").await;
            }
            wait_for_progress(forwarder, |p| p.sent == u64::from(line)).await;
        }
    })
    .await;
}

#[test]
fn invalid_settings_are_refused() {
    use InvalidDestination::{Ca, Header, OtlpUrl, SyslogUrl};
    for (protocol, url, ca, header, expected) in [
        ("syslog", "tcp://[::1]:514", "", "a=b", None),
        ("syslog", "tcp+tls://localhost", "", "a=b", None),
        ("syslog", "localhost:514", "", "a=b", Some(SyslogUrl)),
        ("syslog", "udp://localhost", "", "a=b", Some(SyslogUrl)),
        ("syslog", "tcp://", "", "a=b", Some(SyslogUrl)),
        ("syslog", "tls://localhost", "text", "a=b", Some(Ca)),
        ("otlp", "tcp://localhost", "", "a=b", Some(OtlpUrl)),
        ("otlp", "http://u:p@localhost", "", "a=b", Some(OtlpUrl)),
        ("otlp", "http://localhost?key=1", "", "a=b", Some(OtlpUrl)),
        ("otlp", "http://localhost", "", "a", Some(Header)),
        ("otlp", "http://localhost", "", "a=b\nc=d", Some(Header)),
    ] {
        let result = Destination::new(protocol, url, ca, &[header.to_owned()]);
        assert_eq!(result.err(), expected, "{url} {header}");
    }
}
