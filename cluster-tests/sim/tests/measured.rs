//! Checks the results in docs/autoscaling.md and the goals for the `target` policy.
//!
//! The parameters of `target` were tuned on the seeds 1, 2 and 3; these tests use other seeds.
//! `UPDATE_DOCS=1` rewrites the table in the document.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use fleet_sim::campaign::{self, Campaign};
use fleet_sim::contender::Contender;
use fleet_sim::report::goals::{HOURS, MISSED, REACTION, worse_in_both};
use fleet_sim::report::{self, plot};
use fleet_sim::{load, world};

static CAMPAIGN: LazyLock<Campaign> =
    LazyLock::new(|| Campaign::run(&campaign::seeds(campaign::SEED), &Contender::FIELD));

fn docs() -> PathBuf {
    Path::new("../../docs").to_path_buf()
}

/// The text between a pair of marks equals what was made, or becomes it.
fn expect_section(mark: &str, made: &str) {
    let path = docs().join("autoscaling.md");
    let text = std::fs::read_to_string(&path).expect("docs/autoscaling.md");
    let (begin, end) = (
        format!("<!-- {mark} -->\n"),
        format!("<!-- end of {mark} -->"),
    );
    let from = text.find(&begin).expect("the mark of the section") + begin.len();
    let to = text.find(&end).expect("the mark of the section's end");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        let text = format!("{}\n{made}\n{}", &text[..from], &text[to..]);
        std::fs::write(&path, text).expect("docs/autoscaling.md");
        return;
    }
    assert!(
        text[from..to].trim() == made.trim(),
        "docs/autoscaling.md, {mark}: not what is measured; UPDATE_DOCS=1 rewrites it. Measured:\n{made}"
    );
}

#[test]
fn the_document_says_what_is_measured() {
    expect_section("measured", &report::measured(&CAMPAIGN));
}

#[test]
fn the_document_says_what_other_set_points_give() {
    if std::env::var_os("FLEET_LONG").is_none() {
        return;
    }
    let seeds = campaign::seeds(campaign::SEED);
    let campaign = Campaign::run(&seeds, &Contender::ladder());
    expect_section("set points", &report::ladder(&campaign));
}

#[test]
fn the_document_says_how_much_of_it_is_luck() {
    if std::env::var_os("FLEET_LONG").is_none() {
        return;
    }
    let seeds: Vec<u64> = campaign::MANY.collect();
    let campaign = Campaign::run(&seeds, &report::luck::FIELD);
    expect_section("luck", &report::luck::luck(&campaign));
}

#[test]
fn the_pictures_are_those_of_the_campaign() {
    for (name, picture) in plot::plots(&CAMPAIGN) {
        let path = docs().join("autoscaling").join(&name);
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::create_dir_all(docs().join("autoscaling")).expect("docs/autoscaling");
            std::fs::write(&path, &picture).expect("a picture");
        }
        let drawn = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            drawn == picture,
            "docs/autoscaling/{name}: UPDATE_DOCS=1 draws it anew"
        );
    }
}

#[test]
fn target_is_not_worse_than_the_hpa_in_both_on_any_trace() {
    let worse = worse_in_both(&CAMPAIGN, Contender::TARGET, Contender::HPA);
    assert!(worse.is_empty(), "{worse:?}");
}

#[test]
fn target_is_not_worse_than_the_kpa_in_both_on_any_trace() {
    let worse = worse_in_both(&CAMPAIGN, Contender::TARGET, Contender::KPA);
    assert!(worse.is_empty(), "{worse:?}");
}

#[test]
fn target_misses_far_less_than_the_hpa_for_about_as_much() {
    let ratio = report::ratio(&CAMPAIGN, Contender::TARGET, Contender::HPA);
    assert!(ratio.missed <= MISSED, "{ratio:?}");
    assert!(ratio.hours <= HOURS, "{ratio:?}");
}

#[test]
fn target_reacts_to_a_leap_within_three_seconds() {
    let reaction = CAMPAIGN.reaction(Contender::TARGET);
    assert!(
        reaction.is_some_and(|seconds| seconds <= REACTION),
        "{reaction:?}"
    );
}

/// The load oscillates at the control periods. Twenty changes per hour do not count as flapping.
/// The KPA shows that this trace can cause flapping.
#[test]
fn target_does_not_flap() {
    let seeds = CAMPAIGN.seeds.len() as u64;
    let target = CAMPAIGN.score("on-off", Contender::TARGET).changes;
    let kpa = CAMPAIGN.score("on-off", Contender::KPA).changes;
    assert!(target <= 20 * seeds, "{target}");
    assert!(kpa > 100 * seeds, "{kpa}");
}

/// If the oracle missed many minutes, the simulation itself would be at fault.
#[test]
fn the_oracle_hardly_misses_and_the_peak_never_does() {
    let minutes: u64 = load::traces(0)
        .iter()
        .map(|t| t.rate.len() as u64 / 60)
        .sum();
    let all = minutes * CAMPAIGN.seeds.len() as u64;
    let missed = |contender| CAMPAIGN.total(contender).violated_minutes;
    assert!(
        missed(Contender::Oracle) * 200 <= all,
        "{}",
        missed(Contender::Oracle)
    );
    assert_eq!(missed(Contender::Peak), 0);
}

#[test]
fn a_run_is_the_same_again() {
    let trace = &load::traces(7)[2];
    let run = || world::run(trace, &mut *Contender::TARGET.scaler(trace));
    assert_eq!(run(), run());
}
