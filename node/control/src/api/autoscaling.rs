//! Converts the autoscaling settings of an environment to and from API messages, and describes the
//! autoscaler's decisions.

mod scaled;

use fleet_model::{
    State,
    app::autoscaling::{Autoscaling, Policy, PolicyKind},
    app::environment::Environment,
    command::{AutoscalingChange, TargetsChange},
    ids::LoadedKey,
    plan::Observations,
    rules::reference,
    time::Millis,
};
use fleet_proto::v1::{self, set_autoscaling_request::Change};
use tonic::Status;

use super::{Reply, instant, reply, resolve};
use crate::{
    api::Api,
    errors::{invalid, rejected},
};

pub(super) fn change(request: Option<Change>) -> Result<AutoscalingChange, Status> {
    Ok(match request {
        Some(Change::Thresholds(thresholds)) => AutoscalingChange::Thresholds {
            down_percent: thresholds.down_percent,
            up_percent: thresholds.up_percent,
        },
        Some(Change::Rates(rates)) => AutoscalingChange::Rates {
            remove: rates.remove,
            add_percent: rates.add_percent,
        },
        Some(Change::GraceSeconds(seconds)) => {
            AutoscalingChange::GracePeriod(Millis::seconds(seconds.into()))
        }
        Some(Change::Policy(policy)) => AutoscalingChange::Policy(kind(policy)?),
        Some(Change::Targets(targets)) => AutoscalingChange::Targets(targets_change(&targets)),
        Some(Change::CooldownSeconds(seconds)) => {
            AutoscalingChange::Cooldown(Millis::seconds(seconds.into()))
        }
        None => return Err(invalid("the request changes nothing", "set `change`")),
    })
}

fn kind(policy: i32) -> Result<PolicyKind, Status> {
    match v1::AutoscalingPolicy::try_from(policy) {
        Ok(v1::AutoscalingPolicy::Step) => Ok(PolicyKind::Step),
        Ok(v1::AutoscalingPolicy::Target) => Ok(PolicyKind::Target),
        _ => Err(invalid(
            "the request names no policy",
            "there are two: STEP and TARGET",
        )),
    }
}

/// An absent target stays unchanged, and 0 removes it.
fn targets_change(targets: &v1::AutoscalingTargets) -> TargetsChange {
    let change = |request: Option<u32>| request.map(|target| Some(target).filter(|t| *t > 0));
    TargetsChange {
        cpu_percent: change(targets.cpu_percent),
        memory_percent: change(targets.memory_percent),
        rps: change(targets.requests_per_second),
        concurrency: change(targets.concurrency),
    }
}

/// Returns the measurements and the past and next decisions. Only the leader has them.
pub(super) async fn describe(
    api: &Api,
    request: v1::DescribeAutoscalingRequest,
) -> Reply<v1::DescribeAutoscalingResponse> {
    let state = api.quorum_read().await?;
    let key = resolve::environment(&state, &request.app, &request.environment)?;
    let environment = reference::environment(&state, &key).map_err(rejected)?;
    let release_filter = match request.release.as_str() {
        "" => None,
        release => Some(resolve::loaded(&state, &key, release)?),
    };
    let now = api.now();
    let settings = &environment.settings;
    let view = View {
        state: &state,
        observations: &api.observations().snapshot(),
        environment,
        now,
    };
    reply(v1::DescribeAutoscalingResponse {
        at: Some(instant(now)),
        app: key.app.to_string(),
        environment: key.name.to_string(),
        settings: Some(self::settings(&settings.autoscaling)),
        min: settings.limits.min,
        max: settings.limits.max,
        releases: view.releases(release_filter.as_ref(), &request.service),
    })
}

/// The inputs of one description.
struct View<'a> {
    state: &'a State,
    observations: &'a Observations,
    environment: &'a Environment,
    now: fleet_model::Time,
}

impl View<'_> {
    fn releases(
        &self,
        release_filter: Option<&LoadedKey>,
        service: &str,
    ) -> Vec<v1::ScaledRelease> {
        let loaded = self.state.loaded_in(&self.environment.key);
        let mut selected: Vec<_> = loaded
            .filter(|(key, _)| release_filter.is_none_or(|filter| filter == *key))
            .collect();
        selected.sort_by(|(_, a), (_, b)| (b.loaded, &b.name).cmp(&(a.loaded, &a.name)));
        let active = self.environment.active.as_ref();
        selected
            .into_iter()
            .map(|(key, loaded)| v1::ScaledRelease {
                name: loaded.name.clone(),
                release_id: key.release.to_string(),
                active: active == Some(&key.release),
                services: self.services(key, loaded, service),
            })
            .collect()
    }
}

pub(super) fn settings(autoscaling: &Autoscaling) -> v1::AutoscalingSettings {
    let Autoscaling {
        policy,
        step,
        target,
    } = *autoscaling;
    let policy = match policy {
        PolicyKind::Step => v1::AutoscalingPolicy::Step,
        PolicyKind::Target => v1::AutoscalingPolicy::Target,
    };
    v1::AutoscalingSettings {
        policy: policy.into(),
        thresholds: Some(v1::AutoscalingThresholds {
            down_percent: step.down_percent,
            up_percent: step.up_percent,
        }),
        rates: Some(v1::AutoscalingRates {
            remove: step.remove,
            add_percent: step.add_percent,
        }),
        grace_seconds: seconds(step.grace),
        targets: Some(v1::AutoscalingTargets {
            cpu_percent: target.cpu_percent,
            memory_percent: target.memory_percent,
            requests_per_second: target.rps,
            concurrency: target.concurrency,
        }),
        cooldown_seconds: seconds(target.cooldown),
        // Whether all settings have their default values.
        as_created: *autoscaling == Autoscaling::default(),
    }
}

/// Returns the settings of the environment, overridden by the policy of one service.
fn service_settings(policy: Policy, environment: &Autoscaling) -> v1::AutoscalingSettings {
    let mut merged = *environment;
    merged.policy = policy.kind();
    match policy {
        Policy::Step(step) => merged.step = step,
        Policy::Target(target) => merged.target = target,
    }
    settings(&merged)
}

pub(super) fn seconds(span: Millis) -> u32 {
    u32::try_from(span.0 / 1000).unwrap_or(u32::MAX)
}
