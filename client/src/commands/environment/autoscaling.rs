//! `fleet env autoscaling`: shows and changes the autoscaling settings of an environment.

use fleet_proto::v1::environments_client::EnvironmentsClient;
use fleet_proto::v1::set_autoscaling_request::Change;
use fleet_proto::v1::{
    AutoscalingPolicy, AutoscalingRates, AutoscalingTargets, AutoscalingThresholds,
    DescribeAutoscalingRequest, DescribeAutoscalingResponse, SetAutoscalingDesiredRequest,
    SetAutoscalingLimitsRequest, SetAutoscalingRequest,
};
use itertools::Itertools as _;

use super::mutate;
use crate::args::{AutoscalingVerb, Policy, TargetOptions};
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::AutoscalingView;

pub(super) async fn run(session: &mut Session, verb: AutoscalingVerb) -> Result {
    let (environment, change, text) = match verb {
        AutoscalingVerb::Limits {
            environment,
            min,
            max,
        } => return limits(session, environment, min, max).await,
        AutoscalingVerb::Desired { environment, words } => {
            return desired(session, environment, &words).await;
        }
        AutoscalingVerb::Describe {
            environment,
            release,
            service,
        } => return describe(session, environment, release, service).await,
        AutoscalingVerb::Thresholds {
            environment,
            down,
            up,
        } => {
            let change = Change::Thresholds(AutoscalingThresholds {
                down_percent: down,
                up_percent: up,
            });
            let text = format!("thresholds are now {down} % and {up} %");
            (environment, change, text)
        }
        AutoscalingVerb::Rates {
            environment,
            remove,
            add,
        } => {
            let change = Change::Rates(AutoscalingRates {
                remove,
                add_percent: add,
            });
            let text = format!("rates are now -{remove} and +{add} %");
            (environment, change, text)
        }
        AutoscalingVerb::GracePeriod {
            environment,
            seconds,
        } => {
            let text = format!("grace period is now {seconds} s");
            (environment, Change::GraceSeconds(seconds), text)
        }
        AutoscalingVerb::Policy {
            environment,
            policy,
        } => {
            let (policy, word) = match policy {
                Policy::Step => (AutoscalingPolicy::Step, "step"),
                Policy::Target => (AutoscalingPolicy::Target, "target"),
            };
            let text = format!("policy is now {word}");
            (environment, Change::Policy(policy.into()), text)
        }
        AutoscalingVerb::Targets {
            environment,
            targets,
        } => {
            let text = format!("targets are now {}", targets_text(&targets));
            (environment, targets_change(&targets), text)
        }
        AutoscalingVerb::Cooldown {
            environment,
            seconds,
        } => {
            let text = format!("cooldown is now {seconds} s");
            (environment, Change::CooldownSeconds(seconds), text)
        }
    };
    let message = format!("Autoscaling of environment {environment}: {text}");
    let request = SetAutoscalingRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment,
        change: Some(change),
    };
    let method = EnvironmentsClient::set_autoscaling;
    mutate(session, method, request, |_| message).await
}

fn targets_change(targets: &TargetOptions) -> Change {
    Change::Targets(AutoscalingTargets {
        cpu_percent: targets.cpu,
        memory_percent: targets.memory,
        requests_per_second: targets.rps,
        concurrency: targets.concurrency,
    })
}

/// Lists the given targets, as in `cpu 70, rps none`.
fn targets_text(targets: &TargetOptions) -> String {
    let all = [
        ("cpu", targets.cpu),
        ("memory", targets.memory),
        ("rps", targets.rps),
        ("concurrency", targets.concurrency),
    ];
    let describe = |(name, target): (&str, Option<u32>)| match target? {
        0 => Some(format!("{name} none")),
        load => Some(format!("{name} {load}")),
    };
    all.into_iter().filter_map(describe).join(", ")
}

async fn describe(
    session: &mut Session,
    environment: String,
    release: Option<String>,
    service: Option<String>,
) -> Result {
    let request = DescribeAutoscalingRequest {
        app: session.app().await?,
        environment,
        release: release.unwrap_or_default(),
        // Request all services and filter here, because suggesting a name for a typo needs all
        // names.
        service: String::new(),
    };
    let mut response = session
        .read(EnvironmentsClient::describe_autoscaling, request)
        .await?;
    if let Some(service) = service {
        retain_service(&mut response, &service)?;
    }
    let show_charts = session.console.stdout_is_terminal;
    let view = AutoscalingView::from(&response);
    session.console.print(&view, |view| view.text(show_charts))
}

/// Removes all other services from the response. Fails if `service` is not in it.
fn retain_service(response: &mut DescribeAutoscalingResponse, service: &str) -> Result {
    let services = response
        .releases
        .iter()
        .flat_map(|release| &release.services);
    let names = services.map(|service| &service.name);
    if !names.clone().any(|name| name == service) {
        let (environment, app) = (&response.environment, &response.app);
        let message =
            format!("no service {service} is scaled in environment {environment} of {app}");
        return Err(Failure::not_found("UNKNOWN_SERVICE", message).suggest(service, names));
    }
    for release in &mut response.releases {
        release.services.retain(|scaled| scaled.name == service);
    }
    Ok(())
}

async fn limits(session: &mut Session, environment: String, min: u32, max: u32) -> Result {
    let message = format!("Autoscaling limits of environment {environment} are now {min} to {max}");
    let request = SetAutoscalingLimitsRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment,
        min,
        max,
    };
    let method = EnvironmentsClient::set_autoscaling_limits;
    mutate(session, method, request, |_| message).await
}

/// `words` is `[RELEASE] COUNT`.
async fn desired(session: &mut Session, environment: String, words: &[String]) -> Result {
    let (release, count) = match words {
        [count] => (String::new(), count),
        [release, count] => (release.clone(), count),
        _ => return Err(Failure::usage("autoscaling desired ENV [RELEASE] COUNT")),
    };
    let invalid = |_| Failure::usage(format!("\"{count}\" is not a number of frontends"));
    let count: u32 = count.parse().map_err(invalid)?;
    let request = SetAutoscalingDesiredRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment,
        release,
        count,
    };
    let plural = if count == 1 { "" } else { "s" };
    let action = format!("scaled to {count} frontend{plural} in");
    let message = |receipt: &_| super::release::message(receipt, &action);
    let method = EnvironmentsClient::set_autoscaling_desired;
    mutate(session, method, request, message).await
}
