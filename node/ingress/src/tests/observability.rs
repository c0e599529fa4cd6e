//! Metrics and the access log.
//!
//! A mock upstream responds with its id. At `/count` it responds with the number of body bytes and
//! the number of trailers. At `/break` it aborts the connection, and at `/blocked` it waits for
//! `unblock`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use fleet_metrics::{PATH, ParsedFamily};
use fleet_proto::internal as wire;
use serde_json::Value;
use tokio::net::TcpStream;

use super::control::MockControl;
use super::harness::{HOST, Ingress, Setup, TIMEOUT, environment, pool, table};
use super::mock_upstream::MockUpstream;
use super::raw_connection::RawConnection;
use crate::config::AccessLogMode;

/// An ingress with metrics and the access log enabled.
pub(super) struct ObservedIngress {
    pub(super) ingress: Ingress,
    setup: Setup,
    metrics_address: SocketAddr,
}

pub(super) type Metrics = BTreeMap<String, ParsedFamily>;

impl ObservedIngress {
    pub(super) async fn start(table: wire::RouteTable) -> (MockControl, Self) {
        Self::writing_to(table, |_| {}).await
    }

    /// Like `start`, but first calls `prepare` with the path of the access log.
    async fn writing_to(table: wire::RouteTable, prepare: impl Fn(&Path)) -> (MockControl, Self) {
        let control = MockControl::start().await;
        let version = table.generation;
        control.send_table(table);
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let metrics_address = free.local_addr().unwrap();
        let mut setup = Setup::new(&[&control]);
        (setup.metrics, setup.access_log) = (Some(metrics_address), AccessLogMode::All);
        prepare(&setup.directory.path().join("access.log"));
        // The port was reserved until now. If another test takes it briefly, the ingress retries.
        drop(free);
        let ingress = setup.start();
        control.wait_until_applied(version).await;
        let observed = Self {
            ingress,
            setup,
            metrics_address,
        };
        (control, observed)
    }

    /// Returns the text of the metrics endpoint.
    pub(super) async fn page(&self) -> String {
        let connected = async {
            loop {
                if let Ok(stream) = TcpStream::connect(self.metrics_address).await {
                    return drop(stream);
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, connected)
            .await
            .expect("a page");
        let mut client = RawConnection::connect(self.metrics_address).await;
        client.get("metrics", PATH).await;
        let response = client.response().await;
        assert_eq!(
            response.header("content-type"),
            Some(fleet_metrics::CONTENT_TYPE)
        );
        response.text()
    }

    /// Polls the metrics until `predicate` accepts them. A client can see its response before the
    /// request is counted.
    pub(super) async fn metrics(&self, predicate: impl Fn(&Metrics) -> bool) -> Metrics {
        let mut last = String::new();
        let polled = async {
            loop {
                last = self.page().await;
                let metrics = fleet_metrics::read(&last).unwrap();
                if predicate(&metrics) {
                    return metrics;
                }
            }
        };
        let polled = tokio::time::timeout(TIMEOUT, polled).await;
        polled.unwrap_or_else(|_| panic!("the metrics did not reach the expected state:\n{last}"))
    }

    /// Returns the metrics once this many requests have finished.
    pub(super) async fn metrics_after(&self, requests: u32) -> Metrics {
        self.metrics(|metrics| total(metrics) >= f64::from(requests))
            .await
    }

    /// Returns the access log once it has `count` lines.
    pub(super) async fn log_lines(&self, count: usize) -> Vec<Value> {
        let path = self.setup.directory.path().join("access.log");
        let read = async {
            loop {
                let text = tokio::fs::read_to_string(&path).await.unwrap_or_default();
                if text.lines().count() >= count && text.ends_with('\n') {
                    return text;
                }
                tokio::task::yield_now().await;
            }
        };
        let text = tokio::time::timeout(TIMEOUT, read).await.expect("lines");
        let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
        lines.collect()
    }
}

pub(super) fn total(metrics: &Metrics) -> f64 {
    metrics["fleet_ingress_requests_total"].sum(&[])
}

fn release<'a>(environment: &'a str, release: &'a str) -> [(&'a str, &'a str); 3] {
    [
        ("app", "shop"),
        ("environment", environment),
        ("release", release),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_is_counted_once_for_any_outcome() {
    let upstream = MockUpstream::start(1).await;
    let mut routes = table(1, &[&upstream]);
    let mut in_maintenance = environment("closed", &[("closed.test", "R7")], vec![pool("R7", &[])]);
    in_maintenance.maintenance = true;
    let mut empty = environment("empty", &[("empty.test", "R8")], vec![pool("R8", &[])]);
    empty.settings = Some(wire::RouteSettings {
        hold_ms: 1,
        response_timeout_ms: 0,
    });
    routes.environments.splice(0..0, [in_maintenance, empty]);
    let (_control, observed) = ObservedIngress::start(routes).await;
    let ingress = &observed.ingress;

    // Send this request first: it would be retried if it failed on a reused connection.
    assert_eq!(ingress.get(HOST, "/break").await.0, 502);
    let mut client = ingress.connect().await;
    for _ in 0..3 {
        client.get(HOST, "/page?token=secret").await;
        assert_eq!(client.response().await.text(), "1");
    }
    let post = format!("POST /count HTTP/1.1\r\nHost: {HOST}\r\nX-Request-Id: mine\r\n");
    client
        .send(format!("{post}Content-Length: 5\r\n\r\nhello"))
        .await;
    assert_eq!(client.response().await.text(), "5 0");
    client
        .send(format!("HEAD / HTTP/1.1\r\nHost: {HOST}\r\n\r\n"))
        .await;
    assert_eq!(client.final_response(true).await.unwrap().status, 200);
    assert_eq!(ingress.get("unknown.test", "/").await.0, 404);
    assert_eq!(ingress.get("closed.test", "/").await.0, 503);
    assert_eq!(ingress.get("empty.test", "/").await.0, 503);
    let mut aborting_client = ingress.connect().await;
    aborting_client.get(HOST, "/blocked").await;
    upstream.wait_for_requests(7).await;
    drop(aborting_client);

    let metrics = observed.metrics_after(10).await;
    let requests = &metrics["fleet_ingress_requests_total"];
    let count_by_code = |code| requests.sum(&[("code", code)]);
    assert_eq!(
        ["2xx", "4xx", "5xx", "none"].map(count_by_code),
        [5.0, 1.0, 3.0, 1.0]
    );
    let release_requests = |environment, name| {
        metrics["fleet_release_requests_total"].sum(&release(environment, name))
    };
    assert_eq!(release_requests("prod", "R1"), 7.0);
    assert_eq!(
        (
            release_requests("closed", "R7"),
            release_requests("empty", "R8")
        ),
        (1.0, 1.0)
    );
    let errors = |reason| metrics["fleet_ingress_pages_total"].sum(&[("reason", reason)]);
    let reasons = [
        "unknown_host",
        "maintenance",
        "nobody_healthy",
        "bad_gateway",
        "timeout",
    ];
    assert_eq!(reasons.map(errors), [1.0, 1.0, 1.0, 1.0, 0.0]);
    let time = &metrics["fleet_release_request_duration_seconds"];
    let counts = time.samples.iter().filter(|s| s.name.ends_with("_count"));
    assert_eq!(
        counts.map(|sample| sample.value).sum::<f64>(),
        8.0,
        "one request had no response"
    );
    let value = |name: &str| metrics[name].sum(&[]);
    assert_eq!(value("fleet_release_received_bytes_total"), 5.0);
    // Each of the three releases has sent bytes, in responses or error pages.
    assert_eq!(metrics["fleet_release_sent_bytes_total"].samples.len(), 3);
    assert_eq!(value("fleet_ingress_requests_in_flight"), 0.0);
    assert_eq!(value("fleet_ingress_table_generation"), 1.0);
    assert_eq!(value("fleet_ingress_frontends"), 1.0);

    let lines = observed.log_lines(10).await;
    assert_eq!(lines.len(), 10);
    let line = |what: &dyn Fn(&Value) -> bool| lines.iter().find(|line| what(line)).unwrap();
    let post_line = line(&|line| line["method"] == "POST");
    assert_eq!(post_line["request_id"], "mine");
    assert_eq!(
        (&post_line["bytes_received"], &post_line["bytes_sent"]),
        (&5.into(), &3.into())
    );
    let route = ["app", "environment", "release", "service"].map(|name| &post_line[name]);
    assert_eq!(route, ["shop", "prod", "R1", "www"]);
    assert_eq!(
        (&post_line["frontend"], &post_line["client"]),
        (&1.into(), &"127.0.0.1".into())
    );
    assert_eq!(
        (&post_line["protocol"], &post_line["scheme"]),
        (&"HTTP/1.1".into(), &"http".into())
    );
    assert!(post_line.get("aborted_by").is_none() && post_line.get("tls").is_none());
    assert!(post_line["duration_ms"].as_f64() >= post_line["head_ms"].as_f64());
    let aborted = line(&|line| line["path"] == "/blocked");
    assert_eq!(
        (&aborted["status"], &aborted["aborted_by"]),
        (&0.into(), &"client".into())
    );
    let maintenance = line(&|line| line["reason"] == "maintenance");
    assert_eq!(
        (&maintenance["release"], &maintenance["host"]),
        (&"R7".into(), &"closed.test".into())
    );
    assert!(maintenance.get("frontend").is_none());
    let unknown = line(&|line| line["status"] == 404);
    assert!(unknown.get("app").is_none() && unknown.get("aborted_by").is_none());
    let head = line(&|line| line["method"] == "HEAD");
    assert!(head.get("aborted_by").is_none(), "{head}");
    assert!(
        lines
            .iter()
            .all(|line| !line.to_string().contains("secret"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_release_loses_its_metrics_after_its_last_request_but_stays_in_the_totals() {
    let (old, new) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, observed) = ObservedIngress::start(table(1, &[&old])).await;
    for _ in 0..4 {
        assert_eq!(observed.ingress.get(HOST, "/").await.1, "1");
    }
    let mut blocked = observed.ingress.connect().await;
    blocked.get(HOST, "/blocked").await;
    old.wait_for_requests(5).await;
    let mut next = table(2, &[]);
    let hosts = [(HOST, "R2")];
    next.environments = vec![environment("prod", &hosts, vec![pool("R2", &[&new])])];
    control.send_table(next);
    control.wait_until_applied(2).await;
    for _ in 0..3 {
        assert_eq!(observed.ingress.get(HOST, "/").await.1, "2");
    }
    let metrics = observed.metrics_after(7).await;
    let requests = |metrics: &Metrics, name| {
        metrics["fleet_release_requests_total"].sum(&release("prod", name))
    };
    let in_flight = &metrics["fleet_release_requests_in_flight"];
    assert_eq!(in_flight.sum(&release("prod", "R1")), 1.0);
    assert_eq!(
        (requests(&metrics, "R1"), requests(&metrics, "R2")),
        (4.0, 3.0)
    );

    old.unblock();
    assert_eq!(blocked.response().await.text(), "1");
    let old_release_is_gone = |metrics: &Metrics| {
        let requests = &metrics["fleet_release_requests_total"];
        let is_old_release = |sample: &fleet_metrics::Sample| sample.label("release") == Some("R1");
        total(metrics) >= 8.0 && !requests.samples.iter().any(is_old_release)
    };
    let metrics = observed.metrics(old_release_is_gone).await;
    assert_eq!(total(&metrics), 8.0);
    assert_eq!(requests(&metrics, "R2"), 3.0);
    let releases: Vec<_> = observed.log_lines(8).await;
    let releases = releases
        .iter()
        .map(|line| line["release"].as_str().unwrap().to_owned());
    // Sort the lines: each is written after its response, so they can be out of order.
    let mut releases: Vec<_> = releases.collect();
    releases.sort();
    assert_eq!(releases, ["R1", "R1", "R1", "R1", "R1", "R2", "R2", "R2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn releases_that_share_a_host_are_counted_separately() {
    let (one, two) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    // The host is routed to the pool named "", which has the upstreams of both releases.
    let pools = vec![
        pool("", &[&one, &two]),
        pool("R1", &[&one]),
        pool("R2", &[&two]),
    ];
    let mut shared = environment("prod", &[(HOST, "")], pools);
    "R1".clone_into(&mut shared.active_release);
    let routes = wire::RouteTable {
        environments: vec![shared],
        ..table(1, &[])
    };
    let (_control, observed) = ObservedIngress::start(routes).await;
    let mut responses = BTreeMap::<String, f64>::new();
    for _ in 0..60 {
        let (_, upstream_id) = observed.ingress.get(HOST, "/").await;
        *responses.entry(upstream_id).or_default() += 1.0;
    }
    let metrics = observed.metrics_after(60).await;
    let release_requests =
        |name| metrics["fleet_release_requests_total"].sum(&release("prod", name));
    assert_eq!(
        [release_requests("R1"), release_requests("R2")],
        [responses["1"], responses["2"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_and_upgrades_are_counted_and_logged() {
    let (mut dead, alive) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    dead.kill().await;
    let (_control, observed) = ObservedIngress::start(table(1, &[&dead, &alive])).await;
    for _ in 0..20 {
        assert_eq!(observed.ingress.get(HOST, "/").await.1, "2");
    }
    let mut client = observed.ingress.connect().await;
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    client
        .send(format!(
            "GET /upgrade HTTP/1.1\r\nHost: {HOST}\r\n{upgrade}"
        ))
        .await;
    assert_eq!(client.response().await.status, 101);
    client.send("hello").await;
    assert_eq!(client.read_exact(5).await, b"hello");
    let metrics = observed.metrics_after(20).await;
    assert_eq!(metrics["fleet_ingress_requests_in_flight"].sum(&[]), 1.0);
    drop(client);
    let metrics = observed.metrics_after(21).await;
    let value = |name: &str| metrics[name].sum(&[]);
    assert_eq!(
        metrics["fleet_ingress_requests_total"].sum(&[("code", "1xx")]),
        1.0
    );
    assert!(value("fleet_ingress_retries_total") >= 3.0);
    assert_eq!(
        value("fleet_ingress_resends_total"),
        0.0,
        "the dead upstream received nothing"
    );
    assert!(value("fleet_ingress_ejections_total") >= 1.0);
    let lines = observed.log_lines(21).await;
    let upgrade_line = lines.iter().find(|line| line["status"] == 101).unwrap();
    let bytes = (&upgrade_line["bytes_received"], &upgrade_line["bytes_sent"]);
    assert_eq!(bytes, (&5.into(), &5.into()));
    let retries: u64 = lines
        .iter()
        .map(|line| line["retries"].as_u64().unwrap())
        .sum();
    assert_eq!(retries as f64, value("fleet_ingress_retries_total"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unwritable_log_drops_lines_but_no_requests() {
    let upstream = MockUpstream::start(1).await;
    let full = |path: &Path| std::os::unix::fs::symlink("/dev/full", path).unwrap();
    let (_control, observed) = ObservedIngress::writing_to(table(1, &[&upstream]), full).await;
    for _ in 0..50 {
        assert_eq!(observed.ingress.get(HOST, "/").await.0, 200);
    }
    let lost = |metrics: &Metrics| {
        let lines = &metrics["fleet_ingress_access_log_lines_total"];
        let [lost, written] = ["lost", "written"].map(|result| lines.sum(&[("result", result)]));
        assert_eq!(written, 0.0);
        lost == 50.0
    };
    observed.metrics(lost).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_log_delays_neither_requests_nor_shutdown() {
    let upstream = MockUpstream::start(1).await;
    let pipe = |path: &Path| {
        use rustix::fs::{CWD, FileType, Mode, mknodat};
        mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    };
    let (_control, observed) = ObservedIngress::writing_to(table(1, &[&upstream]), pipe).await;
    for _ in 0..50 {
        assert_eq!(observed.ingress.get(HOST, "/").await.0, 200);
    }
    observed.metrics_after(50).await;
    let ObservedIngress { ingress, setup, .. } = observed;
    ingress.stop();
    assert_eq!(ingress.wait_until_stopped().await.aborted, 0);
    // Unblocks the writer thread, which waits for a reader.
    let path = setup.directory.path().join("access.log");
    drop(std::fs::File::open(path).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_match_the_manual_and_pass_promtool() {
    let upstream = MockUpstream::start(1).await;
    let mut table = table(1, &[&upstream]);
    let reserved = super::balancer_ports::fixture::reserve_port();
    let number = reserved.local_addr().unwrap().port().into();
    table.environments[0].balancers = vec![fleet_proto::internal::BalancerRoute {
        name: "mqtt".to_owned(),
        port: Some(fleet_proto::internal::ListenPort { number, udp: false }),
        pool: None,
    }];
    let (_control, observed) = ObservedIngress::start(table).await;
    observed
        .metrics(|metrics| metrics["fleet_balancer_listening"].sum(&[]) > 0.0)
        .await;
    assert_eq!(observed.ingress.get(HOST, "/").await.0, 200);
    assert_eq!(observed.ingress.get(HOST, "/break").await.0, 502);
    observed.metrics_after(2).await;
    let page = observed.page().await;
    let exposed = fleet_metrics::read(&page).unwrap();
    assert!(exposed.values().all(|series| !series.samples.is_empty()));
    let path = "../../docs/reference/metrics.md";
    let manual = std::fs::read_to_string(path).unwrap();
    let expected =
        fleet_metrics::replace_docs_table(&manual, "## Ingress metrics", &exposed).unwrap();
    match std::env::var_os("UPDATE_DOCS") {
        Some(_) => std::fs::write(path, expected).unwrap(),
        None => assert!(
            manual == expected,
            "{path} is outdated: run this test with UPDATE_DOCS=1"
        ),
    }
    for reason in crate::protocol::error_page::REASON_LABELS {
        assert!(manual.contains(&format!("`{reason}`")), "{reason}");
    }
    check_with_promtool(&page);
}

/// Validates the page with `promtool`, if it is installed.
fn check_with_promtool(page: &str) {
    let check = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let Ok(mut check) = check else {
        fleet_testing::skip("promtool is not installed");
        return;
    };
    check
        .stdin
        .take()
        .unwrap()
        .write_all(page.as_bytes())
        .unwrap();
    let output = check.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && stderr.is_empty(), "{stderr}");
}
