//! Compares fleet's default settings with an HPA that has the right metric for the app.

use std::fmt::Write as _;

use crate::campaign::{self, RunResult};
use crate::contender::Contender;
use crate::load::{self, App, Trace};
use crate::world::{self, MIN, WORKERS};

/// The default target of fleet, in percent of the CPU.
const DEFAULT_PERCENT: u32 = 70;

/// Runs the HPA and then fleet, at the same time.
pub fn compare(trace: &Trace) -> [RunResult; 2] {
    let hpa = match trace.app {
        App::Computes => Contender::Hpa(DEFAULT_PERCENT),
        App::Waits { .. } => Contender::HpaInFlight,
    };
    std::thread::scope(|scope| {
        let first = scope.spawn(|| campaign::run_one(trace, hpa));
        let second = campaign::run_one(trace, Contender::Default);
        [first.join().expect("the run does not panic"), second]
    })
}

/// Returns a table with a row for each trace and its results from [`compare`].
pub fn table(rows: &[(Trace, [RunResult; 2])]) -> String {
    let mut text = "| load | app | missed, HPA | missed, fleet | hours, HPA | hours, fleet |\n\
                    |---|---|---:|---:|---:|---:|\n"
        .to_owned();
    for (trace, results) in rows {
        let [hpa, fleet] = results.each_ref().map(|it| it.run.score());
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {:.1} | {:.1} |",
            trace.name,
            trace.app.name(),
            hpa.violated_minutes,
            fleet.violated_minutes,
            hpa.instance_hours(),
            fleet.instance_hours(),
        );
    }
    text
}

/// Returns the results of the generated loads for an app that waits.
pub fn generated(seed: u64) -> Vec<(Trace, [RunResult; 2])> {
    let traces = load::traces(seed).into_iter().map(Trace::for_waiting_app);
    let compared = traces.map(|trace| {
        let results = compare(&trace);
        (trace, results)
    });
    compared.collect()
}

/// Returns the mean number of frontends of the HPA and of fleet in an hour in which the load needs
/// more than a database allows, and the number that can help.
pub fn saturated_database(seed: u64, connections: u32) -> ([f64; 2], u32) {
    const CALM_MINUTES: usize = 5;
    let mut rate = vec![40.0; CALM_MINUTES * 60];
    rate.extend([1_000.0; 3600]);
    let trace = Trace {
        app: App::Waits {
            connections: Some(connections),
        },
        ..Trace::new("database", seed, rate)
    };
    let means = compare(&trace).map(|result| {
        let minutes = &result.run.minutes[CALM_MINUTES..];
        minutes.iter().map(|it| it.instance_seconds).sum::<u64>() as f64 / 3600.0
    });
    (means, connections.div_ceil(WORKERS).max(MIN))
}

pub fn database_table(seed: u64) -> String {
    let mut text =
        "| connections of the database | frontends that help | mean, HPA | mean, fleet |\n\
                    |---:|---:|---:|---:|\n"
            .to_owned();
    for connections in [6, 16, 40] {
        let ([hpa, fleet], helpful) = saturated_database(seed, connections);
        let _ = writeln!(
            text,
            "| {connections} | {helpful} | {hpa:.1} | {fleet:.1} |"
        );
    }
    text
}

/// Parses lines of `minute,requests` after a header. The rates are scaled so that the busiest minute
/// needs 30 frontends of an app that computes, and are interpolated between the minutes.
pub fn recorded(csv: &str, seed: u64) -> Result<Trace, String> {
    /// 60 days.
    const MAX_MINUTES: usize = 86_400;
    let lines = csv
        .lines()
        .zip(1..)
        .skip(1)
        .filter(|(line, _)| !line.trim().is_empty());
    let parse = |(line, number): (&str, u32)| {
        let count = line
            .split(',')
            .nth(1)
            .and_then(|it| it.trim().parse::<u32>().ok());
        count
            .map(f64::from)
            .ok_or(format!("line {number} is not MINUTE,REQUESTS"))
    };
    let minutes = lines.map(parse).collect::<Result<Vec<_>, _>>()?;
    let peak = minutes.iter().copied().fold(0.0, f64::max);
    if peak == 0.0 || minutes.len() > MAX_MINUTES {
        return Err(format!(
            "a trace needs requests, and at most {MAX_MINUTES} minutes"
        ));
    }
    let scale = 30.0 * world::safe_rate(App::Computes) / peak;
    let rate = (0..minutes.len() * 60).map(|second| {
        let (index, part) = (
            second.saturating_sub(30) / 60,
            second.saturating_sub(30) % 60,
        );
        let (from, to) = (
            minutes[index],
            *minutes.get(index + 1).unwrap_or(&minutes[index]),
        );
        scale * (from + (to - from) * part as f64 / 60.0)
    });
    Ok(Trace::new("recorded", seed, rate.collect()))
}
