//! Runs seeds, and reports a failure with the shortest list of actions that still causes it.

use std::{
    cell::Cell,
    ops::Range,
    panic::{self, AssertUnwindSafe},
    sync::Once,
};

use super::{
    commands,
    flaws::Flaw,
    scramble::Scrambler,
    script::{Setup, Step, Topic},
    world::{Journal, Stats, World},
};

/// Limits the time for shortening a list to that of this many runs.
const MAX_SHRINK_RUNS: usize = 80;
const MAX_SEEDS_PER_FLAW: u64 = 400;

#[derive(Debug)]
pub struct Failure {
    /// The file and line of the check.
    place: String,
    pub message: String,
}

impl Failure {
    /// The same check fails with the same words, apart from ids and numbers.
    fn resembles(&self, other: &Self) -> bool {
        let words = |it: &Self| {
            String::from_iter(it.message.chars().filter(char::is_ascii_lowercase).take(32))
        };
        self.place == other.place && words(self) == words(other)
    }
}

thread_local! {
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    static FAILURE: Cell<Option<Failure>> = const { Cell::new(None) };
}

/// Returns a panic without printing it. Other threads, which run other tests, still print theirs.
fn catch(body: impl FnOnce()) -> Result<(), Failure> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| match IS_CATCHING.get() {
            true => FAILURE.set(Some(Failure {
                place: info.location().map(ToString::to_string).unwrap_or_default(),
                message: info.payload_as_str().unwrap_or_default().to_owned(),
            })),
            false => print(info),
        }));
    });
    IS_CATCHING.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(body));
    IS_CATCHING.set(false);
    result.map_err(|_| FAILURE.take().unwrap())
}

fn run(world: &mut World, steps: &[Step]) -> Result<(), Failure> {
    catch(|| {
        world.set_up();
        world
            .journal
            .iter_mut()
            .filter(|it| !it.is_complete)
            .for_each(|it| it.lines.clear());
        (world.has_users, world.has_faults) = (true, world.setup.has_faults);
        steps.iter().for_each(|step| world.perform(*step));
        world.converge();
    })
}

pub fn run_seed(seed: u64, flaw: Option<Flaw>) -> Result<World, Failure> {
    let mut world = World::new(Setup::new(seed), flaw);
    let steps = world.setup.steps();
    run(&mut world, &steps).map(|()| world)
}

pub fn run_scrambled(seed: u64, scrambler: Scrambler) -> Result<World, Failure> {
    let mut world = World::new(Setup::new(seed), None);
    world.scrambler = Some(scrambler);
    let steps = world.setup.steps();
    run(&mut world, &steps).map(|()| world)
}

/// Returns the first seed of a topic, from its `first`, at which a check with `words` finds a flaw.
pub fn find(flaw: Flaw, topic: Topic, first: u64, words: &str) -> (u64, Failure) {
    for n in first..first + MAX_SEEDS_PER_FLAW {
        if let Err(failure) = run_seed(topic.seed(n), Some(flaw)) {
            eprintln!("{flaw:?}, seed {n} of {topic:?}: {:.200}", failure.message);
            if failure.message.contains(words) {
                // Otherwise a fault of the product would pass for the flaw.
                assert!(
                    run_seed(topic.seed(n), None).is_ok(),
                    "seed {} also fails without the flaw",
                    topic.seed(n)
                );
                return (topic.seed(n), failure);
            }
        }
    }
    panic!("{flaw:?} goes unnoticed")
}

/// Returns what has happened in all seeds together.
///
/// # Panics
/// With a report, if a seed fails.
pub fn run_seeds(seeds: impl IntoIterator<Item = u64>) -> Stats {
    let mut total = Stats::default();
    for seed in seeds {
        total += match run_seed(seed, None) {
            Ok(world) => world.stats,
            Err(failure) => panic!("{}", report(seed, None, failure)),
        };
    }
    total
}

/// # Panics
/// If the runs have left out a command, or had no traffic.
pub fn check_coverage(stats: &Stats) {
    let Stats {
        commands,
        requests,
        writes,
        failovers,
        moves,
        ..
    } = stats;
    eprintln!(
        "{commands} commands, {requests} requests, {writes} writes, {failovers} fail-overs, {moves} moves"
    );
    let missing = commands::never_accepted(&stats.accepted);
    assert!(
        missing.is_empty(),
        "these commands were never accepted: {missing:?}"
    );
    assert!(
        [requests, writes, failovers, moves]
            .iter()
            .all(|count| **count > 0)
    );
}

/// Returns the seeds from the environment: `WORLD_SEEDS=1000..2000`, or `WORLD_SEEDS=1234`.
pub fn requested_seeds() -> Option<Range<u64>> {
    let text = std::env::var("WORLD_SEEDS").ok()?;
    let number = |text: &str| text.parse::<u64>().expect("WORLD_SEEDS is N or FIRST..END");
    Some(match text.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&text)..number(&text) + 1,
    })
}

/// Removes ever smaller chunks of steps, as long as the same check fails.
fn shrink(setup: &Setup, flaw: Option<Flaw>, failure: &Failure) -> Vec<Step> {
    let (mut steps, mut runs) = (setup.steps(), 0);
    let mut chunk = steps.len();
    while chunk > 0 {
        let mut end = steps.len();
        while end > 0 && runs < MAX_SHRINK_RUNS {
            let start = end.saturating_sub(chunk);
            let shorter = [&steps[..start], &steps[end..]].concat();
            if run(&mut World::new(setup.clone(), flaw), &shorter)
                .is_err_and(|it| it.resembles(failure))
            {
                steps = shorter;
            }
            (end, runs) = (start, runs + 1);
        }
        chunk /= 2;
    }
    steps
}

pub fn report(seed: u64, flaw: Option<Flaw>, failure: Failure) -> String {
    // Shortening takes many runs, and a time-out must not hide the seed.
    eprintln!(
        "seed {seed} fails at {}: {:.300}",
        failure.place, failure.message
    );
    let setup = Setup::new(seed);
    let steps = match std::env::var_os("WORLD_UNSHORTENED") {
        Some(_) => setup.steps(),
        None => shrink(&setup, flaw, &failure),
    };
    let mut world = World::new(setup.clone(), flaw);
    world.journal = Some(Journal {
        lines: Vec::new(),
        is_complete: std::env::var_os("WORLD_TRACE").is_some(),
    });
    let Failure { place, message } = run(&mut world, &steps).err().unwrap_or(failure);
    format!(
        "seed {seed} fails at {place}\n{message:.3000}\n\n{setup:?}\n\
         {} of its {} actions cause that, at these seconds:\n{}\n\n\
         To run it again, with WORLD_TRACE=1 for every command, and WORLD_UNSHORTENED=1 for every action:\n    \
         WORLD_SEEDS={seed} ./dev check simulation::fixed_seeds",
        steps.len(),
        setup.steps().len(),
        world.journal.unwrap().lines.join("\n"),
    )
}
