use proptest::prelude::*;

use super::*;
use crate::{State, Time, ids::NodeId, time::Millis};

const DAY: u64 = 86_400_000;
const NOW: Time = Time(20_000 * DAY);

#[test]
fn a_longer_period_has_the_mean_and_the_peak_and_ignores_a_reboot() {
    let (mut collector, mut batches) = (Collector::new(NOW), Vec::new());
    for (tick, (busy, uptime)) in (1..).zip([(0, 1000), (500, 2000), (2000, 3000), (900, 500)]) {
        let load = NodeLoad {
            busy,
            uptime,
            memory_kib: 7,
        };
        let at = NOW.plus(Millis(tick * TICK.0));
        batches = collector.tick(&State::default(), &[(NodeId(1), Some(load), None)], at);
    }
    let cpu =
        |tier: usize| batches[tier].records[&node_series(NodeId(1))].gauge(Metric::Microcores);
    assert_eq!(cpu(0), None);
    assert_eq!(
        cpu(1),
        Some(Gauge {
            samples: 2,
            sum: 2_000_000,
            max: 1_500_000
        })
    );
}

#[test]
fn percentiles_of_merged_periods_weigh_each_request_equally() {
    let (mut busy, mut quiet) = (Record::default(), Record::default());
    busy.count_latency(1, 98);
    quiet.count_latency(3, 2);
    busy.merge(&quiet);
    assert_eq!([busy.latency(95), busy.latency(99)], [Some(1), Some(3)]);
}

#[test]
fn deploys_outlast_the_marks_of_scaling() {
    let mut record = Record::default();
    for (at, name) in (0..).zip(["deploy.started", "scaling.decided", "scaling.decided"]) {
        record.marks.insert(Mark {
            at: Time(at),
            type_name: name.into(),
            service: String::new(),
            text: String::new(),
        });
    }
    record.limit_marks(2);
    assert_eq!(
        Vec::from_iter(record.marks.iter().map(|it| it.at.0)),
        [0, 2]
    );
}

#[test]
fn thirty_five_days_are_kept_although_the_clock_jumps() {
    let period = Millis::seconds(3_600);
    let hours = (1..2_000)
        .map(|age| NOW.minus(Millis(age * period.0)))
        .chain([Time(2 * NOW.0)]);
    let batches = hours
        .map(|start| {
            (
                BatchId {
                    period,
                    start,
                    collector: NOW,
                },
                1,
            )
        })
        .collect();
    let expired = Inventory { batches }.expired(period);
    assert_eq!(expired.len(), 2_000 - 1_040);
    assert!(expired.iter().all(|id| NOW.since(id.start).0 > 35 * DAY));
}

proptest! {
    #[test]
    fn steps_cover_the_range_within_their_limit(age in 1..35 * DAY, shift in 0..30u32, limit in 2..1_000u64) {
        let since = NOW.minus(Millis(age));
        let until = since.plus(Millis((age >> shift).max(1)));
        let steps = Steps::new(since, until, limit, NOW).unwrap();
        prop_assert!(steps.count as u64 <= limit && steps.at(0) <= since && until <= steps.at(steps.count));
        prop_assert_eq!(Steps::new(until, since, limit, NOW), None);
    }
}
