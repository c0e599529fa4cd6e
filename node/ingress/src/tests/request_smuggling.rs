//! Sends the request smuggling attempts in `cases.txt` to the ingress and, if it is installed, to
//! nginx.
//!
//! Each case uses its own connection, and is followed by a normal request. The ingress must give
//! one of the case's expected outcomes, and the backend must never receive a smuggled request or
//! stray bytes.
//!
//! A case's level (`must`, `should`, `may` or `none`) is its rating in the public test list
//! Http11Probe. The ingress has to pass every case. The results of nginx are only printed.

mod case;
pub(super) mod nginx;
mod recorder;

use std::net::SocketAddr;
use std::time::Duration;

use fleet_proto::internal as wire;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use self::case::{Case, ConnectionState, Outcome};
use self::nginx::Nginx;
use self::recorder::{Recorder, Recording};
use super::harness::{HOST, TIMEOUT, environment, start_ingress};
use super::raw_connection::RawConnection;

/// How long to wait for a response from nginx.
const NGINX_TIMEOUT: Duration = Duration::from_secs(3);

struct CaseResult {
    outcome: Outcome,
    recording: Recording,
}

impl CaseResult {
    /// Returns why the result is wrong, or `None` if it is correct.
    fn failure(&self, case: &Case) -> Option<String> {
        let is_smuggled = |line: &&String| line.contains("/hidden");
        if let Some(line) = self.recording.requests.iter().find(is_smuggled) {
            return Some(format!("{line} was smuggled"));
        }
        if let Some(stray) = self.recording.stray_bytes.first() {
            return Some(format!("the backend got {stray:?}"));
        }
        // At most the case's request and the follow-up request.
        if self.recording.requests.len() > 2 {
            return Some(format!(
                "the backend received {:?}",
                self.recording.requests
            ));
        }
        let accepted = case.accepts(self.outcome);
        (!accepted).then(|| format!("got {}, expected {:?}", self.outcome, case.expected))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_smuggling_case_has_an_expected_outcome() {
    let recorder = Recorder::start().await;
    let (_control, ingress) = start_ingress(table(recorder.address)).await;
    let behind_nginx = Recorder::start().await;
    let nginx = Nginx::in_front_of(behind_nginx.address);
    let cases = Case::all(HOST);
    let (mut failures, mut nginx_failures) = (Vec::new(), 0);
    println!("{:<40} {:<7} {:<12} nginx", "case", "level", "fleet");
    for case in &cases {
        let result = run_case(case, ingress.address, TIMEOUT, &recorder).await;
        let failure = result.failure(case);
        let nginx_column = match &nginx {
            None => "-".to_owned(),
            Some(nginx) => {
                let nginx_result =
                    run_case(case, nginx.address, NGINX_TIMEOUT, &behind_nginx).await;
                let failure = nginx_result.failure(case);
                nginx_failures += usize::from(failure.is_some() && case.level == "must");
                format!("{:<12}{}", nginx_result.outcome, failure_marker(&failure))
            }
        };
        let line = format!("{:<12}{}", result.outcome, failure_marker(&failure));
        println!("{:<40} {:<7} {line} {nginx_column}", case.name, case.level);
        failures.extend(failure.map(|failure| format!("{}: {failure}", case.name)));
    }
    let must_count = cases.iter().filter(|case| case.level == "must").count();
    println!(
        "{} cases, {must_count} of them at level must; failed by fleet: {}",
        cases.len(),
        failures.len()
    );
    match nginx {
        Some(_) => println!("failed by nginx at level must: {nginx_failures}"),
        None => println!("nginx is not installed; skipping the comparison"),
    }
    assert!(cases.len() > 180 && must_count >= 100, "cases are missing");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn failure_marker(failure: &Option<String>) -> &'static str {
    if failure.is_some() { " !" } else { "  " }
}

async fn run_case(case: &Case, to: SocketAddr, limit: Duration, recorder: &Recorder) -> CaseResult {
    let mut client = RawConnection::connect(to).await;
    // The server may respond and close before it has read everything.
    let _ = client.stream.write_all(&case.bytes).await;
    if case.half_close {
        let _ = client.stream.shutdown().await;
    }
    let head = case.is_head_request();
    let outcome = match timeout(limit, client.final_response(head)).await {
        Err(_) => Outcome::Timeout,
        Ok(None) => Outcome::None,
        Ok(Some(response)) => {
            Outcome::Status(response.status, connection_state(&mut client, limit).await)
        }
    };
    // Bytes that reach the backend after this point make the next case fail, so they are still
    // noticed.
    CaseResult {
        outcome,
        recording: recorder.take(),
    }
}

/// Sends a normal request to find out whether the connection is still usable.
async fn connection_state(client: &mut RawConnection, limit: Duration) -> ConnectionState {
    let follow_up = format!("GET /innocent HTTP/1.1\r\nHost: {HOST}\r\n\r\n");
    let _ = client.stream.write_all(follow_up.as_bytes()).await;
    match timeout(limit, client.final_response(false)).await {
        Ok(Some(_)) => ConnectionState::Open,
        Ok(None) | Err(_) => ConnectionState::Closed,
    }
}

fn table(backend: SocketAddr) -> wire::RouteTable {
    let pool = wire::ReleasePool {
        release: "R1".to_owned(),
        service: "www".to_owned(),
        backends: vec![wire::Backend {
            frontend_id: 1,
            address: backend.to_string(),
            ..wire::Backend::default()
        }],
        ..wire::ReleasePool::default()
    };
    wire::RouteTable {
        generation: 1,
        environments: vec![environment("prod", &[(HOST, "R1")], vec![pool])],
        tls: None,
    }
}
