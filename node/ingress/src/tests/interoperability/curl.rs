//! curl as the client.
//!
//! At `/count`, a mock upstream responds with the number of body bytes and the number of trailers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use fleet_proto::internal::backend::Protocol;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};

use super::{command, installed, output};
use crate::tests::harness::{HOST, start_ingress, table};
use crate::tests::http2::manual_upstream;
use crate::tests::mock_upstream::MockUpstream;
use crate::tests::raw_connection::RawConnection;
use crate::tests::upstreams::{EARLY_HINTS, FINAL_RESPONSE};

const HTTP_1: &str = "--http1.1";
const HTTP_2: &str = "--http2-prior-knowledge";

fn curl(version: &str, address: SocketAddr, path: &str) -> Command {
    let mut curl = command("curl");
    curl.args([
        "-sS",
        "--noproxy",
        "*",
        version,
        "-H",
        &format!("Host: {HOST}"),
    ]);
    curl.arg(format!("http://{address}{path}"));
    curl
}

#[tokio::test(flavor = "multi_thread")]
async fn interim_responses_arrive_over_http_1_and_http_2() {
    if !installed(&["curl"]) {
        return;
    }
    for version in [HTTP_1, HTTP_2] {
        let (listener, routes) = manual_upstream(Protocol::Http1).await;
        let (_control, ingress) = start_ingress(routes).await;
        let mut curl = curl(version, ingress.address, "/");
        curl.args([
            "-i",
            "-d",
            "body",
            "-H",
            "Expect: 100-continue",
            "--expect100-timeout",
            "60",
        ]);
        let upstream = async {
            let mut upstream = RawConnection::accept(&listener).await;
            upstream.read_until(b"\r\n\r\nbody").await.unwrap();
            upstream.send([EARLY_HINTS, FINAL_RESPONSE].concat()).await;
        };
        let (stdout, ()) = tokio::join!(output(&mut curl), upstream);
        let heads = stdout.lines().filter(|line| line.starts_with("HTTP/"));
        let statuses: Vec<_> = heads.filter_map(|line| line.split(' ').nth(1)).collect();
        assert_eq!(statuses, ["100", "103", "200"], "{stdout}");
        assert!(stdout.contains("link: </a.css>; rel=preload"), "{stdout}");
    }
}

/// Forwards one direction of a simulated network path with a round-trip time of 100 ms. As in
/// Linux, the congestion window starts at ten segments, doubles with each round trip, and is capped
/// at 4 MiB.
async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    const ONE_WAY: Duration = Duration::from_millis(50);
    const INITIAL_WINDOW: usize = 14_600;
    let window = Arc::new(Semaphore::new(INITIAL_WINDOW));
    let (packets, mut packet_receiver) = mpsc::unbounded_channel::<(Instant, BytesMut)>();
    let acknowledged = Arc::clone(&window);
    tokio::spawn(async move {
        let mut size = INITIAL_WINDOW;
        while let Some((sent, packet)) = packet_receiver.recv().await {
            if sent.elapsed() < ONE_WAY {
                sleep_until(sent + ONE_WAY).await;
            }
            to.write_all(&packet).await?;
            let growth = packet.len().min((4 << 20) - size);
            size += growth;
            let (window, at) = (Arc::clone(&acknowledged), Instant::now() + ONE_WAY);
            tokio::spawn(async move {
                sleep_until(at).await;
                window.add_permits(packet.len() + growth);
            });
        }
        io::Result::Ok(())
    });
    loop {
        let mut packet = BytesMut::with_capacity(INITIAL_WINDOW);
        let length = from.read_buf(&mut packet).await?;
        window.acquire_many(length as u32).await.unwrap().forget();
        if length == 0 || packets.send((Instant::now(), packet)).is_err() {
            return Ok(());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_with_high_latency_over_http_2_take_less_than_three_times_as_long() {
    const LENGTH: u64 = 32 << 20;
    if !installed(&["curl"]) {
        return;
    }
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(LENGTH).unwrap();
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut seconds = Vec::new();
    for version in [HTTP_1, HTTP_2] {
        let mut curl = curl(version, relay.local_addr().unwrap(), "/count");
        // An empty `Expect:` stops curl from waiting for a 100 response. `-w` appends the duration
        // in seconds to the output.
        curl.args(["-H", "Expect:", "-w", " %{time_total}", "-T"])
            .arg(file.path());
        let connect = async {
            let (client_side, _) = relay.accept().await.unwrap();
            let ingress_side = TcpStream::connect(ingress.address).await.unwrap();
            client_side
                .set_nodelay(true)
                .and(ingress_side.set_nodelay(true))
                .unwrap();
            let (client_side, ingress_side) = (client_side.into_split(), ingress_side.into_split());
            tokio::spawn(delay(client_side.0, ingress_side.1));
            tokio::spawn(delay(ingress_side.0, client_side.1));
        };
        let (stdout, ()) = tokio::join!(output(&mut curl), connect);
        let time = stdout.strip_prefix(&format!("{LENGTH} 0 ")).expect(&stdout);
        seconds.push(time.replace(',', ".").parse::<f64>().unwrap());
    }
    println!("HTTP/1.1: {} s, HTTP/2: {} s", seconds[0], seconds[1]);
    // If the HTTP/2 window stayed at 64 KiB, the ratio would be about 30.
    assert!(seconds[1] < 3.0 * seconds[0]);
}
