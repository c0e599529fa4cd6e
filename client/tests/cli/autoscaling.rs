//! Autoscaling settings and the log of autoscaling decisions.

use fleet_client::Exit;
use fleet_proto::v1::set_autoscaling_request::Change;
use fleet_proto::v1::{
    AutoscalingPolicy, AutoscalingRates, AutoscalingTargets, AutoscalingThresholds, Instant,
    LogLine,
};
use tonic::Code;

use crate::fake::{Fake, status};
use crate::run::fleet;

#[tokio::test]
async fn autoscaling_settings_are_sent_and_printed() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let table = [
        (
            "env autoscaling thresholds prod 20 80",
            "thresholds are now 20 % and 80 %",
            Change::Thresholds(AutoscalingThresholds {
                down_percent: 20,
                up_percent: 80,
            }),
        ),
        (
            "env prod autoscaling rates 1 10",
            "rates are now -1 and +10 %",
            Change::Rates(AutoscalingRates {
                remove: 1,
                add_percent: 10,
            }),
        ),
        (
            "env autoscaling grace-period prod 600",
            "grace period is now 600 s",
            Change::GraceSeconds(600),
        ),
        (
            "env prod autoscaling policy target",
            "policy is now target",
            Change::Policy(AutoscalingPolicy::Target.into()),
        ),
        (
            "env autoscaling targets prod --cpu 70 --rps none",
            "targets are now cpu 70, rps none",
            Change::Targets(AutoscalingTargets {
                cpu_percent: Some(70),
                requests_per_second: Some(0),
                ..Default::default()
            }),
        ),
        (
            "env prod autoscaling cooldown 120",
            "cooldown is now 120 s",
            Change::CooldownSeconds(120),
        ),
    ];
    for (words, text, change) in table {
        let outcome = fleet(words, &[&address]).run().await;
        let expected = format!("Autoscaling of environment prod: {text}\n");
        assert_eq!(outcome.output, expected, "{words}: {}", outcome.errors);
        let sent = fake.script.lock().unwrap().autoscaling_changes.pop();
        assert_eq!(sent, Some(change), "{words}");
    }
    fake.fail_next(status(
        Code::InvalidArgument,
        "a grace period of 30 s is shorter than 60 s",
        "INVALID_VALUE",
        "at least 60",
        &[],
    ));
    let refused = fleet("env autoscaling grace-period prod 30", &[&address]);
    let refused = refused.run().await;
    assert_eq!(refused.exit, Exit::Usage);
    assert_eq!(
        refused.errors,
        "error: a grace period of 30 s is shorter than 60 s\nhint: at least 60\n"
    );
}

#[tokio::test]
async fn describe_filters_by_release_and_service() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let outcome = fleet("env prod autoscaling describe active -s web", &[&address])
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
    assert!(
        outcome.output.contains("\nweb of 8ef9d2f"),
        "{}",
        outcome.output
    );
    assert!(!outcome.output.contains("\nadmin "), "{}", outcome.output);
    let calls = fake.calls();
    assert_eq!(
        (
            &*calls[0].method,
            &*calls[0].environment,
            &*calls[0].argument
        ),
        ("DescribeAutoscaling", "prod", "active")
    );
    let unknown = fleet("env autoscaling describe prod -s wep", &[&address]);
    let unknown = unknown.run().await;
    assert_eq!(unknown.exit, Exit::NotFound);
    assert_eq!(
        unknown.errors,
        "error: no service wep is scaled in environment prod of shop\nhint: did you mean: web\n"
    );
    let json = fleet("env autoscaling describe prod -o json", &[&address])
        .run()
        .await;
    let parsed: serde_json::Value = serde_json::from_str(&json.output).unwrap();
    assert_eq!(parsed["environment"], "prod");
}

fn log_line(second: u64, text: &str) -> LogLine {
    LogLine {
        at: Some(Instant {
            unix_ms: 1_433_814_925_000 + second * 1_000,
        }),
        source: "autoscaling/web".to_owned(),
        text: text.to_owned(),
        ..LogLine::default()
    }
}

#[tokio::test]
async fn log_view_reads_all_pages_of_the_last_day() {
    let fake = Fake::default();
    let address = fake.serve().await;
    fake.script.lock().unwrap().view_log_pages = [
        vec![log_line(0, "2 -> 3"), log_line(1, "3 -> 4\x1b[2J")],
        vec![log_line(2, "holds")],
    ]
    .into();
    let outcome = fleet("log view prod active autoscaling-logs", &[&address])
        .run()
        .await;
    assert_eq!(
        outcome.output,
        "2015-06-09T01:55:25Z autoscaling/web 2 -> 3\n\
         2015-06-09T01:55:26Z autoscaling/web 3 -> 4\\x1b[2J\n\
         2015-06-09T01:55:27Z autoscaling/web holds\n",
        "{}",
        outcome.errors
    );
    let views = fake.script.lock().unwrap().view_log_requests.clone();
    let request = &views[0];
    assert_eq!(
        [&request.environment, &request.release, &request.group],
        ["prod", "active", "autoscaling-logs"]
    );
    let day_ago = 1_433_814_925_000 - 86_400_000;
    assert_eq!(request.start.map(|at| at.unix_ms), Some(day_ago));
    let tokens: Vec<&str> = views.iter().map(|view| &*view.page_token).collect();
    assert_eq!(tokens, ["", "1", "2"]);
}

#[tokio::test]
async fn log_view_takes_a_time_range_and_needs_an_environment() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let words = "log view active autoscaling-logs -e prod \
                 --start-time 2015-06-09T01:00:00+0000 --end-time 2015-06-09T02:00:00Z";
    let outcome = fleet(words, &[&address]).run().await;
    assert_eq!((outcome.exit, &*outcome.output), (Exit::Done, ""));
    let request = fake.script.lock().unwrap().view_log_requests[0].clone();
    assert_eq!(request.environment, "prod");
    let bounds = [request.start, request.end].map(|at| at.map(|at| at.unix_ms));
    assert_eq!(bounds, [Some(1_433_811_600_000), Some(1_433_815_200_000)]);

    for (words, error) in [
        ("log view active autoscaling-logs", "which environment?"),
        (
            "log view prod active autoscaling-logs -e qa",
            "two environments: prod and -e qa",
        ),
    ] {
        let outcome = fleet(words, &[&address]).run().await;
        assert_eq!(outcome.exit, Exit::Usage, "{words}");
        assert!(outcome.errors.contains(error), "{}", outcome.errors);
    }
}

#[tokio::test]
async fn log_view_follows_until_the_release_is_unloaded() {
    let fake = Fake::default();
    let address = fake.serve().await;
    fake.script.lock().unwrap().view_log_pages = [
        vec![log_line(0, "2 -> 3")],
        vec![],
        vec![log_line(9, "3 -> 2")],
    ]
    .into();
    fake.fail_next(status(
        Code::NotFound,
        "8ef9d2f is gone",
        "NOT_LOADED",
        "",
        &[],
    ));
    let outcome = fleet("log view prod active autoscaling-logs -f", &[&address])
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::NotFound);
    assert_eq!(
        outcome.output,
        "2015-06-09T01:55:25Z autoscaling/web 2 -> 3\n\
         2015-06-09T01:55:34Z autoscaling/web 3 -> 2\n"
    );
    assert_eq!(outcome.errors, "error: 8ef9d2f is gone\n");
}

#[tokio::test]
async fn log_groups_are_listed() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let outcome = fleet("log list prod active", &[&address]).run().await;
    let last = outcome.output.lines().last().unwrap();
    assert_eq!(last, "prod           8ef9d2f    autoscaling-logs");
    assert_eq!(&*fake.calls()[0].argument, "active");
}
