//! The app `examples/orders` goes through each operation during each condition, in both its forms.
//!
//! [`table`] has the rows, a ledger records every order, and [`checker`] judges the result. The
//! pairs of one test share a cluster. A long test runs one condition, and `FLEET_OPERATIONS`
//! selects some of its operations, as in `deploy,scale`.

#![allow(clippy::print_stderr, reason = "the tests print the table of results")]

mod checker;
mod flaws;
mod losses;
mod migration;
mod pair;
mod problems;
mod procedures;
mod releases;
mod results;
mod short_paths;
mod small_nodes;
mod step;
mod table;
mod world;

use std::time::Instant;

use anyhow::{Context as _, Result};
use fleet_cluster_tests::{images, netns};

use self::pair::Pair;
use self::results::Results;
use self::table::{CONDITIONS, OPERATIONS};
use self::world::{Form, IMAGES, World};

/// The pairs of the default tier.
const SOME_PAIRS: [(Form, &str, &str); 10] = [
    (Form::Compose, "moving_data", "change_variables"),
    (Form::Compose, "asleep", "run_job"),
    (Form::Compose, "snapshot", "restore"),
    (Form::Compose, "rollout", "rollback"),
    (Form::Compose, "snapshot", "convert"),
    (Form::Manifest, "rollout", "scale"),
    (Form::Manifest, "paused_canary", "kill_leader"),
    (Form::Manifest, "drained_node", "switch_over"),
    (Form::Manifest, "protected", "change_variables"),
    (Form::Manifest, "clone", "deploy"),
];

#[test]
fn some_pairs_pass_and_planted_flaws_are_found() -> Result<()> {
    let pairs =
        SOME_PAIRS.map(|(form, condition, operation)| Pair::named(form, condition, operation));
    let pairs = pairs.into_iter().collect::<Result<Vec<_>>>()?;
    isolated(async {
        let mut world = run(&pairs).await?;
        small_nodes::check_ranks(&world, "qa").await?;
        Box::pin(flaws::plant_and_find(&mut world)).await?;
        world.cluster.end()
    })
}

/// Declares a long test for each form and condition.
macro_rules! all_pairs {
    ($($condition:ident),*) => {
        const TESTED_CONDITIONS: &[&str] = &[$(stringify!($condition)),*];
        all_pairs!(manifest, Manifest: $($condition),*);
        all_pairs!(compose, Compose: $($condition),*);
    };
    ($module:ident, $form:ident: $($condition:ident),*) => {
        mod $module {
            $(
                #[test]
                #[ignore = "long"]
                fn $condition() -> anyhow::Result<()> {
                    super::run_condition(super::Form::$form, stringify!($condition))
                }
            )*
        }
    };
}

all_pairs!(
    rollout,
    paused_canary,
    asleep,
    clone,
    moving_data,
    snapshot,
    drained_node,
    dead_node,
    full_nodes,
    protected
);

#[test]
fn each_condition_has_a_long_test() {
    let names = Vec::from_iter(CONDITIONS.iter().map(|it| it.name));
    assert_eq!(names, TESTED_CONDITIONS);
}

fn run_condition(form: Form, condition: &str) -> Result<()> {
    let selected = std::env::var("FLEET_OPERATIONS");
    let operations = match &selected {
        Ok(names) => Vec::from_iter(names.split(',')),
        Err(_) => Vec::from_iter(OPERATIONS.iter().map(|it| it.name)),
    };
    let pairs = operations.iter().map(|it| Pair::named(form, condition, it));
    let mut pairs = pairs.collect::<Result<Vec<_>>>()?;
    pairs.retain(|it| it.operation.form.is_none_or(|only| only == form));
    isolated(async { run(&pairs).await?.cluster.end() })
}

/// Runs the pairs, and returns the cluster if all have passed.
async fn run(pairs: &[Pair]) -> Result<World> {
    let (mut results, mut intact) = (Results::default(), None::<World>);
    for pair in pairs {
        let mut world = match intact.take() {
            Some(world) => Box::pin(world.with_form(pair.form)).await?,
            None => Box::pin(World::start(pair.form)).await?,
        };
        let began = Instant::now();
        let ended = Box::pin(pair.run(&mut world)).await;
        results.add(*pair, &ended, began.elapsed());
        // A pair that has not ended leaves its condition behind, so the next gets a new cluster.
        intact = ended.is_ok().then_some(world);
    }
    results.finish()?;
    intact.context("no pair has run")
}

/// Runs the calling test in its own network and mount namespaces.
fn isolated(scenario: impl Future<Output = Result<()>>) -> Result<()> {
    if let Err(reason) = images::check_machine() {
        fleet_testing::skip(format!("{reason:#}"));
        return Ok(());
    }
    for image in IMAGES {
        images::base_image(image)?;
    }
    let thread = std::thread::current();
    let test = thread.name();
    let test = test.context("the thread is not named after the test")?;
    if netns::run_test_isolated(test)? {
        return Ok(());
    }
    tokio::runtime::Runtime::new()?.block_on(scenario)
}
