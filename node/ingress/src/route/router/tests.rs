//! Tests of table replacement and status reports. Each table has a version, called `generation` on
//! the wire. A report lists upstreams with requests in flight as `busy`, and replaced revisions
//! with requests in flight as `outdated`. An upstream is withdrawn when it is removed from the
//! table.

use std::sync::LazyLock;
use std::sync::atomic::AtomicBool;

use http::HeaderMap;
use proptest::prelude::*;

use super::*;
use crate::route::load::Outcome;
use crate::route::request_guard::RequestGuard;

const HOST: &str = "www.test";
static NO_HEADERS: LazyLock<HeaderMap> = LazyLock::new(HeaderMap::new);

fn environment(name: &str, host: &str, upstreams: &[u64]) -> wire::EnvironmentRoutes {
    let backend = |id: &u64| wire::Backend {
        frontend_id: *id,
        address: format!("127.0.0.1:{}", 1000 + id),
        ..wire::Backend::default()
    };
    wire::EnvironmentRoutes {
        app: "shop".to_owned(),
        environment: name.to_owned(),
        hosts: vec![wire::HostRoute {
            host: host.to_owned(),
            ..wire::HostRoute::default()
        }],
        pools: vec![wire::ReleasePool {
            backends: upstreams.iter().map(backend).collect(),
            ..wire::ReleasePool::default()
        }],
        ..wire::EnvironmentRoutes::default()
    }
}

fn apply(router: &Router<()>, version: u64, upstreams: &[u64]) {
    let table = wire::RouteTable {
        generation: version,
        environments: vec![environment("prod", HOST, upstreams)],
        tls: None,
    };
    router.apply(table).expect("a valid table");
}

/// Returns the `outdated` entry of prod for requests that use the revision introduced by table
/// `version`.
fn outdated_since(version: u64) -> wire::OldestRoutes {
    wire::OldestRoutes {
        app: "shop".to_owned(),
        environment: "prod".to_owned(),
        oldest_generation: version,
    }
}

fn request(host: &str, entropy: u64) -> RouteRequest<'_> {
    RouteRequest {
        path: "/",
        host,
        client: [192, 0, 2, 7].into(),
        headers: &NO_HEADERS,
        tried: &[],
        entropy,
        now_ms: 0,
    }
}

fn acquire(router: &Router<()>, entropy: u64) -> RequestGuard<()> {
    match router.acquire(&request(HOST, entropy)) {
        Selection::Upstream(guard) => guard,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_status_lists_busy_upstreams_and_outdated_revisions() {
    let router = Router::<()>::new();
    assert!(!router.has_table());
    assert!(matches!(
        router.acquire(&request(HOST, 0)),
        Selection::UnknownHost
    ));
    apply(&router, 3, &[1]);
    let first = acquire(&router, 0);
    first.upstream.attempt_ended(Outcome::Failed, 0);
    apply(&router, 4, &[2]);
    let second = acquire(&router, 0);
    apply(&router, 5, &[2, 3]);

    let status = router.take_status(0);
    assert_eq!(
        (status.applied_generation, &status.busy[..]),
        (5, &[1, 2][..])
    );
    assert_eq!(status.outdated, [outdated_since(3)]);
    assert_eq!(status.load[0].connection_errors, 1);
    drop(first);
    assert_eq!(router.take_status(0).outdated, [outdated_since(4)]);
    drop(second);
    assert_eq!(
        router.take_status(0),
        wire::IngressStatus {
            applied_generation: 5,
            ..wire::IngressStatus::default()
        }
    );
}

#[test]
fn an_upstream_that_is_added_again_keeps_its_state() {
    let router = Router::<()>::new();
    apply(&router, 1, &[1]);
    let before = acquire(&router, 0);
    apply(&router, 2, &[]);
    assert!(before.upstream.is_withdrawn());
    apply(&router, 3, &[1]);
    assert!(!before.upstream.is_withdrawn());
    assert!(Arc::ptr_eq(&before.upstream, &acquire(&router, 0).upstream));
}

#[test]
fn an_upstream_is_not_ejected_for_being_slower_than_withdrawn_ones() {
    for (remaining, is_ejected) in [(&[1, 2, 3][..], true), (&[1], false)] {
        let router = Router::<()>::new();
        apply(&router, 1, &[1, 2, 3]);
        let all = Vec::from_iter((0..9).map(|entropy| acquire(&router, entropy)));
        let (slow, others): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.upstream.id == 1);
        for other in others {
            other.upstream.outlier.record_success(2_000);
        }
        apply(&router, 2, remaining);
        slow[0].blame_for_ignoring(1_000, 11_000);
        assert_eq!(slow[0].upstream.is_ejected(11_000), is_ejected);
    }
}

#[test]
fn unchanged_routes_keep_their_revision() {
    let router = Router::<()>::new();
    apply(&router, 1, &[1]);
    let guard = acquire(&router, 0);
    apply(&router, 2, &[1]);
    assert_eq!(router.take_status(0).outdated, []);
    assert!(Arc::ptr_eq(
        &guard.environment,
        &acquire(&router, 0).environment
    ));
}

#[tokio::test]
async fn the_last_request_of_an_old_revision_triggers_a_report() {
    let router = Router::<()>::new();
    apply(&router, 1, &[1]);
    let guard = acquire(&router, 0);
    apply(&router, 2, &[2]);
    let mut notified = std::pin::pin!(router.report_due());
    assert!(futures::poll!(notified.as_mut()).is_pending());
    drop(guard);
    assert!(futures::poll!(notified.as_mut()).is_ready());
}

#[test]
fn an_exact_host_beats_a_wildcard_and_the_longer_wildcard_the_shorter() {
    let hosts = ["a.www.test", "*.www.test", "*.b.www.test", "*.test"];
    let environments = hosts
        .iter()
        .zip(1..)
        .map(|(host, id)| environment(&id.to_string(), host, &[id]));
    let router = Router::<()>::new();
    let table = wire::RouteTable {
        generation: 1,
        environments: environments.collect(),
        tls: None,
    };
    router.apply(table).expect("a valid table");
    let table = [
        ("a.www.test", Some(1)),
        ("c.www.test", Some(2)),
        ("b.www.test", Some(2)),
        ("x.b.www.test", Some(3)),
        ("x.y.b.www.test", Some(3)),
        ("www.test", Some(4)),
        ("test", None),
        ("other", None),
    ];
    for (host, expected) in table {
        let chosen = match router.acquire(&request(host, 0)) {
            Selection::Upstream(guard) => Some(guard.upstream.id),
            _ => None,
        };
        assert_eq!(chosen, expected, "{host}");
    }
}

/// Stress test for the ordering argument in the documentation of `router`. One thread swaps tables
/// and stops each upstream as soon as a report allows it, while other threads send requests.
#[test]
fn no_request_reaches_an_upstream_that_was_reported_idle() {
    const ROUNDS: u64 = 3_000;
    let router = Router::<()>::new();
    let stopped = [AtomicBool::new(true), AtomicBool::new(false)];
    let done = AtomicBool::new(false);
    apply(&router, 1, &[1]);
    std::thread::scope(|threads| {
        for thread in 0..3 {
            let (router, stopped, done) = (&router, &stopped, &done);
            threads.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    let guard = acquire(router, thread);
                    let is_stopped = &stopped[guard.upstream.id as usize];
                    assert!(
                        !is_stopped.load(Ordering::SeqCst),
                        "a request started at a stopped upstream"
                    );
                    std::hint::spin_loop();
                    assert!(
                        !is_stopped.load(Ordering::SeqCst),
                        "an upstream was stopped during a request"
                    );
                }
            });
        }
        for version in 2..ROUNDS {
            let (new, old) = (version % 2, (version + 1) % 2);
            stopped[new as usize].store(false, Ordering::SeqCst);
            apply(&router, version, &[new]);
            while router.take_status(0).busy.contains(&old) {
                std::thread::yield_now();
            }
            stopped[old as usize].store(true, Ordering::SeqCst);
        }
        done.store(true, Ordering::Relaxed);
    });
}

#[derive(Clone, Debug)]
enum Step {
    Apply(Vec<u64>),
    Begin(u64),
    End(usize),
    Report,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        proptest::collection::btree_set(0u64..5, 0..5)
            .prop_map(|ids| Step::Apply(ids.into_iter().collect())),
        any::<u64>().prop_map(Step::Begin),
        any::<usize>().prop_map(Step::End),
        Just(Step::Report),
    ];
    proptest::collection::vec(step, 0..60)
}

proptest! {
    /// Compares `busy` and `outdated` with a simple model after every step.
    #[test]
    fn reports_match_the_requests_in_flight(steps in steps()) {
        let router = Router::<()>::new();
        // Each request in flight, with the table version in which its environment's routes last
        // changed.
        let mut guards: Vec<(RequestGuard<()>, u64)> = Vec::new();
        let (mut version, mut since, mut current_upstreams) = (0, 0, None);
        for step in steps {
            match step {
                Step::Apply(upstreams) => {
                    version += 1;
                    if current_upstreams.as_ref() != Some(&upstreams) {
                        since = version;
                    }
                    apply(&router, version, &upstreams);
                    current_upstreams = Some(upstreams);
                }
                Step::Begin(entropy) => match router.acquire(&request(HOST, entropy)) {
                    Selection::Upstream(guard) => {
                        let id = guard.upstream.id;
                        prop_assert!(current_upstreams.as_ref().is_some_and(|ids| ids.contains(&id)));
                        guards.push((guard, since));
                    }
                    _ => prop_assert!(current_upstreams.as_ref().is_none_or(Vec::is_empty)),
                },
                Step::End(index) if !guards.is_empty() => {
                    drop(guards.swap_remove(index % guards.len()));
                }
                Step::End(_) => {}
                Step::Report => drop(router.take_status(0)),
            }
            let report = router.in_flight();
            let mut busy: Vec<u64> = guards.iter().map(|(guard, _)| guard.upstream.id).collect();
            busy.sort_unstable();
            busy.dedup();
            prop_assert_eq!(report.busy, busy);
            let oldest = guards.iter().map(|(_, since)| *since).filter(|s| *s != since).min();
            prop_assert_eq!(report.outdated, Vec::from_iter(oldest.map(outdated_since)));
        }
    }
}

#[test]
fn a_maintenance_page_without_a_release_gives_way_to_the_owner_of_the_host() {
    let router = Router::<()>::new();
    let former_owner = wire::EnvironmentRoutes {
        maintenance: true,
        ..environment("old", HOST, &[])
    };
    let table = wire::RouteTable {
        generation: 1,
        environments: vec![former_owner, environment("prod", HOST, &[1])],
        tls: None,
    };
    router.apply(table).expect("a valid table");
    assert_eq!(acquire(&router, 0).environment.routes.environment, "prod");
}
