//! `logs`, `log view` and `env logs`.

use fleet_client::Exit;
use fleet_proto::v1::{Instant, LogLine, LogStream, ReadLogsRequest, ReadLogsResponse};

use crate::fake::Fake;
use crate::run::{FleetCommand, Outcome, fleet};

const NOW: u64 = 1_433_814_925_000;

const EXPECTED_OUTPUT: &str = "\
www www-12 2015-06-09T01:55:25.000Z [init] migrated
www www-12 2015-06-09T01:55:25.000Z [stderr] \tat main\\x1b[2J
";

/// Runs a command against a node whose stream breaks after the first of two lines.
async fn run(
    words: &str,
    adjust: fn(FleetCommand) -> FleetCommand,
) -> (Outcome, Vec<ReadLogsRequest>) {
    let response = |step: &str, stream: LogStream, text: &str, complete| ReadLogsResponse {
        lines: vec![LogLine {
            at: Some(Instant { unix_ms: NOW }),
            service: "www".into(),
            group: "www".into(),
            frontend: "www-12".into(),
            step: step.into(),
            stream: stream.into(),
            text: text.into(),
            ..LogLine::default()
        }],
        resume_token: "token".into(),
        missing: vec!["node b: not connected".into()],
        complete,
    };
    let fake = Fake::default();
    let address = fake.serve().await;
    fake.script.lock().unwrap().apps = vec!["shop".into()];
    fake.script.lock().unwrap().log_responses.extend([
        response("init", LogStream::Stdout, "\x1b[1;32mmigrated\x1b[m", false),
        response("", LogStream::Stderr, "\tat main\x1b[2J", true),
    ]);
    let line = fleet(words, &[&address]).variable("FLEET_APP", "shop");
    let outcome = adjust(line).run().await;
    (outcome, fake.script.lock().unwrap().log_reads.clone())
}

/// Convox and Anchor Fleet are two other platforms whose commands fleet accepts.
#[tokio::test]
async fn the_options_of_convox_and_anchor_fleet_work() {
    let ago = |seconds: u64| {
        Some(Instant {
            unix_ms: NOW - seconds * 1_000,
        })
    };
    let shop = ReadLogsRequest {
        app: "shop".into(),
        ..ReadLogsRequest::default()
    };
    for (words, mut expected) in [
        (
            "logs -s web --since 10m",
            ReadLogsRequest {
                target: "web".into(),
                since: ago(600),
                ..shop.clone()
            },
        ),
        (
            "logs --filter a.b --tail 5 --since 1d2h --until 2015-06-09T01:55:00Z",
            ReadLogsRequest {
                grep: "a\\.b".into(),
                tail: Some(5),
                since: ago(26 * 3_600),
                until: ago(25),
                ..shop.clone()
            },
        ),
        (
            "log view prod active www -f",
            ReadLogsRequest {
                environment: "prod".into(),
                release: "active".into(),
                group: "www".into(),
                since: ago(86_400),
                follow: true,
                ..shop.clone()
            },
        ),
    ] {
        let (outcome, requests) = run(words, |line| line).await;
        let warning = "warning: logs are missing from node b: not connected\n";
        assert_eq!((outcome.exit, &*outcome.errors), (Exit::Done, warning));
        assert_eq!(outcome.output, EXPECTED_OUTPUT, "{words}");
        assert_eq!(requests[0], expected);
        expected.resume_token = "token".into();
        assert_eq!(requests[1..], [expected]);
    }
}

#[tokio::test]
async fn a_terminal_gets_colours_unless_no_color_is_set() {
    let (outcome, _) = run("logs", FleetCommand::terminal).await;
    assert!(outcome.output.starts_with("\x1b[33mwww www-12\x1b[0m "));
    assert!(outcome.output.contains("\x1b[31m[stderr]\x1b[0m"));
    let (outcome, _) = run("logs", |line| line.terminal().variable("NO_COLOR", "1")).await;
    assert_eq!(outcome.output, EXPECTED_OUTPUT);
}

#[tokio::test]
async fn json_has_the_original_text() {
    let (outcome, _) = run("logs -o json", |line| line).await;
    let parse = |line| serde_json::from_str::<serde_json::Value>(line).unwrap();
    let lines: serde_json::Value = outcome.output.lines().map(parse).collect();
    assert_eq!(lines[1]["text"], "\tat main\x1b[2J");
    assert_eq!(lines[1]["stream"], "stderr");
    let (outcome, _) = run("log view prod active www -o json", |line| line).await;
    assert_eq!(outcome.json(), lines);
}

#[tokio::test]
async fn invalid_options_are_refused() {
    for (words, error) in [
        ("logs --since yesterday", "10m"),
        ("logs --since 10", "10m"),
        ("logs --since 1h --until 2h", "after the end time"),
        ("logs -f --until 1h", "--until"),
        ("env logs prod --keep 7", "7d"),
        ("env logs prod --otlp-header a=b", "--otlp"),
    ] {
        run(words, |line| line)
            .await
            .0
            .expect(Exit::Usage, &[error]);
    }
}
