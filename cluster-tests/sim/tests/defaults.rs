//! Checks fleet's default settings with an app that waits.

use fleet_sim::campaign::{self, SEED};
use fleet_sim::contender::Contender;
use fleet_sim::load::Trace;
use fleet_sim::report::defaults;

#[test]
fn a_saturated_database_gets_few_more_frontends_than_help() {
    for connections in [6, 16, 40] {
        let ([_, fleet], helpful) = defaults::saturated_database(SEED, connections);
        let ratio = fleet / f64::from(helpful);
        assert!((0.9..=1.25).contains(&ratio), "{connections}: {fleet}");
    }
}

#[test]
fn the_count_follows_the_load_up_and_down() {
    let rates = [(20.0, 5), (200.0, 10), (20.0, 15)].into_iter();
    let rate = rates.flat_map(|(rate, minutes)| vec![rate; minutes * 60]);
    let trace = Trace::new("step", SEED, rate.collect()).for_waiting_app();
    let run = campaign::run_one(&trace, Contender::Default).run;
    assert!(run.score().violated_minutes <= 2, "{:?}", run.changes);
    assert!(
        (7..=11).contains(&run.minutes[14].ready),
        "{:?}",
        run.changes
    );
    assert_eq!(run.minutes[29].ready, 2, "{:?}", run.changes);
}

#[test]
fn a_recorded_trace_is_scaled_and_bad_lines_are_named() {
    let trace = defaults::recorded("minute,requests\r\n0,10\r\n1,20\r\n\r\n", 1).unwrap();
    assert_eq!((trace.seconds(), trace.peak() / trace.rate[0]), (120, 2.0));
    let error = defaults::recorded("minute,requests\n0,10\n1,many\n", 1).unwrap_err();
    assert!(error.starts_with("line 3 "), "{error}");
}

#[test]
fn a_tenfold_load_with_slow_starts_raises_the_count_without_a_step_back() {
    for seed in SEED..SEED + 10 {
        let rate = [vec![40.0; 180], vec![400.0; 240]].concat();
        let mut trace = Trace::new("spike", seed, rate).for_waiting_app();
        (
            trace.start.min_seconds,
            trace.start.max_seconds,
            trace.start.cold_seconds,
        ) = (25.0, 25.0, 10.0);
        let run = campaign::run_one(&trace, Contender::Default).run;
        assert!(
            run.changes.iter().all(|it| it.to > it.from),
            "{:?}",
            run.changes
        );
        assert!(!run.minutes[6].is_violated(), "{:?}", run.changes);
    }
}
