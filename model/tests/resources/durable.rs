//! A seeded simulation of a durable database. It runs the real `plan`, `apply` and `Driver` against
//! a model of PostgreSQL, with crashes, partitions, and lost, late and repeated messages.

mod cases;
mod postgres;
mod world;

use self::world::{Flaw, World};

const TICKS: u32 = 1_500;

/// Returns the world after its faults have ended, or the first violation of safety.
fn run(seed: u64, flaw: Option<Flaw>) -> Result<World, String> {
    let mut world = World::new(3, seed);
    (world.flaw, world.has_faults) = (flaw, true);
    (0..TICKS).try_for_each(|_| world.tick())?;
    world.heal();
    Ok(world)
}

#[test]
fn no_history_loses_a_commit_or_has_two_primaries() {
    let seeds = if std::env::var_os("FLEET_LONG").is_some() {
        3_000
    } else {
        100
    };
    let (mut failovers, mut commits) = (0, 0);
    for seed in 0..seeds {
        let mut world =
            run(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        world.until_protected();
        failovers += world.shop.main().replication.failovers.len() as u64;
        commits += world.promised.len() as u64;
    }
    println!("{seeds} seeds: {failovers} fail-overs, {commits} commits");
    assert!(
        failovers >= seeds && commits >= seeds * 100,
        "{failovers}, {commits}"
    );
}

#[test]
fn a_flaw_in_any_step_is_found() {
    for flaw in Flaw::ALL {
        let found = (0..1_000).find_map(|seed| Some((seed, run(seed, Some(flaw)).err()?)));
        println!("{flaw:?}: {found:?}");
        assert!(found.is_some(), "{flaw:?} goes unnoticed");
    }
}
