//! `scale.targets.external`: autoscaling by a number that a command prints or a URL returns.
//! `averageValue` is a target per frontend; `value` is a target for the number itself
//! (`is_absolute`). Parsed targets are in thousandths.

use fleet_model::manifest::MetricSource;

use super::*;

fn keys(metrics: &str) -> String {
    format!("scale: {{count: 1-5, targets: {{external: [{metrics}]}}}}")
}

#[test]
fn a_metric_has_a_source_and_a_target() {
    let service = www_with(&keys("{command: ./length, averageValue: 2.5}"));
    assert_eq!(service.targets.external, Some(2_500));
    let metric = service.external_metric.unwrap();
    let command = MetricSource::Command(Run::Shell("./length".into()));
    assert_eq!((metric.source, metric.is_absolute), (command, false));

    let service = www_with(&keys("{name: a, url: 'https://a.test/n', value: '3'}"));
    assert_eq!(service.targets.external, Some(3_000));
    assert!(service.external_metric.unwrap().is_absolute);
}

#[test]
fn a_schedule_has_a_time_zone_and_is_checked() {
    let keys = |entry: &str| format!("scale: {{count: 1-5, schedule: [{{{entry}}}]}}");
    let entry = "start: 0 8 * * *, end: 0 9 * * *, min: 4, timezone: Asia/Tokyo";
    let service = www_with(&keys(entry));
    let at = |hour: u64| service.scheduled_minimum(fleet_model::Time(hour * 3_600_000));
    assert_eq!([at(46), at(47), at(48)], [0, 4, 0]);
    for (entry, expected) in [
        ("start: 0 8 * * *, min: 1", "end"),
        ("start: 0 8 * * *, end: 0 8 * * *, min: 1", "are equal"),
        (
            "start: 0 8 * * *, end: 0 25 * * *, min: 1",
            "end has an invalid hour",
        ),
    ] {
        let error = parse_error(&format!("services:\n  www:\n    {}\n", keys(entry)));
        assert!(error.contains(expected), "{entry}: {error}");
    }
}

#[test]
fn an_invalid_metric_is_refused_with_the_reason() {
    for (metrics, expected) in [
        ("{name: views, averageValue: 5}", "needs a command or a url"),
        ("{command: a, url: /b, value: 5}", "both command and url"),
        ("{query: LLEN a, value: 1}", "both resource and query"),
        (
            "{resource: queue, query: LLEN a, value: 1}",
            "not a Redis or SQL resource",
        ),
        (
            r"{resource: queue, query: '\! ls', value: 1}",
            "Redis commands or SQL",
        ),
        ("{command: a}", "either averageValue or value"),
        ("{command: a, value: 0}", "from 0.001 to 1000000000"),
        ("{url: /length, value: 1}", "the service has no port"),
        ("{url: 'file:///a', value: 1}", "must begin with /, http://"),
        (
            "{command: a, value: 1}, {command: b, value: 1}",
            "one external metric",
        ),
    ] {
        let error = parse_error(&format!("services:\n  www:\n    {}\n", keys(metrics)));
        assert!(error.contains(expected), "{metrics}: {error}");
    }
}

#[test]
fn a_metric_with_only_a_name_is_a_warning_in_convox_yml() {
    let text = format!(
        "services:\n  www:\n    {}\n",
        keys("{name: views, averageValue: 5}")
    );
    let report = report("convox.yml", &text);
    assert_eq!((report.errors.len(), report.warnings.len()), (0, 1));
}
