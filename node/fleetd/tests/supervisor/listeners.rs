//! Listening sockets: handed over without a refused connection.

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
    Holder, PATIENCE, eventually, id, info, is_alive, kill, look_again, printed, sh,
};

/// Answers every connection on descriptor 3 with its name; ends on SIGTERM after the connection it
/// is serving. In perl, because that is part of every Debian, and a shell cannot accept.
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

fn any() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn ask(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Connects without pause until it is ended.
struct Load {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
    thread: JoinHandle<Vec<std::io::Result<String>>>,
}

impl Load {
    fn on(address: SocketAddr) -> Self {
        let (stop, answered) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicUsize::new(0)),
        );
        let (stopped, count) = (stop.clone(), answered.clone());
        let thread = std::thread::spawn(move || {
            let mut answers = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                answers.push(ask(address));
                count.fetch_add(1, Ordering::Relaxed);
            }
            answers
        });
        Self {
            stop,
            answered,
            thread,
        }
    }

    /// Waits for more answers than there are now.
    async fn goes_on(&self) {
        let enough = self.answered.load(Ordering::Relaxed) + 20;
        eventually("load goes on", || {
            self.answered.load(Ordering::Relaxed) >= enough
        })
        .await;
    }

    /// Ends it; every connection must have been answered, by both.
    fn end(self) {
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
    let holder = Holder::start().await;
    let address = holder.client.listen("http", any()).await.unwrap();
    let old = holder.client.start(server("ingress-1")).await.unwrap();
    let load = Load::on(address);
    load.goes_on().await;

    let new = holder
        .client
        .replace(&id("ingress-1"), server("ingress-2"))
        .await
        .unwrap();
    assert!(new.ready);
    eventually("the old one has ended", || !is_alive(old.pid.unwrap())).await;
    load.goes_on().await;
    load.end();
    holder.finish().await;
}

#[tokio::test]
async fn a_replacement_that_fails_leaves_the_old_one_in_place() {
    let holder = Holder::start().await;
    let address = holder.client.listen("http", any()).await.unwrap();
    let old = holder.client.start(server("ingress-1")).await.unwrap();

    let mut dies = server("ingress-2");
    dies.argv = ["/bin/sh", "-c", "exit 4"].map(Into::into).to_vec();
    let error = holder
        .client
        .replace(&id("ingress-1"), dies)
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::NotReady));
    assert!(
        error
            .to_string()
            .contains("exited with code 4 before it was ready"),
        "{error}"
    );

    let mut hangs = server("ingress-3");
    hangs.argv = ["/bin/sh", "-c", "exec sleep 1000"]
        .map(Into::into)
        .to_vec();
    hangs.ready_within = Duration::from_millis(200);
    let error = holder
        .client
        .replace(&id("ingress-1"), hangs)
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::NotReady), "{error}");

    let mut missing = server("ingress-4");
    missing.argv = vec!["/no/such/program".into()];
    let error = holder
        .client
        .replace(&id("ingress-1"), missing)
        .await
        .unwrap_err();
    assert!(
        matches!(error.refusal(), Some(Refusal::Spawn { .. })),
        "{error}"
    );

    let still = info(&holder, "ingress-1").await;
    assert_eq!((still.pid, still.phase), (old.pid, Phase::Running));
    assert_eq!(ask(address).unwrap(), "ingress-1");
    holder.finish().await;
}

#[tokio::test]
async fn who_replaces_a_replacement_that_is_not_ready_takes_over_from_the_first() {
    let holder = Holder::start().await;
    let address = holder.client.listen("http", any()).await.unwrap();
    let first = holder.client.start(server("ingress-1")).await.unwrap();
    replace_twice(&holder, first, ["ingress-2", "ingress-3"], PATIENCE).await;
    assert_eq!(ask(address).unwrap(), "ingress-3");
    // The same where the one between gives up before the last is ready.
    let third = info(&holder, "ingress-3").await;
    let soon = Duration::from_secs(10);
    replace_twice(&holder, third, ["ingress-4", "ingress-5"], soon).await;
    assert_eq!(ask(address).unwrap(), "ingress-5");
    holder.finish().await;
}

/// Replaces `old` by one that is never ready `within` its time, and that by one that is when the first has failed
/// or need not be waited for.
async fn replace_twice(
    holder: &Holder,
    old: ProcessInfo,
    [never, last]: [&str; 2],
    within: Duration,
) {
    let fails_first = within < PATIENCE;
    let directory = tempfile::tempdir().unwrap();
    let go = directory.path().join("go");
    let mut hangs = server(never);
    hangs.argv = ["/bin/sleep", "1000"].map(Into::into).to_vec();
    hangs.ready_within = within;
    let mut next = server(last);
    let wait = "until [ -e \"$GO\" ]; do sleep 0.01; done; exec perl -e \"$SERVER\"";
    next.argv = ["/bin/sh", "-c", wait].map(Into::into).to_vec();
    next.env.insert("GO".into(), go.display().to_string());
    next.env.insert("SERVER".into(), SERVER.into());

    let first = holder.client.replace(&old.id, hangs);
    let second = async {
        while !holder
            .client
            .list()
            .await
            .unwrap()
            .iter()
            .any(|held| held.id == id(never))
        {
            look_again().await;
        }
        holder.client.replace(&id(never), next).await
    };
    let go_on = || std::fs::write(&go, "").unwrap();
    if !fails_first {
        go_on();
    }
    let first = async {
        first.await.unwrap_err();
        go_on();
    };
    let ((), second) = tokio::join!(first, second);
    assert!(second.unwrap().ready);
    eventually("the oldest has ended", || !is_alive(old.pid.unwrap())).await;
}

#[tokio::test]
async fn who_was_replaced_has_longer_than_who_is_stopped() {
    let mut holder = Holder::start().await;
    let stubborn = |name| {
        let script = "trap '' TERM; trap 'echo retired' USR1; echo up; while :; do sleep 0.1; done";
        let mut spec = sh(name, script);
        spec.stop_grace = Duration::from_millis(200);
        spec.retire_grace = Some(Duration::from_secs(600));
        spec
    };
    let old = holder.client.start(stubborn("ingress-1")).await.unwrap();
    printed(&holder, "ingress-1", "up").await;
    let new = stubborn("ingress-2");
    let new = holder.client.replace(&old.id, new).await.unwrap();
    printed(&holder, "ingress-2", "up").await;
    printed(&holder, "ingress-1", "retired").await;
    // Neither the next holder is in a hurry,
    holder.crash().await;
    holder.recover().await;
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(1) {
        assert_eq!(info(&holder, "ingress-1").await.phase, Phase::Stopping);
        look_again().await;
    }
    // unless everything shall end.
    kill(holder.pid, "TERM");
    let gone = |process: &ProcessInfo| !is_alive(process.pid.unwrap());
    eventually("all have ended", || gone(&old) && gone(&new)).await;
    eventually("the holder has ended", || !is_alive(holder.pid)).await;
    holder.finished = true;
}

#[tokio::test]
async fn connections_wait_while_nobody_serves() {
    let holder = Holder::start().await;
    let address = holder.client.listen("http", any()).await.unwrap();
    let waiting = std::thread::spawn(move || ask(address));
    holder.client.start(server("ingress-1")).await.unwrap();
    assert_eq!(waiting.join().unwrap().unwrap(), "ingress-1");
    holder.finish().await;
}

#[tokio::test]
async fn sockets_are_recovered_from_the_process_that_has_them() {
    let mut holder = Holder::start().await;
    let address = holder.client.listen("http", any()).await.unwrap();
    let old = holder.client.start(server("ingress-1")).await.unwrap();
    let load = Load::on(address);
    load.goes_on().await;

    holder.crash().await;
    load.goes_on().await;
    holder.recover().await;
    assert_eq!(holder.client.listen("http", any()).await.unwrap(), address);
    holder
        .client
        .replace(&id("ingress-1"), server("ingress-2"))
        .await
        .unwrap();
    eventually("the old one has ended", || !is_alive(old.pid.unwrap())).await;
    load.goes_on().await;
    load.end();
    holder.finish().await;
}

#[tokio::test]
async fn a_listener_that_does_not_exist_or_cannot_be_bound_is_refused() {
    let holder = Holder::start().await;
    let error = holder.client.start(server("ingress-1")).await.unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::Unknown), "{error}");
    let taken = std::net::TcpListener::bind(any()).unwrap();
    let error = holder
        .client
        .listen("http", taken.local_addr().unwrap())
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::Address), "{error}");
    holder.finish().await;
}
