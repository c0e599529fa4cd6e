//! The goals for fleet's `target` autoscaling policy, relative to the Kubernetes HPA and the
//! Knative KPA, and whether a simulation reaches them. A minute is "missed" if it violates the
//! latency goal. An autoscaler's set point is the utilisation that it tries to keep.

use std::fmt::Write as _;

use super::ratio;
use crate::campaign::Campaign;
use crate::contender::Contender;
use crate::load;

/// The results of one autoscaler divided by those of another, as geometric means over the traces.
#[derive(Clone, Copy, Debug)]
pub struct Ratio {
    /// The ratio of missed minutes.
    pub missed: f64,
    /// The ratio of instance-hours: the running times of all frontends, summed.
    pub hours: f64,
}

/// The maximum ratios to the HPA's missed minutes and instance-hours.
pub const MAX_MISSED_RATIO: f64 = 0.5;
pub const MAX_HOURS_RATIO: f64 = 1.05;
/// The maximum number of seconds from a step in the load to the first scale-up.
pub const MAX_REACTION_SECONDS: u32 = 3;

/// Returns the traces in which `one` has both more missed minutes and more instance-hours than
/// `other`.
pub fn worse_in_both(campaign: &Campaign, one: Contender, other: Contender) -> Vec<&'static str> {
    let names = load::traces(0).into_iter().map(|trace| trace.name);
    names
        .filter(|name| {
            let (one, other) = (campaign.score(name, one), campaign.score(name, other));
            one.is_worse_in_both_than(&other)
        })
        .collect()
}

/// Returns a list of the goals with their status.
pub(super) fn text(campaign: &Campaign) -> String {
    let mut text = String::from("Goals for `target`, at the common set point:\n\n");
    let target = Contender::TARGET;
    for (name, peer) in [("the HPA", Contender::HPA), ("the KPA", Contender::KPA)] {
        let worse = worse_in_both(campaign, target, peer);
        let verdict = match worse.as_slice() {
            [] => "on no trace: reached".to_owned(),
            traces => format!("on {}: not reached", traces.join(", ")),
        };
        let _ = writeln!(
            text,
            "- worse than {name} in both minutes and hours {verdict};"
        );
    }
    let peer_ratio = ratio(campaign, target, Contender::HPA);
    let reached = |yes: bool| if yes { "reached" } else { "not reached" };
    let _ = writeln!(
        text,
        "- in the geometric mean over the traces {:.2} times the HPA's missed minutes (goal {MAX_MISSED_RATIO:.2}:\n  \
         {}) at {:.2} times its hours (goal {MAX_HOURS_RATIO:.2}: {});",
        peer_ratio.missed,
        reached(peer_ratio.missed <= MAX_MISSED_RATIO),
        peer_ratio.hours,
        reached(peer_ratio.hours <= MAX_HOURS_RATIO),
    );
    let peer_ratio = ratio(campaign, target, Contender::KPA);
    let _ = writeln!(
        text,
        "- {:.2} times the KPA's missed minutes at {:.2} times its hours (no goal);",
        peer_ratio.missed, peer_ratio.hours,
    );
    let reaction = campaign.reaction(target);
    let formatted = reaction.map_or("never".to_owned(), |seconds| format!("{seconds} s"));
    let _ = writeln!(
        text,
        "- from a tenfold step in the load to the first scale-up: at most {formatted} (goal\n  \
         {MAX_REACTION_SECONDS} s: {}); HPA {}, KPA {}.",
        reached(reaction.is_some_and(|seconds| seconds <= MAX_REACTION_SECONDS)),
        seconds(campaign.reaction(Contender::HPA)),
        seconds(campaign.reaction(Contender::KPA)),
    );
    text
}

fn seconds(reaction: Option<u32>) -> String {
    reaction.map_or("never".to_owned(), |seconds| format!("{seconds} s"))
}

/// Returns the geometric mean. It is found by bisection, because logarithms differ between math
/// libraries and the report must be the same on every machine.
pub fn geometric_mean(values: &[f64]) -> f64 {
    if values.is_empty() {
        return 1.0;
    }
    let product: f64 = values.iter().product();
    let power = |base: f64| values.iter().fold(1.0, |power, _| power * base);
    let highest = values.iter().copied().fold(0.0, f64::max);
    let (mut low, mut high) = (0.0, highest);
    for _ in 0..100 {
        let middle = (low + high) / 2.0;
        if power(middle) < product {
            low = middle;
        } else {
            high = middle;
        }
    }
    high
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_geometric_mean_matches_known_values() {
        for (values, expected) in [
            (&[2.0, 8.0][..], 4.0),
            (&[1.0, 1.0, 1.0], 1.0),
            (&[0.5, 0.25, 0.125], 0.25),
            (&[], 1.0),
        ] {
            let actual = geometric_mean(values);
            assert!((actual - expected).abs() < 1e-9, "{actual} {expected}");
        }
    }
}
