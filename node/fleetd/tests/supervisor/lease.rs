//! Singletons stop when their lease is not renewed. If the supervisor crashes, they run until the
//! next one enforces the same deadline.

use std::time::Duration;

use fleet_local::clock::BootTime;
use fleet_model::{
    cluster::node::{SINGLETONS_KILLED_AFTER, SINGLETONS_STOP_AFTER},
    time::Millis,
};
use fleet_supervisor::{ExitStatus, ProcessSpec, Refusal};

use super::harness::{Supervisor, event, eventually, exited, is_alive, kill, run, sh};

/// Ignores SIGTERM. The loop is for shells that forward the signal to their child.
const IGNORES_SIGTERM: &str = "trap '' TERM; while :; do sleep 1; done";

/// The time from the expiry of the lease to SIGKILL.
const GRACE: Duration = Duration::from_millis(SINGLETONS_KILLED_AFTER.0 - SINGLETONS_STOP_AFTER.0);

/// A lease that is long enough for a busy machine to start a process.
const LEASE: Millis = Millis(7_000);

/// The time allowed for reaping a process and reporting its exit.
const TOLERANCE: Duration = Duration::from_secs(10);

fn singleton(name: &str, script: &str) -> ProcessSpec {
    let mut spec = sh(name, script);
    spec.singleton = true;
    // An expired lease must use `GRACE` instead of this.
    spec.stop_grace = Duration::from_secs(600);
    spec
}

async fn renew(supervisor: &Supervisor, span: Millis) -> BootTime {
    let until = BootTime::now().plus(span);
    supervisor
        .client
        .renew_lease(until, Vec::new())
        .await
        .unwrap();
    until
}

fn since(moment: BootTime) -> Duration {
    Duration::from_millis(BootTime::now().0.saturating_sub(moment.0))
}

#[tokio::test]
async fn a_singleton_does_not_start_without_a_lease() {
    let supervisor = Supervisor::start().await;
    let refused = supervisor.client.start(singleton("f-1", "exit 0")).await;
    assert_eq!(refused.unwrap_err().refusal(), Some(Refusal::LeaseExpired));
    assert!(supervisor.client.list().await.unwrap().is_empty());
    let until = renew(&supervisor, LEASE).await;
    let ended = run(&supervisor, singleton("f-1", "exit 4"))
        .await
        .exit
        .unwrap();
    assert_eq!(
        (ended.status(), ended.lease_expired),
        (ExitStatus::Code(4), false)
    );
    eventually("the lease expires", || BootTime::now() > until).await;
    let refused = supervisor.client.start(singleton("f-2", "exit 0")).await;
    assert_eq!(refused.unwrap_err().refusal(), Some(Refusal::LeaseExpired));
    supervisor.finish().await;
}

#[tokio::test]
async fn singletons_are_terminated_and_then_killed_when_the_lease_expires() {
    let supervisor = Supervisor::start().await;
    let mut events = supervisor.client.events().await.unwrap();
    renew(&supervisor, Millis(60)).await;
    // The first lease is renewed before it expires.
    let until = renew(&supervisor, LEASE).await;
    for (name, script) in [("f-1", "exec sleep 600"), ("f-2", IGNORES_SIGTERM)] {
        supervisor
            .client
            .start(singleton(name, script))
            .await
            .unwrap();
    }
    let other = supervisor.client.start(sh("f-3", "exec sleep 600")).await;
    let other = other.unwrap().pid.unwrap();

    let terminated = exited(&mut events, "f-1").await.exit.unwrap();
    assert!(BootTime::now() >= until, "it ended too early");
    assert_eq!(terminated.status(), ExitStatus::Signal(15));
    let killed = exited(&mut events, "f-2").await.exit.unwrap();
    assert_eq!(killed.status(), ExitStatus::Signal(9));
    assert!(terminated.lease_expired && killed.lease_expired);
    let delay = since(until);
    assert!(
        delay >= GRACE && delay < GRACE + TOLERANCE,
        "killed after {delay:?}"
    );
    assert!(is_alive(other), "a non-singleton was stopped");
    supervisor.finish().await;
}

#[tokio::test]
async fn a_crash_of_the_supervisor_does_not_extend_the_lease() {
    let mut supervisor = Supervisor::start().await;
    let until = renew(&supervisor, LEASE).await;
    let started = supervisor
        .client
        .start(singleton("f-1", IGNORES_SIGTERM))
        .await;
    let pid = started.unwrap().pid.unwrap();
    supervisor.crash().await;
    assert!(is_alive(pid), "it died with the supervisor");
    supervisor.recover().await;
    assert!(
        is_alive(pid) || BootTime::now() >= until,
        "it was killed before its lease expired"
    );
    eventually("the singleton exits", || !is_alive(pid)).await;
    let delay = since(until);
    assert!(
        delay < GRACE + TOLERANCE,
        "killed {delay:?} after the lease expired"
    );
    supervisor.finish().await;
}

#[tokio::test]
async fn a_supervisor_that_starts_after_the_expiry_kills_singletons_immediately() {
    let mut supervisor = Supervisor::start().await;
    let mut events = supervisor.client.events().await.unwrap();
    let until = renew(&supervisor, LEASE).await;
    let started = supervisor
        .client
        .start(singleton("f-1", IGNORES_SIGTERM))
        .await;
    let pid = started.unwrap().pid.unwrap();
    event(&mut events, "f-1", |_| true).await;
    supervisor.crash().await;
    eventually("the grace period ends", || since(until) > GRACE).await;
    assert!(is_alive(pid), "it died while no supervisor ran");
    let restart_time = BootTime::now();
    supervisor.recover().await;
    eventually("the singleton exits", || !is_alive(pid)).await;
    assert!(
        since(restart_time) < TOLERANCE,
        "exited {:?} after the supervisor started",
        since(restart_time)
    );
    kill(pid, "KILL");
    supervisor.finish().await;
}
