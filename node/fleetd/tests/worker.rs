//! Tests a worker with a real supervisor, real processes and agents that are killed. The test acts
//! as the control node, over gRPC. Each list of assignments has a fence, by which the worker
//! recognises outdated lists. A hello is the worker's first message.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

#[path = "worker/control.rs"]
mod control;
#[path = "worker/node.rs"]
mod node;

use std::time::Duration;

use fleet_model::{
    manifest::Run,
    process::assignment::{Assignment, CheckKind, Desired, RepeatedCheck},
    process::frontend::Phase,
};
use fleet_proto::internal::Fence;

use control::Control;
use node::Node;

/// The limit for anything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, what)
        .await
        .expect("timed out")
}

/// Responds to every request with its environment variables. Every Debian system has Perl.
const APP: &str = r#"
use IO::Socket::INET;
$| = 1;
my $server = IO::Socket::INET->new(
    LocalAddr => "127.0.0.1", LocalPort => $ENV{PORT}, Listen => 9, ReuseAddr => 1) or die "no port: $!";
print "listening on $ENV{PORT}\n";
while (my $client = $server->accept) {
    while (my $line = <$client>) { last if $line =~ /^\r?$/ }
    print $client "HTTP/1.0 200 OK\r\n\r\n", map { "$_=$ENV{$_}\n" } sort keys %ENV;
    close $client;
}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_frontend_outlives_the_agent_and_is_adopted() {
    let mut control = Control::start(APP).await;
    let node = Node::start(&control).await;
    let agent = node.agent();
    let (mut session, hello) = control.accept().await;
    assert!(hello.known.is_empty());
    assert!(!hello.capabilities.is_empty(), "the hello has capabilities");
    session
        .send_assignments(10, vec![control.assignment(1)])
        .await;
    let healthy = session.wait_for_phase(1, Phase::Healthy).await;
    let response = get(&healthy.address).await;
    for line in [
        "APP=shop",
        "SERVICE=www",
        "RACK=main",
        "RELEASE=RABCDEFGHIJ",
        "GREETING=hello",
    ] {
        assert!(
            response.contains(&format!("{line}\n")),
            "{line} in {response}"
        );
    }

    // Kill the agent and start another one.
    agent.kill();
    drop(session);
    assert!(
        get(&healthy.address).await.contains("APP=shop"),
        "it serves without an agent"
    );
    let agent = node.agent();
    let (mut session, hello) = control.accept().await;
    let known = &session.statuses[&1];
    assert_eq!((known.phase, known.pid), (Phase::Healthy, healthy.pid));
    assert_eq!(known.address, healthy.address);
    assert_eq!(hello.applied, Some(Fence { term: 1, index: 10 }));

    // The new agent reports the exit with its output and does not restart the frontend.
    session
        .send_assignments(11, vec![control.assignment(1)])
        .await;
    node::kill(healthy.pid.unwrap());
    let failed = session.wait_for_phase(1, Phase::Failed).await;
    let exit = failed.exit.unwrap();
    assert_eq!((exit.signal, exit.code), (Some(9), None));
    assert!(
        exit.output.iter().any(|line| line.contains("listening on")),
        "{exit:?}"
    );
    assert_eq!(failed.reason.to_string(), "was killed by SIGKILL");
    agent.kill();
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_killed_at_any_moment_starts_nothing_twice() {
    let mut control = Control::start(APP).await;
    let node = Node::start(&control).await;
    let with_step = Assignment {
        init_step: shell_line("sleep 0.1"),
        ..control.assignment(2)
    };
    let assignments = vec![control.assignment(1), with_step];
    // The delays before the kill range from before the build is downloaded to after the frontend
    // has started.
    for kill_after in [0, 1, 5, 20, 50, 100, 200] {
        let agent = node.agent();
        let (session, _) = control.accept().await;
        session.send_assignments(10, assignments.clone()).await;
        let _ = tokio::time::timeout(
            Duration::from_millis(kill_after),
            std::future::pending::<()>(),
        )
        .await;
        agent.kill();
        drop(session);
    }
    let agent = node.agent();
    let (mut session, _) = control.accept().await;
    session.send_assignments(11, assignments).await;
    for id in [1, 2] {
        session.wait_for_phase(id, Phase::Healthy).await;
    }
    for process in node.supervisor.list().await.unwrap() {
        assert_eq!(process.starts, 1, "{}", process.id);
    }
    session.send_assignments(12, Vec::new()).await;
    node.wait_until_only_gateway().await;
    agent.kill();
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_that_exits_immediately_fails_with_its_output() {
    let mut control = Control::start("print STDERR qq(no database\\n); exit 3;").await;
    let node = Node::start(&control).await;
    let agent = node.agent();
    let (mut session, _) = control.accept().await;
    session
        .send_assignments(10, vec![control.assignment(1)])
        .await;
    let failed = session.wait_for_phase(1, Phase::Failed).await;
    assert_eq!(failed.reason.to_string(), "exited with status 3");
    let exit = failed.exit.unwrap();
    assert_eq!(exit.code, Some(3));
    assert!(
        exit.output.iter().any(|line| line.contains("no database")),
        "{exit:?}"
    );
    agent.kill();
    node.finish().await;
}

/// Fails the liveness check with status 500. On SIGTERM, prints which steps have run.
const FAILS_LIVENESS: &str = r#"
use IO::Socket::INET;
$| = 1;
$SIG{TERM} = sub {
    for my $name ("migrated", "announced", "bye") { print "$name\n" if -e "$ENV{HOME}/$name" }
    exit 0;
};
my $server = IO::Socket::INET->new(
    LocalAddr => "127.0.0.1", LocalPort => $ENV{PORT}, Listen => 9, ReuseAddr => 1) or die "no port: $!";
while (1) {
    my $client = $server->accept or next;
    my $asked = <$client>;
    while (my $line = <$client>) { last if $line =~ /^\r?$/ }
    print $client $asked =~ m{/alive} ? "HTTP/1.0 500 Dead\r\n\r\n" : "HTTP/1.0 200 OK\r\n\r\n";
    close $client;
}
"#;

fn shell_line(line: &str) -> Option<Run> {
    Some(Run::Shell(line.to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_init_step_and_the_hooks_run_in_order() {
    let mut control = Control::start(FAILS_LIVENESS).await;
    let node = Node::start(&control).await;
    let agent = node.agent();
    let (mut session, _) = control.accept().await;
    let mut assignment = Assignment {
        init_step: shell_line(
            "test $INIT_CONTAINER = true && test -n \"$PORT\" && touch $HOME/migrated",
        ),
        // This hook fails, and the frontend with it, unless the init step has run before.
        post_start: shell_line(
            "test -z \"$INIT_CONTAINER\" && test -e $HOME/migrated && touch $HOME/announced",
        ),
        pre_stop: shell_line("touch $HOME/bye"),
        ..control.assignment(1)
    };
    session.send_assignments(10, vec![assignment.clone()]).await;
    session.wait_for_phase(1, Phase::Healthy).await;
    let post_start = node.wait_until_exited("f-1.post-start").await;
    assert_eq!(post_start, Some(0));
    assignment.desired = Desired::Stop;
    session.send_assignments(11, vec![assignment]).await;
    let stopped = session.wait_for_phase(1, Phase::Stopped).await;
    let output = stopped.exit.unwrap().output;
    assert_eq!(output, ["migrated", "announced", "bye"]);
    session.send_assignments(12, Vec::new()).await;
    node.wait_until_only_gateway().await;
    agent.kill();
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_init_step_is_reported_with_its_output() {
    let mut control = Control::start(APP).await;
    let node = Node::start(&control).await;
    let agent = node.agent();
    let (mut session, _) = control.accept().await;
    let assignment = Assignment {
        init_step: shell_line("echo no such table; exit 3"),
        ..control.assignment(1)
    };
    session.send_assignments(10, vec![assignment]).await;
    let failed = session.wait_for_phase(1, Phase::Failed).await;
    assert_eq!(failed.reason.to_string(), "init step exited with status 3");
    let exit = failed.exit.unwrap();
    assert_eq!(
        (exit.code, exit.output),
        (Some(3), vec!["no such table".to_owned()])
    );
    agent.kill();
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_liveness_check_fails_the_frontend() {
    let mut control = Control::start(FAILS_LIVENESS).await;
    let node = Node::start(&control).await;
    let agent = node.agent();
    let (mut session, _) = control.accept().await;
    let assignment = Assignment {
        startup: Some(RepeatedCheck {
            kind: CheckKind::Tcp,
            interval: Duration::from_millis(20),
            timeout: Duration::from_millis(1_000),
            // Enough for a slow machine to start Perl.
            failure_threshold: 1_000,
            ..RepeatedCheck::default()
        }),
        liveness: Some(RepeatedCheck {
            kind: CheckKind::Http,
            path: "/alive".to_owned(),
            grace: Duration::from_millis(500),
            interval: Duration::from_millis(50),
            timeout: Duration::from_millis(5_000),
            failure_threshold: 2,
            ..RepeatedCheck::default()
        }),
        ..control.assignment(1)
    };
    session.send_assignments(10, vec![assignment]).await;
    session.wait_for_phase(1, Phase::Healthy).await;
    let failed = session.wait_for_phase(1, Phase::Failed).await;
    let expected = "failed its liveness check: GET /alive failed 2 times in a row: \
        answered with status 500 (Host: 127.0.0.1:";
    assert!(
        failed.reason.to_string().starts_with(expected),
        "{}",
        failed.reason
    );
    agent.kill();
    node.finish().await;
}

async fn get(address: &str) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut stream = with_timeout(tokio::net::TcpStream::connect(address))
        .await
        .unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    with_timeout(stream.read_to_string(&mut response))
        .await
        .unwrap();
    response
}
