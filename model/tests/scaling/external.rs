//! Autoscaling by an external metric.

use fleet_model::{
    manifest::{ExternalMetric, MetricSource, Service, Targets},
    scaling::external_metrics,
    time::Millis,
};

use super::cluster::Cluster;
use crate::common::web;

/// A service whose target is 100 (stored in thousandths). If `is_absolute`, the target applies to
/// the metric itself instead of its share per frontend.
pub fn service(is_absolute: bool) -> Service {
    Service {
        external_metric: Some(ExternalMetric {
            source: MetricSource::Url("/length".into()),
            is_absolute,
        }),
        targets: Targets {
            external: Some(100_000),
            cooldown: Some(Millis::seconds(30)),
            ..Targets::default()
        },
        ..web()
    }
}

/// Runs for `seconds`, in which the metric has this value. `None` makes reading it fail. Returns
/// the highest desired number of frontends.
pub fn report(cluster: &mut Cluster, value: Option<u64>, seconds: u64) -> u32 {
    let mut highest = 0;
    for _ in 0..seconds {
        cluster.tick();
        let state = &cluster.checked.state;
        for (key, _) in external_metrics(state) {
            let reading = value.map(|n| n * 1000).ok_or("it failed".to_owned());
            let signals = &mut cluster.signals;
            signals.record_external(state, &key, cluster.now, reading);
        }
        highest = highest.max(cluster.count());
    }
    highest
}

#[test]
fn the_count_follows_the_metric_and_stays_while_it_is_missing() {
    let mut cluster = Cluster::with_service(service(false));
    let count = report(&mut cluster, Some(650), 60);
    assert!(matches!(count, 6 | 7), "{count}: 6 is within the tolerance");
    report(&mut cluster, None, 600);
    assert_eq!(cluster.count(), count, "{:#?}", cluster.decision_lines());
    let lines = cluster.decision_lines().join("\n");
    assert!(lines.contains("has no recent value"), "{lines}");
    report(&mut cluster, Some(250), 120);
    assert_eq!(cluster.count(), 3, "{:#?}", cluster.decision_lines());
}

#[test]
fn a_promotion_does_not_count_the_metric_twice() {
    let mut cluster = Cluster::with_service(service(false));
    report(&mut cluster, Some(500), 60);
    cluster.build("bbbb222", 2, service(false));
    cluster.promote("bbbb222");
    assert_eq!(report(&mut cluster, Some(500), 120), 5);
    assert_eq!(cluster.count(), 5);
}

#[test]
fn with_an_absolute_target_the_count_rises_only_when_the_metric_exceeds_it() {
    let mut cluster = Cluster::with_service(service(true));
    assert_eq!(report(&mut cluster, Some(100), 60), 2);
    assert!(report(&mut cluster, Some(200), 20) >= 4);
}
