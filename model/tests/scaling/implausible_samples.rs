//! Implausible load samples for autoscaling: decreasing counters, clock jumps and impossible
//! values. They count as missing, and so never lower the number of frontends.

use fleet_model::{
    Time,
    ids::{FrontendId, NodeId},
    scaling::{FrontendTraffic, FrontendUsage},
    time::Millis,
};
use proptest::{collection::vec, prelude::*};

use super::cluster::Cluster;

/// A fault in one report.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// A frontend's counters have these values.
    Counter {
        frontend: u64,
        cpu_usec: u64,
        memory_bytes: u64,
    },
    /// The sample has this timestamp.
    Clock { frontend: u64, sampled: u64 },
    /// An ingress reports these values for a frontend.
    Traffic {
        frontend: u64,
        requests: u64,
        in_flight: u64,
    },
    /// An unknown ingress process reports.
    UnknownIngress { process: u64 },
    /// The leader's clock jumps forward.
    Jump { seconds: u64 },
}

fn fault() -> impl Strategy<Value = Fault> {
    let number = || prop_oneof![Just(0), Just(u64::MAX), any::<u64>(), 0..10_000_000_u64];
    let frontend = || 1..6_u64;
    prop_oneof![
        (frontend(), number(), number()).prop_map(|(frontend, cpu_usec, memory_bytes)| {
            Fault::Counter {
                frontend,
                cpu_usec,
                memory_bytes,
            }
        }),
        (frontend(), number()).prop_map(|(frontend, sampled)| Fault::Clock { frontend, sampled }),
        (frontend(), number(), number()).prop_map(|(frontend, requests, in_flight)| {
            Fault::Traffic {
                frontend,
                requests,
                in_flight,
            }
        }),
        any::<u64>().prop_map(|process| Fault::UnknownIngress { process }),
        prop_oneof![1..20_u64, 3_600..4_000_u64].prop_map(|seconds| Fault::Jump { seconds }),
    ]
}

fn inject(cluster: &mut Cluster, fault: Fault) {
    let Cluster {
        checked,
        signals,
        now,
        ..
    } = cluster;
    let state = &checked.state;
    let usage = |frontend: u64, sampled: Time, cpu_usec, memory_bytes| FrontendUsage {
        frontend: FrontendId(frontend),
        sampled,
        cpu_usec,
        memory_bytes,
        processes: 1,
        listen_queue: 0,
    };
    let node_of = |frontend: u64| {
        let frontend = state.frontends.get(&FrontendId(frontend));
        frontend.map_or(NodeId(1), |frontend| frontend.node)
    };
    match fault {
        Fault::Counter {
            frontend,
            cpu_usec,
            memory_bytes,
        } => {
            let sample = usage(frontend, *now, cpu_usec, memory_bytes);
            signals.record_usage(state, node_of(frontend), *now, &[sample]);
        }
        Fault::Clock { frontend, sampled } => {
            let sample = usage(frontend, Time(sampled), 1, 1);
            signals.record_usage(state, node_of(frontend), *now, &[sample]);
        }
        Fault::Traffic {
            frontend,
            requests,
            in_flight,
        } => {
            let report = FrontendTraffic {
                responses: 0,
                frontend: FrontendId(frontend),
                requests,
                server_errors: requests,
                connection_errors: in_flight,
                in_flight,
                waiting: 0,
                refused: 0,
                latency: vec![(u32::MAX, 1), (127, u32::MAX), (127, u32::MAX)],
            };
            signals.record_traffic(state, NodeId(1), 1, *now, &[report]);
        }
        Fault::UnknownIngress { process } => {
            signals.record_traffic(state, NodeId(2), process, *now, &[])
        }
        Fault::Jump { seconds } => *now = now.plus(Millis::seconds(seconds)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    /// A demand of 2,000 millicores at a CPU target of 50 % needs four frontends, and no fault may
    /// remove one.
    #[test]
    fn no_implausible_sample_lowers_a_count_that_is_needed(faults in vec((0..30_u64, fault()), 1..12)) {
        let mut cluster = Cluster::new();
        cluster.target(50);
        cluster.demand = 2_000;
        cluster.run_until(200, |cluster| cluster.count() == 4);
        cluster.advance(20);
        for (after, fault) in faults {
            cluster.advance(after);
            inject(&mut cluster, fault);
            cluster.plan();
            prop_assert!(cluster.count() >= 4, "after {fault:?}: {:#?}", cluster.decision_lines());
        }
        for _ in 0..400 {
            cluster.tick();
            prop_assert!(cluster.count() >= 4, "{:#?}", cluster.decision_lines());
        }
    }
}

#[test]
fn a_clock_that_is_set_back_does_not_change_the_count() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.demand = 2_000;
    cluster.run_until(200, |cluster| cluster.count() == 4);
    cluster.advance(30);
    cluster.now = Time(cluster.now.0 - 3_600_000);
    for _ in 0..400 {
        cluster.tick();
        assert_eq!(cluster.count(), 4, "{:#?}", cluster.decision_lines());
    }
}

#[test]
fn samples_for_frontends_of_other_nodes_are_ignored() {
    let mut cluster = Cluster::new();
    cluster.signals = fleet_model::scaling::Signals::new(cluster.now);
    let state = &cluster.checked.state;
    let frontend = state.frontends.values().next().unwrap();
    let other = (1..=3)
        .map(NodeId)
        .find(|node| *node != frontend.node)
        .unwrap();
    let sample = FrontendUsage {
        frontend: frontend.id,
        sampled: cluster.now,
        cpu_usec: 1,
        memory_bytes: 1,
        processes: 1,
        listen_queue: 0,
    };
    cluster
        .signals
        .record_usage(state, other, cluster.now, &[sample]);
    assert!(cluster.signals.is_empty());
    cluster
        .signals
        .record_usage(state, frontend.node, cluster.now, &[sample]);
    assert!(!cluster.signals.is_empty());
}
