//! A deterministic simulation of workers, ingresses, leader changes and users, with seeded faults.
//! Each run prints its seed, so that a failure can be reproduced.
//!
//! In the first phase, random commands and faults occur, and the invariants are checked after every
//! command. Then both stop and the cluster must converge: the observed state matches the desired
//! state, nothing waits, and nothing changes.

mod clocks;
mod ingress;
mod leader;
mod life;
mod mail;
mod timers;
mod users;
mod weather;
mod worker;

use std::ops::Range;

use fleet_model::{format::FormatLevel, plan::clock::TOLERANCE};

use self::life::{Climate, World};

/// Runs the simulation for each seed, and checks that the runs together exercised every feature.
fn live(seeds: impl Iterator<Item = u64>, climate: Climate) {
    let mut total = life::Tally::default();
    let seeds: Vec<u64> = asked_for().map_or_else(|| seeds.collect(), Range::collect);
    for seed in seeds {
        // Print the seed first, so that it precedes a panic.
        eprintln!("seed {seed} of {climate:?}");
        let mut world = World::new(seed, climate);
        if !seed.is_multiple_of(4) {
            world.checked.raise(world.clocks.cluster);
        }
        world.restless(life::RESTLESS);
        world.come_to_rest();
        total += world.tally;
    }
    eprintln!("{climate:?}: {total:?}");
    let lived = [
        // Most activations switch immediately, because the release is already warm.
        total.switches + total.warm_switches,
        total.stops,
        total.requests,
        total.promotions,
        total.reversals,
    ];
    assert!(lived.iter().all(|count| *count > 0), "{total:?}");
}

/// Returns the seeds from the environment, such as `WORLD_SEEDS=1000..2000`.
fn asked_for() -> Option<Range<u64>> {
    let asked = std::env::var("WORLD_SEEDS").ok()?;
    let (first, end) = asked.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}

#[test]
fn without_faults_no_request_is_lost() {
    // Seed 68 cancels the promotion of a release that was loaded with more frontends than the
    // maximum allows.
    live((0..12).chain([68]), Climate::Mild);
}

#[test]
fn with_faults_the_promises_hold_and_the_cluster_comes_to_rest() {
    live(100..124, Climate::Rough);
}

#[test]
fn the_promises_hold_with_clocks_that_are_ahead_behind_stepped_and_suspended() {
    let mut total = life::Tally::default();
    for seed in asked_for().unwrap_or(200..209) {
        let climate = [Climate::Mild, Climate::Rough][usize::from(seed % 2 == 1)];
        let level = [FormatLevel::V1, FormatLevel::V2][usize::from(seed % 3 > 0)];
        eprintln!("seed {seed} of {climate:?} at format level {level}");
        let mut world = World::new(seed, climate);
        if level > FormatLevel::V1 {
            world.checked.raise(world.clocks.cluster);
        }
        world.break_clocks();
        world.restless(life::RESTLESS);
        world.come_to_rest();
        let (cluster, wall) = (world.clocks.cluster, world.clocks.wall);
        assert!(wall.since(cluster) <= TOLERANCE);
        assert!(cluster.since(wall) <= TOLERANCE || level == FormatLevel::V1);
        total += world.tally;
    }
    assert!(total.clock_steps > 0 && total.stops > 0, "{total:?}");
}
