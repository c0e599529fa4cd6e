//! HTTP/2 upstreams, such as gRPC servers.
//!
//! A mock upstream responds with its id. At `/count` it responds with the number of body bytes and
//! the number of trailers. The status reports of the ingress list an upstream as `busy` while it
//! has requests in flight.

use std::time::Duration;

use bytes::Bytes;
use fleet_proto::internal as wire;
use fleet_proto::internal::backend::Protocol;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::harness::{HOST, Ingress, TIMEOUT, start_ingress, table};
use super::http2_frames::{
    DATA, END_HEADERS, HEADERS, RST_STREAM, SETTINGS, frame, header_block, read_frame,
};
use super::mock_upstream::MockUpstream;

type BodyFrame = Result<Frame<Bytes>, std::io::Error>;
type StreamedBody = StreamBody<ReceiverStream<BodyFrame>>;

/// Connects with HTTP/2 prior knowledge.
pub(super) async fn client<B>(ingress: &Ingress) -> SendRequest<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let stream = TcpStream::connect(ingress.address).await.unwrap();
    let builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

fn request<B>(path: &str, body: B) -> Request<B> {
    Request::post(format!("http://{HOST}{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(body)
        .unwrap()
}

/// Returns a request, and the sender for its body frames.
fn streamed_request(path: &str) -> (mpsc::Sender<BodyFrame>, Request<StreamedBody>) {
    let (sender, frames) = mpsc::channel(1);
    (
        sender,
        request(path, StreamBody::new(ReceiverStream::new(frames))),
    )
}

fn data(text: &'static str) -> BodyFrame {
    Ok(Frame::data(Bytes::from_static(text.as_bytes())))
}

async fn next_data(response: &mut Response<Incoming>) -> Bytes {
    let frame = tokio::time::timeout(TIMEOUT, response.body_mut().frame()).await;
    let frame = frame
        .expect("a frame in time")
        .expect("not the end")
        .unwrap();
    frame.into_data().expect("data")
}

#[tokio::test(flavor = "multi_thread")]
async fn request_and_response_bodies_overlap_and_trailers_pass_both_ways() {
    let upstream = MockUpstream::with_protocol(1, Protocol::Http2).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = client(&ingress).await;
    let (sender, request) = streamed_request("/echo");
    let pending = tokio::spawn(client.send_request(request));
    sender.send(data("one")).await.unwrap();
    let mut response = pending.await.unwrap().unwrap();
    assert_eq!(next_data(&mut response).await, "one");
    // The request body continues after the response has started.
    sender.send(data("two")).await.unwrap();
    assert_eq!(next_data(&mut response).await, "two");
    let name = HeaderName::from_static("grpc-status");
    let trailers = HeaderMap::from_iter([(name.clone(), HeaderValue::from_static("0"))]);
    sender
        .send(Ok(Frame::trailers(trailers.clone())))
        .await
        .unwrap();
    drop(sender);
    let rest = response.into_body().collect().await.unwrap();
    assert_eq!(rest.trailers(), Some(&trailers));

    let received = &upstream.requests()[0];
    assert_eq!(received.line, "POST /echo");
    assert_eq!(received.headers["te"], "trailers");
    assert_eq!(received.headers["x-forwarded-host"], HOST);
    for removed in ["connection", "transfer-encoding", "upgrade"] {
        assert!(!received.headers.contains_key(removed), "{removed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http_1_client_reaches_an_http_2_upstream() {
    let upstream = MockUpstream::with_protocol(1, Protocol::Http2).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    for _ in 0..3 {
        client.get(HOST, "/").await;
        assert_eq!(client.response().await.text(), "1");
        let body = "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
        client
            .send(format!("POST /count HTTP/1.1\r\nHost: {HOST}\r\n{body}"))
            .await;
        assert_eq!(client.response().await.text(), "5 0");
    }
    // HTTP/2 has no upgrades, so this is forwarded as an ordinary request.
    client
        .send(format!(
            "GET / HTTP/1.1\r\nHost: {HOST}\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
        ))
        .await;
    assert_eq!(client.response().await.status, 200);
    client.wait_for_close().await;
    assert_eq!(upstream.connections(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_requests_share_few_connections_and_keep_the_upstream_busy() {
    const CALLS: usize = 150;
    let (upstream, next) = (
        MockUpstream::with_protocol(1, Protocol::Http2).await,
        MockUpstream::with_protocol(2, Protocol::Http2).await,
    );
    let (control, ingress) = start_ingress(table(1, &[&upstream])).await;
    // Two clients, because each is limited to 100 streams.
    let mut clients = [client(&ingress).await, client(&ingress).await];
    let mut calls = Vec::new();
    for call in 0..CALLS {
        let client = &mut clients[call % 2];
        client.ready().await.unwrap();
        calls.push(tokio::spawn(
            client.send_request(request("/blocked", Empty::new())),
        ));
    }
    upstream.wait_for_requests(CALLS).await;
    let connections = upstream.connections();
    assert!((2..=4).contains(&connections), "{connections} connections");

    // The new table does not affect the open calls, and the upstream is reported as busy until the
    // last one ends.
    control.send_table(table(2, &[&next]));
    assert_eq!(control.wait_until_applied(2).await.busy, [1]);
    // Cancelling one call does not affect the others on its connection.
    calls.pop().expect("calls").abort();
    upstream.unblock();
    for call in calls {
        assert_eq!(call.await.unwrap().unwrap().status(), 200);
    }
    control.next_status(|status| status.busy.is_empty()).await;
    let mut client = client(&ingress).await;
    let response = client
        .send_request(request("/", Empty::new()))
        .await
        .unwrap();
    assert_eq!(
        response.into_body().collect().await.unwrap().to_bytes(),
        "2"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_client_gets_unavailable_if_the_upstream_is_down() {
    let mut upstream = MockUpstream::with_protocol(1, Protocol::Http2).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    upstream.kill().await;
    let mut client = client(&ingress).await;
    let response = client.send_request(request("/call", Empty::<Bytes>::new()));
    let response = tokio::time::timeout(TIMEOUT, response)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(response.headers()["grpc-status"], "14");
    assert_eq!(response.headers()["content-type"], "application/grpc");
    assert!(response.body().is_end_stream());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_group_can_have_its_own_response_timeout() {
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let upstream = MockUpstream::with_protocol(1, protocol).await;
        let mut table = table(1, &[&upstream]);
        table.environments[0].pools[0].response_timeout_ms = 5_000;
        let (_control, ingress) = start_ingress(table).await;
        let started_at = std::time::Instant::now();
        assert_eq!(ingress.get(HOST, "/blocked").await.0, 504, "{protocol:?}");
        assert!(started_at.elapsed() >= Duration::from_secs(5));
        assert_eq!(ingress.get(HOST, "/").await.0, 200, "{protocol:?}");
    }
}

/// Returns a listener on which the test acts as the upstream, and a table that routes to it.
pub(super) async fn manual_upstream(protocol: Protocol) -> (TcpListener, wire::RouteTable) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut routes = table(1, &[]);
    routes.environments[0].pools[0].backends = vec![wire::Backend {
        frontend_id: 1,
        address: listener.local_addr().unwrap().to_string(),
        protocol: protocol.into(),
        ..Default::default()
    }];
    (listener, routes)
}

fn reset_without_error() -> Vec<u8> {
    frame(RST_STREAM, 0, 1, &0u32.to_be_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_response_is_not_forwarded_as_complete() {
    let (listener, routes) = manual_upstream(Protocol::Http2).await;
    let (_control, ingress) = start_ingress(routes).await;
    let mut client = ingress.connect().await;
    client.get(HOST, "/").await;
    let (mut upstream, _) = listener.accept().await.unwrap();
    let mut preface = [0; 24];
    upstream.read_exact(&mut preface).await.unwrap();
    upstream
        .write_all(&frame(SETTINGS, 0, 0, &[]))
        .await
        .unwrap();
    while read_frame(&mut upstream).await.0 != HEADERS {}
    // 0x88 is `:status 200` in HPACK's static table.
    let mut partial_message = frame(HEADERS, END_HEADERS, 1, &[0x88]);
    partial_message.extend(frame(DATA, 0, 1, b"half"));
    partial_message.extend(reset_without_error());
    upstream.write_all(&partial_message).await.unwrap();
    let head = client.read_until(b"\r\n\r\n").await.unwrap();
    assert!(head.starts_with(b"HTTP/1.1 200"));
    assert_eq!(client.chunk().await.unwrap(), b"half");
    assert_eq!(
        client.read_until(b"\r\n").await,
        None,
        "the truncated body was terminated normally"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_upload_is_not_forwarded_as_complete() {
    let (listener, routes) = manual_upstream(Protocol::Http1).await;
    let (_control, ingress) = start_ingress(routes).await;
    let mut client = TcpStream::connect(ingress.address).await.unwrap();
    let mut partial_message = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    partial_message.extend(frame(SETTINGS, 0, 0, &[]));
    partial_message.extend(frame(HEADERS, END_HEADERS, 1, &header_block("/")));
    partial_message.extend(frame(DATA, 0, 1, b"half"));
    client.write_all(&partial_message).await.unwrap();
    let (mut upstream, _) = listener.accept().await.unwrap();
    let mut received = Vec::new();
    while !received.ends_with(b"half\r\n") {
        assert!(upstream.read_buf(&mut received).await.unwrap() > 0);
    }
    client.write_all(&reset_without_error()).await.unwrap();
    let mut rest = Vec::new();
    let read_result = tokio::time::timeout(TIMEOUT, upstream.read_to_end(&mut rest)).await;
    // The close may arrive as a TCP reset.
    drop(read_result.expect("an end"));
    assert_eq!(rest, b"", "the truncated body was terminated normally");
}
