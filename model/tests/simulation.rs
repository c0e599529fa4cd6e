//! A deterministic simulation of workers, ingresses, leader changes and users, with seeded faults.
//! Each run prints its seed, so that a failure can be reproduced.
//!
//! In the first phase, random commands and faults occur, and the invariants are checked after every
//! command. Then both stop and the cluster must converge: the observed state matches the desired
//! state, nothing waits, and nothing changes.

mod clocks;
mod faults;
mod ingress;
mod leader;
mod network;
mod run;
mod timers;
mod users;
mod worker;

use std::ops::Range;

use fleet_model::{cluster::format::FormatLevel, plan::clock::TOLERANCE};

use self::run::{Faults, World};

/// Runs the simulation for each seed, and checks that each kind of event in `counts` occurred.
fn simulate(seeds: impl Iterator<Item = u64>, faults: Faults) {
    let mut total = run::Stats::default();
    let seeds: Vec<u64> = requested_seeds().map_or_else(|| seeds.collect(), Range::collect);
    for seed in seeds {
        // Print the seed first, so that it precedes a panic.
        eprintln!("seed {seed} of {faults:?}");
        let mut world = World::new(seed, faults);
        // A quarter of the runs keep format level 1.
        if !seed.is_multiple_of(4) {
            world.checked.raise_format_level(world.clocks.cluster);
        }
        world.run_with_users(run::ACTIVE_PHASE);
        world.converge();
        total += world.stats;
    }
    eprintln!("{faults:?}: {total:?}");
    let counts = [
        // Most activations are warm: they switch traffic immediately, because all frontends of the
        // release are already healthy. Either kind is enough.
        total.switches + total.warm_switches,
        total.stops,
        total.requests,
        total.promotions,
        total.rollbacks,
    ];
    assert!(counts.iter().all(|count| *count > 0), "{total:?}");
}

/// Returns the seeds from the environment, such as `WORLD_SEEDS=1000..2000`.
fn requested_seeds() -> Option<Range<u64>> {
    let requested = std::env::var("WORLD_SEEDS").ok()?;
    let (first, end) = requested.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}

#[test]
fn without_faults_no_request_is_lost() {
    // Seed 68 cancels the promotion of a release that was loaded with more frontends than the
    // maximum allows.
    simulate((0..12).chain([68]), Faults::Off);
}

#[test]
fn with_faults_the_invariants_hold_and_the_cluster_converges() {
    simulate(100..124, Faults::On);
}

#[test]
fn the_invariants_hold_with_clocks_that_are_ahead_behind_stepped_and_suspended() {
    let mut total = run::Stats::default();
    for seed in requested_seeds().unwrap_or(200..209) {
        let faults = [Faults::Off, Faults::On][usize::from(seed % 2 == 1)];
        let level = [FormatLevel::V1, FormatLevel::V2][usize::from(seed % 3 > 0)];
        eprintln!("seed {seed} of {faults:?} at format level {level}");
        let mut world = World::new(seed, faults);
        if level > FormatLevel::V1 {
            world.checked.raise_format_level(world.clocks.cluster);
        }
        world.break_clocks();
        world.run_with_users(run::ACTIVE_PHASE);
        world.converge();
        let (cluster, wall) = (world.clocks.cluster, world.clocks.wall);
        assert!(wall.since(cluster) <= TOLERANCE);
        // At format level 1, cluster time cannot be set back.
        assert!(cluster.since(wall) <= TOLERANCE || level == FormatLevel::V1);
        total += world.stats;
    }
    assert!(total.clock_steps > 0 && total.stops > 0, "{total:?}");
}
