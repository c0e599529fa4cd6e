//! Request bodies that are buffered before an upstream is selected.
//!
//! At `/count`, a mock upstream responds with the number of body bytes and the number of trailers.
//! The status reports of the ingress list an upstream as `busy` while it has requests in flight.

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::balancer_ports::fixture::wait_until;
use super::control::MockControl;
use super::harness::{HOST, Ingress, Setup, TIMEOUT, start_ingress, table, unbuffered_table};
use super::mock_upstream::MockUpstream;
use crate::BufferLimits;
use crate::config::has_space;

fn head(path: &str, length: usize, extra_headers: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: {length}\r\n{extra_headers}\r\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upstream_is_chosen_when_the_body_is_complete() {
    for length in [2, 1 << 20] {
        let (old, new) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
        let (control, ingress) = start_ingress(table(1, &[&old])).await;
        let mut client = ingress.connect().await;
        client
            .send(head("/count", length, "Expect: 100-continue\r\n"))
            .await;
        assert_eq!(client.response().await.status, 100);
        client.send(vec![b'x'; length - 1]).await;
        control.send_table(table(2, &[&new]));
        assert_eq!(control.wait_until_applied(2).await.busy, [0; 0]);
        client.send("x").await;
        assert_eq!(client.response().await.text(), format!("{length} 0"));
        assert_eq!(old.requests().len(), 0);
        assert!(!new.requests()[0].headers.contains_key("expect"));
    }
}

/// Asserts that a body comes back unchanged over HTTP/1.1 and HTTP/2.
async fn echo(ingress: &Ingress, length: usize) {
    let body: Bytes = (0..length).map(|at| (at % 251) as u8).collect();
    let request = || {
        let request = Request::post(format!("http://{HOST}/echo")).header("host", HOST);
        request.body(Full::new(body.clone())).unwrap()
    };
    let io = TokioIo::new(TcpStream::connect(ingress.address).await.unwrap());
    let (mut http1, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    tokio::spawn(connection);
    let mut http2 = super::http2::client(ingress).await;
    let echoes = async {
        let first = http1.send_request(request()).await.unwrap().collect().await;
        let second = http2.send_request(request()).await.unwrap().collect().await;
        [first, second].map(|echoed| echoed.unwrap().to_bytes())
    };
    let echoes = tokio::time::timeout(TIMEOUT, echoes).await.unwrap();
    assert!(echoes == [body.clone(), body], "{length} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_arrive_unchanged_however_little_space_there_is() {
    let upstream = MockUpstream::start(1).await;
    for (memory, disk) in [
        (64 << 20, 1 << 30),
        (0, 1 << 30),
        (64 << 20, 200_000),
        (0, 0),
    ] {
        let control = MockControl::start().await;
        let mut setup = Setup::new(&[&control]);
        setup.buffers = BufferLimits { memory, disk };
        let ingress = setup.serve(&control, table(1, &[&upstream])).await;
        for length in [1, 100_000, 1_000_003] {
            echo(&ingress, length).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_space_or_after_a_write_error_the_rest_is_streamed() {
    for (disk, writable) in [(100_000, true), (1 << 30, false)] {
        let (control, upstream) = (MockControl::start().await, MockUpstream::start(1).await);
        let mut setup = Setup::new(&[&control]);
        setup.buffers.disk = disk;
        let ingress = setup.serve(&control, table(1, &[&upstream])).await;
        if !writable {
            // Make writes fail by replacing the directory of the buffer files with a file. This can
            // take several attempts, because the ingress also saves its route table there.
            let directory = ingress.table.parent().unwrap();
            wait_until(async || {
                let _ = std::fs::remove_dir_all(directory);
                std::fs::write(directory, "").is_ok()
            })
            .await;
        }
        let mut client = ingress.connect().await;
        client.send(head("/count", 500_001, "")).await;
        client.send(vec![b'x'; 500_000]).await;
        upstream.wait_for_requests(1).await;
        client.send("x").await;
        assert_eq!(client.response().await.text(), "500001 0");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_is_streamed_if_buffering_is_off_or_it_is_chunked_grpc_or_over_1_gib() {
    let upstream = MockUpstream::start(1).await;
    let chunked =
        format!("POST /echo HTTP/1.1\r\nHost: {HOST}\r\nTransfer-Encoding: chunked\r\n\r\n");
    let grpc = head("/echo", 9, "Content-Type: application/grpc-web\r\n");
    for (routes, request) in [
        (
            unbuffered_table(1, &[&upstream]),
            head("/echo", 9, "") + "x",
        ),
        (table(1, &[&upstream]), chunked + "1\r\nx\r\n"),
        (table(1, &[&upstream]), grpc + "x"),
        (
            table(1, &[&upstream]),
            head("/echo", (1 << 30) + 1, "") + "x",
        ),
    ] {
        let (_control, ingress) = start_ingress(routes).await;
        let mut client = ingress.connect().await;
        client.send(&request).await;
        let response = client.final_response(true).await.unwrap();
        assert_eq!(response.status, 200, "{request}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_will_be_refused_is_not_buffered() {
    let mut routes = table(1, &[]);
    routes.environments[0].maintenance = true;
    let (_control, ingress) = start_ingress(routes).await;
    for (host, status) in [(HOST, 503), ("other.test", 404)] {
        let mut client = ingress.connect().await;
        client.send(head("/", 9, "").replace(HOST, host)).await;
        assert_eq!(client.response().await.status, status);
    }
}

/// The reserve is the disk space that a node keeps free: a tenth of the disk, up to 2 GiB.
#[test]
fn the_disk_reserve_is_not_available_for_buffers() {
    let file = tempfile::tempfile().unwrap();
    let stat = rustix::fs::fstatvfs(&file).unwrap();
    let (total, free) = (stat.f_blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize);
    let half_the_reserve = (total / 10).min(2 << 30) / 2;
    assert!(has_space(&file, 1).unwrap());
    assert!(!has_space(&file, free - half_the_reserve).unwrap());
}
