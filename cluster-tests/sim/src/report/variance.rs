//! Shows how much the results depend on the seeds, by evaluating many seeds in groups of three.

use std::fmt::Write as _;

use super::ratio;
use crate::campaign::Campaign;
use crate::contender::Contender;
use crate::load;

/// The number of seeds on which a normal report is based.
const GROUP_SIZE: usize = 3;

/// Fleet's `target` policy, the Kubernetes HPA and the Knative KPA, all aiming at the same CPU
/// utilisation.
pub const ALL: [Contender; 3] = [Contender::TARGET, Contender::HPA, Contender::KPA];

/// Returns a Markdown table with a row per load pattern: the missed minutes (with slow or refused
/// requests) and instance-hours of all seeds, and the number of groups in which `target` is worse
/// in both than the HPA, and than the KPA. Its ratios to the HPA follow the table.
pub fn variance(campaign: &Campaign) -> String {
    let groups: Vec<Campaign> = campaign
        .seeds
        .chunks(GROUP_SIZE)
        .map(|s| campaign.subset(s))
        .collect();
    let mut text = String::from(
        "| load | target | HPA | KPA | worse than the HPA | worse than the KPA |\n\
         |---|---:|---:|---:|---:|---:|\n",
    );
    for trace in load::traces(0) {
        let _ = write!(text, "| {} |", trace.name);
        for contender in ALL {
            let score = campaign.score(trace.name, contender);
            let (missed, hours) = (score.violated_minutes, score.instance_hours());
            let _ = write!(text, " {missed} / {hours:.0} |");
        }
        for peer in [Contender::HPA, Contender::KPA] {
            let worse = |c: &Campaign| {
                let target = c.score(trace.name, Contender::TARGET);
                target.is_worse_in_both_than(&c.score(trace.name, peer))
            };
            let worse_groups = groups.iter().filter(|group| worse(group)).count();
            let all = if worse(campaign) {
                ", and in total"
            } else {
                ""
            };
            let _ = write!(text, " {worse_groups} of {}{all} |", groups.len());
        }
        text.push('\n');
    }
    let to_hpa = |c: &Campaign| ratio(c, Contender::TARGET, Contender::HPA);
    let all = to_hpa(campaign);
    let (mut missed, mut hours) = (Range::default(), Range::default());
    for group in &groups {
        let ratio = to_hpa(group);
        missed.add(ratio.missed);
        hours.add(ratio.hours);
    }
    let _ = writeln!(
        text,
        "\nIn total {:.2} times the HPA's missed minutes at {:.2} times its hours, in groups of three seeds {missed} \
         times at\n{hours} times.",
        all.missed, all.hours
    );
    text
}

/// The minimum and the maximum.
#[derive(Default)]
struct Range(Option<(f64, f64)>);

impl Range {
    fn add(&mut self, value: f64) {
        let (low, high) = self.0.unwrap_or((value, value));
        self.0 = Some((low.min(value), high.max(value)));
    }
}

impl std::fmt::Display for Range {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some((low, high)) => write!(f, "{low:.2} to {high:.2}"),
            None => f.write_str("no"),
        }
    }
}
