//! One seeded, deterministic simulation of a whole cluster over the real `apply`, `plan` and
//! `Driver`. Workers, disks, ingresses, PostgreSQL, the network and users are simulated.
//!
//! A seed chooses an app, and a list of commands and faults ([`script`]). After those, the faults
//! end and the cluster must converge ([`convergence`]). Besides the invariants of the state, which
//! `CheckedState` checks after every command, the simulated machines must show that:
//!
//! 1. An acknowledged write stays readable or kept, unless a user accepts its loss ([`ledger`]).
//!    A mirror takes over with all but the last writes, and only when its sources have no writer.
//!    A shutdown loses no write, and a promised survival happens ([`shutdowns`], [`convergence`]).
//! 2. No two primaries or singletons run, and a timer fires at most once per time ([`checks`]).
//! 3. Without faults, no request fails outside a documented pause ([`ingress`]).
//! 4. A command changes no environment that it does not name.
//! 5. Every operation ends, or says why it waits.
//! 6. A dry run predicts the result. Replay, and encoding and decoding, give the same state.
//! 7. On small nodes, production comes first, and frontends do not displace each other in a loop
//!    ([`memory`]).

mod app;

mod campaign;
mod checks;
mod clocks;
mod commands;
mod convergence;
mod dice;
mod durable;
mod faults;
mod flaws;
mod ingress;
mod leader;
mod ledger;
mod memory;
mod network;
mod nodes;
mod postgres;
mod regressions;
mod scramble;
mod script;
mod shutdowns;
mod timers;
mod users;
mod worker;
mod world;

use std::time::SystemTime;

use fleet_model::{Command, State};

use self::{
    flaws::Flaw,
    scramble::Scrambler,
    script::{Setup, Topic},
    world::World,
};

const FIXED_SEEDS: u64 = 64;
const FIXED_PROTECTION_SEEDS: u64 = 16;
const FIXED_MEMORY_SEEDS: u64 = 16;
const NEW_SEEDS: u64 = 2_000;

#[test]
fn fixed_seeds_keep_the_invariants_and_accept_every_command() {
    match campaign::requested_seeds() {
        // A few seeds do not reach every command.
        Some(seeds) => drop(campaign::run_seeds(seeds)),
        None => {
            let mut stats = campaign::run_seeds(0..FIXED_SEEDS);
            stats +=
                campaign::run_seeds((0..FIXED_PROTECTION_SEEDS).map(|n| Topic::Protection.seed(n)));
            assert!(stats.mirror_failovers > 0);
            assert!(stats.handovers > 0 && stats.survivals > 0);
            stats += campaign::run_seeds((0..FIXED_MEMORY_SEEDS).map(|n| Topic::Memory.seed(n)));
            assert!(stats.displacements > 0 && stats.oom_kills > 0);
            stats += durable::run_rare_commands();
            // Any change of the planner changes the histories, and so which seed has a rare command.
            for seed in FIXED_SEEDS..5 * FIXED_SEEDS {
                let missing = commands::never_accepted(&stats.accepted);
                if !missing.is_empty() {
                    eprintln!("seed {seed} runs for {missing:?}");
                    let is_of_mirrors = missing.iter().any(|it| it.1.starts_with("MirrorStep"));
                    stats += campaign::run_seeds([if is_of_mirrors {
                        Topic::Protection.seed(seed)
                    } else {
                        seed
                    }]);
                }
            }
            campaign::check_coverage(&stats);
        }
    }
}

#[test]
#[ignore = "long"]
fn new_seeds_keep_the_invariants_and_accept_every_command() {
    let first = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() * NEW_SEEDS;
    let seeds = campaign::requested_seeds().unwrap_or(first..first + NEW_SEEDS);
    eprintln!("seeds {seeds:?}");
    let mut stats = campaign::run_seeds(seeds);
    for topic in [Topic::Protection, Topic::Memory] {
        stats += campaign::run_seeds((first..first + NEW_SEEDS / 8).map(|n| topic.seed(n)));
    }
    campaign::check_coverage(&stats);
}

#[test]
#[should_panic(expected = r#"never accepted: [(User, "Command::RenameApp")]"#)]
fn a_command_that_is_only_rejected_fails_the_campaign() {
    let mut world = World::new(Setup::new(Topic::Administration.seed(0)), None);
    world.set_up();
    let missing = commands::never_accepted(&world.stats.accepted).into_iter();
    let others = missing.filter(|it| it.1 != "Command::RenameApp");
    world.stats.accepted.extend(others);
    let unknown = crate::common::app("unknown");
    world.submit(Command::RenameApp(unknown, "store".to_owned()));
    campaign::check_coverage(&world.stats);
}

#[test]
fn a_seed_always_gives_the_same_history() {
    let [first, second] =
        [(); 2].map(|()| campaign::run_seed(Topic::Database.seed(0), None).unwrap());
    assert_eq!(
        (first.state(), &first.stats),
        (second.state(), &second.stats)
    );
}

#[test]
fn scrambled_text_changes_no_decision() {
    let some = (0..16).chain([Topic::Protection.seed(0)]);
    for seed in campaign::requested_seeds().map_or(Vec::from_iter(some), Vec::from_iter) {
        let plain = campaign::run_seed(seed, None).unwrap();
        let scrambled = campaign::run_scrambled(seed, Scrambler::Text).unwrap();
        assert_eq!(plain.stats, scrambled.stats, "seed {seed}");
        assert!(plain.state() != scrambled.state(), "nothing was scrambled");
        let [plain, scrambled] = [plain, scrambled].map(|it| hashed_part(it.state()));
        assert!(plain == scrambled, "seed {seed} reaches another state");
    }
}

/// The text of events quotes other text, so it does not become equal by scrambling.
fn hashed_part(state: &State) -> (State, Vec<Vec<u8>>) {
    use fleet_wire::Wire as _;
    let mut state = state.clone();
    Scrambler::TextAndKinds.state(&State::genesis(), &mut state);
    let events = std::mem::take(&mut state.events);
    (
        state,
        events.values().map(|it| it.encode_for_hash()).collect(),
    )
}

#[test]
fn a_scrambled_kind_of_cause_changes_a_decision() {
    assert!((0..40).map(|n| Topic::Processes.seed(n)).any(|seed| {
        let plain = campaign::run_scrambled(seed, Scrambler::Text).unwrap();
        let scrambled = campaign::run_scrambled(seed, Scrambler::TextAndKinds);
        !scrambled.is_ok_and(|it| it.stats == plain.stats)
    }));
}

#[test]
fn a_failure_is_reported_with_its_seed_and_few_actions() {
    let flaw = Flaw::VariablesReachAllEnvironments;
    let (seed, failure) = campaign::find(flaw, Topic::Releases, 1, "does not name");
    let report = campaign::report(seed, Some(flaw), failure);
    for expected in [
        &format!("WORLD_SEEDS={seed} "),
        "\n1 of its 40 actions",
        "SetVariables",
    ] {
        assert!(report.contains(expected), "{report}");
    }
}

/// Makes a test of each row: the flaw, the topic, the seed of that at which the search begins, and
/// words of the check that must fail. Each test prints its seed, which only saves time.
macro_rules! flaws_are_found {
    ($($name:ident: $flaw:ident, $topic:ident, $first:literal, $words:literal;)*) => {
        mod finds {
            use super::*;
            $(
                #[test]
                fn $name() {
                    campaign::find(Flaw::$flaw, Topic::$topic, $first, $words);
                }
            )*
        }
    };
}

flaws_are_found! {
    reports_without_an_epoch: ReportsLackEpoch, Database, 10, "acknowledge";
    commands_without_a_revision: CommandsLackRevision, Database, 13, "acknowledge";
    a_missing_marker: NoMarker, Database, 0, "acknowledge";
    a_missing_checkpoint: NoCheckpoint, Database, 0, "acknowledge";
    a_worker_that_releases_its_primary: WorkerReleasesPrimary, Database, 0, "acknowledge";
    a_fail_over_in_any_mode: FailsOverInAnyMode, Database, 0, "acknowledge";
    a_primary_that_admits_clients_at_its_start: AdmitsAtStart, Database, 2, "acknowledge";
    a_primary_that_awaits_any_standby: AwaitsAnyStandby, Database, 2, "acknowledge";
    a_move_without_a_final_pass: MoveLacksFinalPass, Volumes, 2, "lacks an acknowledged write";
    a_restore_that_loads_nothing: RestoreLoadsNothing, Backups, 0, "lacks an acknowledged write";
    a_kept_volume_that_is_deleted: KeptVolumeIsDeleted, Backups, 3, "lacks an acknowledged write";
    a_growth_that_never_ends: OfflineGrowthNeverEnds, Volumes, 8, "does not converge";
    a_rename_that_leaves_the_data: RenameLeavesData, Volumes, 6, "is deleted by Rename";
    a_mirror_without_a_fence: MirrorLacksFence, Protection, 6, "second writer";
    a_mirror_that_claims_newer_data: MirrorClaimsNewerData, Protection, 1, "lacks an acknowledged write";
    a_handover_without_a_last_round: HandoverLacksLastRound, Protection, 11, "lacks an acknowledged write";
    a_singleton_that_outlives_its_lease: LeaseNeverEnds, Processes, 17, "singleton";
    a_stateful_service_that_runs_twice: StoppingCountsAsStopped, Processes, 1, "stateful";
    a_timer_that_fires_twice: TimerForgetsItsRun, Processes, 0, "runs twice";
    a_stop_before_the_ingresses_know: RoutesCountAsConfirmed, Releases, 2, "routes to it";
    a_request_that_wakes_nothing: RequestsWakeNothing, Sleep, 16, "found no frontend";
    a_placement_without_measurements: MemoryIsNotMeasured, Memory, 1, "has no memory for";
    a_kernel_that_kills_the_largest: KernelKnowsNoRank, Memory, 3, "kills production";
    a_change_of_another_environment: VariablesReachAllEnvironments, Releases, 1, "does not name";
}
