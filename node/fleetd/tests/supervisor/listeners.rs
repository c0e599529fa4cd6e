//! Listening sockets pass to a new process without a refused connection.

use std::{
    io::Read as _,
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use fleet_supervisor::{Phase, ProcessInfo, ProcessSpec, Refusal, Restart};

use super::harness::{
    Supervisor, TIMEOUT, eventually, id, info, is_alive, kill, poll_delay, sh, wait_for_output,
};

/// Responds to every connection on descriptor 3 with `$NAME`, and exits on SIGTERM after the
/// current connection. It uses Perl, which every Debian system has, because a shell cannot accept
/// connections.
const SERVER: &str = r#"
    use strict; use Socket;
    my $stop = 0; $SIG{TERM} = sub { $stop = 1 };
    open(my $listener, "+<&=", 3) or die "no listener: $!";
    open(my $notify, ">&=", $ENV{NOTIFY_FD}) or die "no notify: $!";
    syswrite($notify, "READY=1\n");
    until ($stop) {
        my $ready = ""; vec($ready, 3, 1) = 1;
        next if select($ready, undef, undef, 0.05) < 1;
        accept(my $client, $listener) or next;
        syswrite($client, $ENV{NAME});
        close($client);
    }
"#;

fn server(name: &str) -> ProcessSpec {
    let mut spec = sh(name, "");
    spec.argv = ["perl", "-e", SERVER].map(Into::into).to_vec();
    spec.env.insert("NAME".into(), name.into());
    spec.listeners = vec!["http".into()];
    spec.notify = true;
    spec.restart = Restart::Always;
    spec.stop_grace = Duration::from_secs(10);
    spec
}

fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn request(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Connects repeatedly until it is stopped.
struct LoadGenerator {
    stop: Arc<AtomicBool>,
    response_count: Arc<AtomicUsize>,
    thread: JoinHandle<Vec<std::io::Result<String>>>,
}

impl LoadGenerator {
    fn start(address: SocketAddr) -> Self {
        let (stop, response_count) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicUsize::new(0)),
        );
        let (stop_flag, count) = (stop.clone(), response_count.clone());
        let thread = std::thread::spawn(move || {
            let mut answers = Vec::new();
            while !stop_flag.load(Ordering::Relaxed) {
                answers.push(request(address));
                count.fetch_add(1, Ordering::Relaxed);
            }
            answers
        });
        Self {
            stop,
            response_count,
            thread,
        }
    }

    /// Waits for 20 more responses.
    async fn wait_for_progress(&self) {
        let enough = self.response_count.load(Ordering::Relaxed) + 20;
        eventually("more responses arrive", || {
            self.response_count.load(Ordering::Relaxed) >= enough
        })
        .await;
    }

    /// Stops the load and checks that every connection got a response and that both servers
    /// responded.
    fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        let answers = self.thread.join().unwrap();
        let names = ["ingress-1", "ingress-2"];
        let (good, bad): (Vec<_>, Vec<_>) = answers.iter().partition(|answer| {
            answer
                .as_ref()
                .is_ok_and(|name| names.contains(&name.as_str()))
        });
        assert!(
            bad.is_empty(),
            "{} of {} failed: {bad:?}",
            bad.len(),
            answers.len()
        );
        for name in names {
            assert!(
                good.iter()
                    .any(|answer| answer.as_ref().is_ok_and(|by| by == name)),
                "{name} never answered"
            );
        }
    }
}

#[tokio::test]
async fn a_replacement_takes_over_without_a_failed_connection() {
    let supervisor = Supervisor::start().await;
    let address = supervisor.client.listen("http", any_port()).await.unwrap();
    let old = supervisor.client.start(server("ingress-1")).await.unwrap();
    let load = LoadGenerator::start(address);
    load.wait_for_progress().await;

    let new = supervisor
        .client
        .replace(&id("ingress-1"), server("ingress-2"))
        .await
        .unwrap();
    assert!(new.ready);
    eventually("the old one has ended", || !is_alive(old.pid.unwrap())).await;
    load.wait_for_progress().await;
    load.stop();
    supervisor.finish().await;
}

#[tokio::test]
async fn a_replacement_that_fails_leaves_the_old_one_in_place() {
    let supervisor = Supervisor::start().await;
    let address = supervisor.client.listen("http", any_port()).await.unwrap();
    let old = supervisor.client.start(server("ingress-1")).await.unwrap();

    let mut exiting_spec = server("ingress-2");
    exiting_spec.argv = ["/bin/sh", "-c", "exit 4"].map(Into::into).to_vec();
    let error = supervisor
        .client
        .replace(&id("ingress-1"), exiting_spec)
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::NotReady));
    assert!(
        error
            .to_string()
            .contains("exited with status 4 before it was ready"),
        "{error}"
    );

    let mut hanging_spec = server("ingress-3");
    hanging_spec.argv = ["/bin/sh", "-c", "exec sleep 1000"]
        .map(Into::into)
        .to_vec();
    hanging_spec.ready_within = Duration::from_millis(200);
    let error = supervisor
        .client
        .replace(&id("ingress-1"), hanging_spec)
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::NotReady), "{error}");

    let mut missing = server("ingress-4");
    missing.argv = vec!["/no/such/program".into()];
    let error = supervisor
        .client
        .replace(&id("ingress-1"), missing)
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::Spawn), "{error}");

    let original = info(&supervisor, "ingress-1").await;
    assert_eq!((original.pid, original.phase), (old.pid, Phase::Running));
    assert_eq!(request(address).unwrap(), "ingress-1");
    supervisor.finish().await;
}

#[tokio::test]
async fn replacing_an_unready_replacement_stops_the_original() {
    let supervisor = Supervisor::start().await;
    let address = supervisor.client.listen("http", any_port()).await.unwrap();
    let first = supervisor.client.start(server("ingress-1")).await.unwrap();
    replace_twice(&supervisor, first, ["ingress-2", "ingress-3"], TIMEOUT).await;
    assert_eq!(request(address).unwrap(), "ingress-3");
    // Replace twice again, but now the process that never becomes ready times out before its
    // successor is ready.
    let third = info(&supervisor, "ingress-3").await;
    let short = Duration::from_secs(10);
    replace_twice(&supervisor, third, ["ingress-4", "ingress-5"], short).await;
    assert_eq!(request(address).unwrap(), "ingress-5");
    supervisor.finish().await;
}

/// Replaces `old` with `never_ready`, and that with `last`. If `ready_timeout` is less than
/// `TIMEOUT`, `last` becomes ready only after `never_ready` has timed out.
async fn replace_twice(
    supervisor: &Supervisor,
    old: ProcessInfo,
    [never_ready, last]: [&str; 2],
    ready_timeout: Duration,
) {
    let waits_for_timeout = ready_timeout < TIMEOUT;
    let directory = tempfile::tempdir().unwrap();
    let start_file = directory.path().join("go");
    let mut hanging_spec = server(never_ready);
    hanging_spec.argv = ["/bin/sleep", "1000"].map(Into::into).to_vec();
    hanging_spec.ready_within = ready_timeout;
    let mut next = server(last);
    let wait = "until [ -e \"$START_FILE\" ]; do sleep 0.01; done; exec perl -e \"$SERVER\"";
    next.argv = ["/bin/sh", "-c", wait].map(Into::into).to_vec();
    next.env
        .insert("START_FILE".into(), start_file.display().to_string());
    next.env.insert("SERVER".into(), SERVER.into());

    let first = supervisor.client.replace(&old.id, hanging_spec);
    let second = async {
        while !supervisor
            .client
            .list()
            .await
            .unwrap()
            .iter()
            .any(|process| process.id == id(never_ready))
        {
            poll_delay().await;
        }
        supervisor.client.replace(&id(never_ready), next).await
    };
    let let_last_start = || std::fs::write(&start_file, "").unwrap();
    if !waits_for_timeout {
        let_last_start();
    }
    let first = async {
        first.await.unwrap_err();
        let_last_start();
    };
    let ((), second) = tokio::join!(first, second);
    assert!(second.unwrap().ready);
    eventually("the oldest has ended", || !is_alive(old.pid.unwrap())).await;
}

#[tokio::test]
async fn a_replaced_process_has_a_longer_grace_period_than_a_stopped_one() {
    let mut supervisor = Supervisor::start().await;
    // A replaced process receives SIGUSR1 instead of SIGTERM, and has `retire_grace` instead of
    // `stop_grace` to exit.
    let ignores_sigterm = |name| {
        let script = "trap '' TERM; trap 'echo retired' USR1; echo up; while :; do sleep 0.1; done";
        let mut spec = sh(name, script);
        spec.stop_grace = Duration::from_millis(200);
        spec.retire_grace = Some(Duration::from_secs(600));
        spec
    };
    let old = supervisor
        .client
        .start(ignores_sigterm("ingress-1"))
        .await
        .unwrap();
    wait_for_output(&supervisor, "ingress-1", "up").await;
    let new = ignores_sigterm("ingress-2");
    let new = supervisor.client.replace(&old.id, new).await.unwrap();
    wait_for_output(&supervisor, "ingress-2", "up").await;
    wait_for_output(&supervisor, "ingress-1", "retired").await;
    // After a crash, the next supervisor keeps the long grace period of the replaced process.
    supervisor.crash().await;
    supervisor.recover().await;
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(1) {
        assert_eq!(info(&supervisor, "ingress-1").await.phase, Phase::Stopping);
        poll_delay().await;
    }
    // A shutdown uses the normal, short grace period, also for the replaced process.
    kill(supervisor.pid, "TERM");
    let gone = |process: &ProcessInfo| !is_alive(process.pid.unwrap());
    eventually("all have ended", || gone(&old) && gone(&new)).await;
    eventually("the supervisor has ended", || !is_alive(supervisor.pid)).await;
    supervisor.finished = true;
}

#[tokio::test]
async fn connections_wait_until_a_process_accepts_them() {
    let supervisor = Supervisor::start().await;
    let address = supervisor.client.listen("http", any_port()).await.unwrap();
    let waiting = std::thread::spawn(move || request(address));
    supervisor.client.start(server("ingress-1")).await.unwrap();
    assert_eq!(waiting.join().unwrap().unwrap(), "ingress-1");
    supervisor.finish().await;
}

#[tokio::test]
async fn a_restarted_supervisor_recovers_sockets_from_the_running_server() {
    let mut supervisor = Supervisor::start().await;
    let address = supervisor.client.listen("http", any_port()).await.unwrap();
    let old = supervisor.client.start(server("ingress-1")).await.unwrap();
    let load = LoadGenerator::start(address);
    load.wait_for_progress().await;

    supervisor.crash().await;
    load.wait_for_progress().await;
    supervisor.recover().await;
    assert_eq!(
        supervisor.client.listen("http", any_port()).await.unwrap(),
        address
    );
    supervisor
        .client
        .replace(&id("ingress-1"), server("ingress-2"))
        .await
        .unwrap();
    eventually("the old one has ended", || !is_alive(old.pid.unwrap())).await;
    load.wait_for_progress().await;
    load.stop();
    supervisor.finish().await;
}

#[tokio::test]
async fn a_listener_that_does_not_exist_or_cannot_be_bound_is_refused() {
    let supervisor = Supervisor::start().await;
    let error = supervisor
        .client
        .start(server("ingress-1"))
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::NotFound), "{error}");
    let taken = std::net::TcpListener::bind(any_port()).unwrap();
    let error = supervisor
        .client
        .listen("http", taken.local_addr().unwrap())
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::Address), "{error}");
    supervisor.finish().await;
}
