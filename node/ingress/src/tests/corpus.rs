//! The smuggling corpus, against this ingress and, where it is installed, against nginx.
//!
//! Every case is sent on a connection of its own, followed, once it is answered, by an innocent
//! request. The back end counts. Of this ingress it is demanded that the answer is one of those
//! the case calls right, that the back end sees the innocent request as it was sent, and that it
//! never sees a byte it could take for a request nobody sent.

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

/// What another proxy may take before it is called silent.
const NGINX_TIMEOUT: Duration = Duration::from_secs(3);

/// What came of one case.
struct CaseResult {
    outcome: Outcome,
    recording: Recording,
}

impl CaseResult {
    /// Why this is not right; None when it is.
    fn failure(&self, case: &Case) -> Option<String> {
        let hidden = |line: &&String| line.contains("/hidden");
        if let Some(line) = self.recording.requests.iter().find(hidden) {
            return Some(format!("{line} was smuggled"));
        }
        if let Some(stray) = self.recording.stray_bytes.first() {
            return Some(format!("the back end got {stray:?}"));
        }
        // The case's own and the innocent one after it.
        if self.recording.requests.len() > 2 {
            return Some(format!("the back end saw {:?}", self.recording.requests));
        }
        let accepted = case.accepts(self.outcome);
        (!accepted).then(|| format!("answered {}, right is {:?}", self.outcome, case.expected))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_case_of_the_corpus_is_read_in_one_way_only() {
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
                format!("{:<12}{}", nginx_result.outcome, marked(&failure))
            }
        };
        let line = format!("{:<12}{}", result.outcome, marked(&failure));
        println!("{:<40} {:<7} {line} {nginx_column}", case.name, case.level);
        failures.extend(failure.map(|failure| format!("{}: {failure}", case.name)));
    }
    let must = cases.iter().filter(|case| case.level == "must").count();
    println!(
        "{} cases, {must} of them must; ours wrong: {}",
        cases.len(),
        failures.len()
    );
    match nginx {
        Some(_) => println!("nginx: {nginx_failures} of the must wrong"),
        None => println!("nginx is not installed: nothing beside ours"),
    }
    assert!(cases.len() > 180 && must >= 100, "cases are missing");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn marked(failure: &Option<String>) -> &'static str {
    if failure.is_some() { " !" } else { "  " }
}

async fn run_case(case: &Case, to: SocketAddr, limit: Duration, recorder: &Recorder) -> CaseResult {
    let mut client = RawConnection::connect(to).await;
    // The other side may have answered and closed before it has read everything.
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
    // What comes later than this is held against the next case: nothing may come.
    CaseResult {
        outcome,
        recording: recorder.take(),
    }
}

/// Whether an innocent request on the same connection is answered, and by its own answer.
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
