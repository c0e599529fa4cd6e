//! Autoscaling keeps a bounded amount of samples and decisions.

use fleet_model::{
    State, Time,
    app::autoscaling::{Cause, Decision, Hold, KEPT_DECISIONS, PolicyKind, ScalingHistory},
    ids::{FrontendId, NodeId},
    process::frontend::{Desired, Frontend, Observed, Phase},
    scaling::{FrontendTraffic, FrontendUsage, Signals},
};

use super::cluster::Cluster;
use crate::common::service;

const FRONTENDS: u64 = 100_000;
const SERVICES: u64 = 10_000;
const MAX_BYTES: usize = 200 << 20;

#[test]
fn the_samples_of_a_hundred_thousand_frontends_fit_in_200_mib() {
    let cluster = Cluster::new();
    let (key, _) = cluster.active();
    let mut state: State = cluster.checked.state.clone();
    let loaded = state.loaded.get(&key).cloned().expect("it is loaded");
    for number in 0..SERVICES {
        let mut key = key.clone();
        key.release = fleet_model::ids::ReleaseId::from_index(number);
        state.loaded.insert(key, loaded.clone());
    }
    for id in 1_000..1_000 + FRONTENDS {
        let mut loaded = key.clone();
        loaded.release = fleet_model::ids::ReleaseId::from_index(id % SERVICES);
        state.put_frontend(Frontend {
            id: FrontendId(id),
            loaded,
            service: service("web"),
            slot: 1,
            incarnation: id,
            node: NodeId(1),
            placed_at: Time(0),
            desired: Desired::Run,
            desired_since: Time(0),
            has_long_grace: false,
            observed: Observed {
                phase: Phase::Healthy,
                ..Observed::assigned(Time(0))
            },
            revision: 1,
        });
    }
    let mut signals = Signals::new(Time(0));
    // A few samples already reach the maximum size: a sliding window allocates all its buckets at
    // once, and the latency below is in the last bucket (127) of the histogram.
    for second in (10..40).step_by(9) {
        let now = Time(1_000_000 + second * 1000);
        let usage: Vec<FrontendUsage> = (1_000..1_000 + FRONTENDS)
            .map(|id| FrontendUsage {
                frontend: FrontendId(id),
                sampled: now,
                cpu_usec: second * 1000,
                memory_bytes: 1 << 30,
                processes: 3,
                listen_queue: 0,
            })
            .collect();
        signals.record_usage(&state, NodeId(1), now, &usage);
        if second < 30 {
            let traffic: Vec<FrontendTraffic> = (1_000..1_000 + SERVICES)
                .map(|id| FrontendTraffic {
                    responses: 0,
                    frontend: FrontendId(id),
                    requests: 7,
                    server_errors: 1,
                    connection_errors: 1,
                    in_flight: 3,
                    waiting: 0,
                    refused: 0,
                    latency: vec![(127, 1)],
                })
                .collect();
            signals.record_traffic(&state, NodeId(1), 1, now, &traffic);
        }
    }
    let size = signals.size();
    assert!(size < MAX_BYTES, "{} MiB", size >> 20);
    // Check that the samples were stored at all.
    assert!(
        size > MAX_BYTES / 8,
        "{} MiB: was anything counted?",
        size >> 20
    );
    // The data of removed frontends is freed.
    let empty = State::genesis();
    signals.forget(&empty);
    assert!(signals.is_empty() && signals.size() == 0);
}

#[test]
fn only_recent_decisions_are_kept_and_repeated_holds_are_skipped() {
    let mut history = ScalingHistory::default();
    let decision = |at: u64, to: u32, cause| Decision {
        at: Time(at),
        from: 2,
        to,
        cause,
        policy: PolicyKind::Step,
        bounds: fleet_model::app::autoscaling::Limits { min: 1, max: 10 },
        ready: 2,
        unreported: 0,
        readings: Vec::new(),
        queueing: None,
    };
    let hold_at = |at, hold| decision(at, 2, Cause::Held(hold));
    assert!(
        !history.should_record(&hold_at(1, Hold::Steady)),
        "a steady count is not recorded"
    );
    let missing = |reported| Hold::MissingFrontendReports {
        reported,
        expected: 2,
    };
    assert!(history.should_record(&hold_at(1, missing(1))));
    history.record(hold_at(1, missing(1)));
    assert!(
        !history.should_record(&hold_at(120_000, missing(0))),
        "only the numbers differ"
    );
    assert!(
        !history.should_record(&hold_at(2_000, Hold::Steady)),
        "at most once a minute"
    );
    assert!(
        history.should_record(&hold_at(62_000, Hold::Steady)),
        "a steady count is recorded after another kind of hold"
    );
    assert!(
        history.should_record(&decision(2_000, 3, Cause::Grew)),
        "a change is always recorded"
    );
    for at in 0..100 {
        history.record(decision(at, 3, Cause::Grew));
    }
    assert_eq!(history.decisions.len(), KEPT_DECISIONS);
    assert_eq!(history.grew, Some(Time(99)));
}
