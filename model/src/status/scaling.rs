//! The problems that autoscaling has found, and the configs that a release cannot start with.

use super::{Problem, ProblemKind};
use crate::{
    State,
    app::autoscaling::{Cause, Hold, ScalingHistory, TrialStage},
    app::environment::Loaded,
    ids::{EnvironmentKey, ServiceName},
    rules::timers::active_release,
};

/// Returns the problems of the active release, according to the last decision for each service.
pub(super) fn problems(state: &State, key: &EnvironmentKey) -> Vec<Problem> {
    let found = active_release(state, key).zip(state.environments.get(key));
    let Some((loaded, environment)) = found else {
        return Vec::new();
    };
    let fallbacks = loaded.fallbacks.iter();
    let set_aside = fallbacks.filter(|(_, it)| it.is_in_use() && !it.configs.is_empty());
    let autoscaled = loaded.scaling.iter().filter(|(name, _)| {
        loaded.can_autoscale(name, &environment.settings) && loaded.desired.get(*name) > Some(&0)
    });
    autoscaled
        .filter_map(|(name, history)| {
            let detail = problem(key, loaded, name, history)?;
            Some(Problem::of(
                key,
                name.as_str(),
                ProblemKind::ScalingLimit,
                detail,
            ))
        })
        .chain(set_aside.map(|(name, it)| {
            Problem::of(key, name.as_str(), ProblemKind::ConfigIgnored, &it.reason)
        }))
        .collect()
}

fn problem(
    key: &EnvironmentKey,
    loaded: &Loaded,
    name: &ServiceName,
    history: &ScalingHistory,
) -> Option<String> {
    let stage = history.queueing.map(|it| it.stage);
    let has_failed = matches!(stage, Some(TrialStage::Failed { .. }));
    Some(match history.last()?.cause {
        Cause::DidNotHelp | Cause::Held(Hold::LimitElsewhere { .. }) if has_failed => format!(
            "requests to {name} are slow, and more frontends did not help; {}",
            loaded.manifest.possible_limits(name)
        ),
        Cause::Held(Hold::QueueAtMaximum) => format!(
            "requests to {name} queue at its maximum count; to raise that: fleet scale {name} --max N {}",
            key.flags()
        ),
        Cause::Held(hold @ Hold::NoRoom { .. }) => format!(
            "{name} cannot grow: {hold}; add a node, or see what is in use: fleet node list"
        ),
        Cause::Held(Hold::MissingExternalMetric) => format!(
            "the external metric of {name} cannot be read, so its count does not fall; \
             see: fleet env autoscaling describe {} -a {}",
            key.name, key.app
        ),
        _ => return None,
    })
}
