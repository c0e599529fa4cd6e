//! curl as the client.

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
use crate::tests::upstreams::{FINAL, HINTS};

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
async fn interim_responses_arrive_in_both_versions() {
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
            upstream.send([HINTS, FINAL].concat()).await;
        };
        let (printed, ()) = tokio::join!(output(&mut curl), upstream);
        let heads = printed.lines().filter(|line| line.starts_with("HTTP/"));
        let statuses: Vec<_> = heads.filter_map(|line| line.split(' ').nth(1)).collect();
        assert_eq!(statuses, ["100", "103", "200"], "{printed}");
        assert!(printed.contains("link: </a.css>; rel=preload"), "{printed}");
    }
}

/// One direction of a path with a round-trip time of 100 ms. As in Linux, the congestion window
/// starts at ten segments, doubles with each round trip, and ends at 4 MiB.
async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    const ONE_WAY: Duration = Duration::from_millis(50);
    const SEGMENTS: usize = 14_600;
    let window = Arc::new(Semaphore::new(SEGMENTS));
    let (packets, mut arriving) = mpsc::unbounded_channel::<(Instant, BytesMut)>();
    let acknowledged = Arc::clone(&window);
    tokio::spawn(async move {
        let mut size = SEGMENTS;
        while let Some((sent, packet)) = arriving.recv().await {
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
        let mut packet = BytesMut::with_capacity(SEGMENTS);
        let length = from.read_buf(&mut packet).await?;
        window.acquire_many(length as u32).await.unwrap().forget();
        if length == 0 || packets.send((Instant::now(), packet)).is_err() {
            return Ok(());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_over_a_long_path_are_about_as_fast_in_both_versions() {
    const LENGTH: u64 = 32 << 20;
    if !installed(&["curl"]) {
        return;
    }
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(LENGTH).unwrap();
    let path = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut seconds = Vec::new();
    for version in [HTTP_1, HTTP_2] {
        let mut curl = curl(version, path.local_addr().unwrap(), "/count");
        curl.args(["-H", "Expect:", "-w", " %{time_total}", "-T"])
            .arg(file.path());
        let connect = async {
            let (near, _) = path.accept().await.unwrap();
            let far = TcpStream::connect(ingress.address).await.unwrap();
            near.set_nodelay(true).and(far.set_nodelay(true)).unwrap();
            let (near, far) = (near.into_split(), far.into_split());
            tokio::spawn(delay(near.0, far.1));
            tokio::spawn(delay(far.0, near.1));
        };
        let (printed, ()) = tokio::join!(output(&mut curl), connect);
        let time = printed
            .strip_prefix(&format!("{LENGTH} 0 "))
            .expect(&printed);
        seconds.push(time.replace(',', ".").parse::<f64>().unwrap());
    }
    println!("HTTP/1.1: {} s, HTTP/2: {} s", seconds[0], seconds[1]);
    // A window of 64 KiB would make the ratio about 30.
    assert!(seconds[1] < 3.0 * seconds[0]);
}
