//! gunicorn as the app.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fleet_proto::internal::backend::Protocol;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Child;
use tokio::task::JoinSet;
use tokio::time::{interval, interval_at};

use super::{command, fixture, installed, routes_to, serve};
use crate::tests::control::MockControl;
use crate::tests::harness::{HOST, Ingress, start_ingress};
use crate::tests::raw_connection::RawConnection;

/// gunicorn behind an ingress of its own.
struct App {
    master: Child,
    ingress: Ingress,
    _control: MockControl,
}

impl App {
    async fn start(options: &str) -> Self {
        // Move the listener from standard input, which gunicorn closes, to descriptor 3.
        let line =
            format!("exec gunicorn {options} --log-level error -b fd://3 wsgi 3<&0 </dev/null");
        let mut shell = command("sh");
        shell
            .args(["-c", &line])
            .env("PYTHONDONTWRITEBYTECODE", "1");
        let (master, address) = serve(shell.current_dir(fixture("")).process_group(0));
        let (_control, ingress) = start_ingress(routes_to(address, Protocol::Http1)).await;
        let app = Self {
            master,
            ingress,
            _control,
        };
        app.latency().await;
        app
    }

    async fn latency(&self) -> Duration {
        let started_at = Instant::now();
        assert_eq!(self.ingress.get(HOST, "/").await.0, 200);
        started_at.elapsed()
    }
}

impl Drop for App {
    fn drop(&mut self) {
        if let Some(group) = self.master.id().and_then(|id| Pid::from_raw(id as i32)) {
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

async fn begin_upload(ingress: SocketAddr, length: usize) -> RawConnection {
    let mut client = RawConnection::connect(ingress).await;
    let head = format!("POST / HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: {length}\r\n\r\n");
    client.send(head).await;
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_uploads_occupy_no_worker() {
    if !installed(&["gunicorn"]) {
        return;
    }
    let app = App::start("--workers 2").await;
    let mut uploads = Vec::new();
    for _ in 0..20 {
        let mut upload = begin_upload(app.ingress.address, 500_001).await;
        upload.send(vec![b'x'; 500_000]).await;
        uploads.push(upload);
        app.latency().await;
    }
    for mut upload in uploads {
        upload.send("x").await;
        assert_eq!(upload.response().await.text(), "500001");
    }
}

/// Uploads 5 MB at 50 KB/s.
async fn slow_upload(ingress: SocketAddr, delay: Duration) {
    let start = tokio::time::Instant::now() + delay;
    let mut ticks = interval_at(start, Duration::from_millis(200));
    ticks.tick().await;
    let mut upload = begin_upload(ingress, 5_000_000).await;
    for _ in 0..500 {
        ticks.tick().await;
        upload.send(vec![b'x'; 10_000]).await;
    }
    assert_eq!(upload.response().await.text(), "5000000");
}

/// The baseline is a second app and ingress without uploads. Both are measured alternately, so that
/// other load on the machine affects both.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn slow_uploads_do_not_delay_other_requests() {
    if !installed(&["gunicorn"]) {
        return;
    }
    let apps = [
        App::start("--workers 2").await,
        App::start("--workers 2").await,
    ];
    let mut uploads = JoinSet::new();
    for number in 0..200 {
        let delay = Duration::from_millis(101) * number;
        uploads.spawn(slow_upload(apps[0].ingress.address, delay));
    }
    let mut latencies = [Vec::new(), Vec::new()];
    let mut ticks = interval(Duration::from_millis(10));
    while !uploads.is_empty() {
        for (app, latencies) in apps.iter().zip(&mut latencies) {
            ticks.tick().await;
            latencies.push(app.latency().await);
        }
        uploads.try_join_next().transpose().unwrap();
    }
    let count = latencies[0].len();
    let [loaded, normal] = latencies.map(|mut all| *all.select_nth_unstable(count * 99 / 100).1);
    println!("p99 of {count} requests: {loaded:?} beside the uploads, {normal:?} without");
    assert!(count > 1_000 && loaded < 2 * normal);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_not_reused_when_gunicorn_is_about_to_close_them() {
    if !installed(&["gunicorn"]) {
        return;
    }
    // Threaded workers close an idle connection after 2 to 3 s. The first pause lets the ingress
    // see that and shorten its idle timeout. `/port` returns the ingress's source port.
    let app = App::start("--threads 2").await;
    let mut ports = Vec::new();
    for idle in [3_300, 1_950].map(Duration::from_millis) {
        interval_at(tokio::time::Instant::now() + idle, idle)
            .tick()
            .await;
        ports.push(app.ingress.get(HOST, "/port").await);
    }
    assert_eq!((ports[0].0, ports[1].0), (200, 200));
    assert_ne!(ports[0], ports[1]);
}
