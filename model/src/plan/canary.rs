//! Plans the steps of a canary from the responses that ingresses report.

use super::{Draft, Observations, waits::wait};
use crate::{
    State,
    app::rollout::{Canary, Rollout},
    command::{Advance, CanaryStep},
    ids::RolloutId,
    process::frontend::Frontend,
    rollout::comparison::{Comparison, Sample, Verdict},
    rules::report::Reason,
    time::Millis,
};

/// How long a step waits for enough requests. An app without visitors must still get its release.
const MAX_WAIT: Millis = Millis::seconds(600);
const CHECK_INTERVAL: Millis = Millis::seconds(1);

/// The responses at one share of one rollout. Those at another share are not comparable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CanaryCounts {
    step: (RolloutId, u32),
    comparison: Comparison,
}

impl Observations {
    /// Adds what an ingress has counted for a frontend, if that takes part in a canary.
    pub fn count_for_canary(
        &mut self,
        state: &State,
        frontend: &Frontend,
        sample: impl FnOnce() -> Sample,
    ) {
        let (key, release) = (&frontend.loaded.environment, &frontend.loaded.release);
        let rollout = state.rollouts.get(key);
        let Some((rollout, canary)) = rollout.zip(rollout.and_then(Rollout::running_canary)) else {
            return;
        };
        let mut sides = [rollout.incoming_key(), rollout.outgoing_key()]
            .into_iter()
            .flatten();
        if rollout.is_promoting(release)
            && sides.all(|it| state.group(&it, &frontend.service).is_some())
        {
            let empty = CanaryCounts {
                step: (rollout.id, canary.percent),
                comparison: Comparison::default(),
            };
            let mut counts = self
                .canaries
                .remove(key)
                .filter(|it| it.step == empty.step)
                .unwrap_or(empty);
            counts
                .comparison
                .add(rollout.incoming.as_ref() == Some(release), &sample());
            self.canaries.insert(key.clone(), counts);
        }
    }

    fn comparison(&self, rollout: &Rollout, canary: &Canary) -> Comparison {
        let counts = self
            .canaries
            .get(&rollout.environment)
            .filter(|it| it.step == (rollout.id, canary.percent) && canary.percent > 0);
        counts.map(|it| it.comparison.clone()).unwrap_or_default()
    }
}

pub(super) fn rollback_reason(observations: &Observations, rollout: &Rollout) -> Option<String> {
    let canary = rollout.running_canary()?;
    let comparison = observations.comparison(rollout, canary);
    let problem = match comparison.verdict() {
        Verdict::MoreErrors => "had more errors",
        Verdict::Slower => "was slower",
        Verdict::Passed | Verdict::Undecided => return None,
    };
    Some(format!(
        "the canary {problem} at {} %: {comparison}",
        canary.percent
    ))
}

/// Ends the current step when it has lasted one guard period and the test has passed.
pub(super) fn measure(
    state: &State,
    observations: &Observations,
    rollout: &Rollout,
    canary: &Canary,
    draft: &mut Draft,
) -> Option<Advance> {
    let comparison = observations.comparison(rollout, canary);
    let (numbers, is_proven) = (
        comparison.to_string(),
        comparison.verdict() == Verdict::Passed,
    );
    let earliest = canary.since.plus(state.guard_period(rollout));
    // A new leader counts from zero.
    let end = if is_proven {
        earliest
    } else {
        earliest.max(canary.since.max(observations.since).plus(MAX_WAIT))
    };
    let remaining = end.since(draft.now).rounded();
    let status = match (canary.is_paused, is_proven) {
        (true, _) => "paused".to_owned(),
        _ if end <= draft.now => {
            return Some(Advance::Canary(CanaryStep::Pass { numbers, is_proven }));
        }
        (_, true) => format!("{remaining} more"),
        (_, false) => format!("waiting for more requests, at most {remaining}"),
    };
    draft.wake(draft.now.plus(CHECK_INTERVAL));
    wait(
        rollout,
        Reason::Canary {
            percent: canary.percent,
            status,
            numbers,
        },
        draft,
    );
    None
}
