//! Steps of cluster time: which deadlines keep their remaining time, what expires, and what keeps
//! its order.

use fleet_model::{
    Command, Time,
    cluster::backup::Schedule,
    cluster::node::{Lease, Role},
    command::{BackupResult, NewToken, TrustChange},
    plan::clock::{Adjustment, TOLERANCE, adjustment, follower_time},
    process::frontend::Phase,
    time::Millis,
};

use crate::common::{Fleet, count, digest, prod, report};

const DAY: i64 = 86_400;
const HOUR: Millis = Millis::seconds(3_600);
const STEP_SECONDS: [i64; 6] = [10, -10, 3_000, -3_000, 3_650 * DAY, -3_650 * DAY];

fn cluster() -> Fleet {
    let mut fleet = Fleet::new(3, &[("web", count(3, |_| {}))]);

    step_clock(&mut fleet, 20_000 * DAY);
    fleet
}

fn step_clock(fleet: &mut Fleet, seconds: i64) {
    let to = Time(fleet.now.0.saturating_add_signed(seconds * 1_000));
    fleet.commit(Command::SetClock { to });
    fleet.now = to;
    fleet.observations.restart(to);
}

fn promote(fleet: &mut Fleet, name: &str) {
    fleet.promote(name, &[("web", count(3, |_| {}))]);
}

fn seconds_until(fleet: &mut Fleet, done: impl Fn(&Fleet) -> bool) -> u64 {
    let reached = |_: &u64| {
        fleet.advance(1);
        done(fleet)
    };
    (1..120).find(reached).unwrap()
}

#[test]
fn a_step_does_not_change_the_duration_of_a_promotion() {
    // Step once while frontends are being replaced, and once while the new release is being
    // checked.
    for before in [1, 20] {
        let duration = |seconds| {
            let mut fleet = cluster();
            promote(&mut fleet, "bbbb222");
            fleet.advance(before);
            assert!(!fleet.phase().has_ended());
            step_clock(&mut fleet, seconds);
            let duration = seconds_until(&mut fleet, |fleet| fleet.phase().has_ended());
            assert_eq!(fleet.active(), "bbbb222");
            duration
        };
        assert_eq!(STEP_SECONDS.map(duration), [duration(0); 6]);
    }
}

#[test]
fn a_step_does_not_change_when_a_failed_frontend_is_replaced() {
    let duration = |seconds| {
        let mut fleet = cluster();
        fleet.commit(report(&fleet.healthy("web")[0], Phase::Failed));
        fleet.plan();
        step_clock(&mut fleet, seconds);
        seconds_until(&mut fleet, |fleet| fleet.healthy("web").len() == 3)
    };
    assert_eq!(STEP_SECONDS.map(duration), [duration(0); 6]);
}

// A worker's lease becomes `Suspect` and then `Lost` while it sends no heartbeats.
#[test]
fn a_step_restarts_the_lease_of_a_silent_worker() {
    for seconds in STEP_SECONDS {
        let mut fleet = cluster();
        fleet.advance(1);
        fleet.silence(3);
        fleet.advance(5);
        step_clock(&mut fleet, seconds);
        let elapsed = seconds_until(&mut fleet, |fleet| fleet.lease(3) != Lease::Suspect);
        assert_eq!((elapsed, fleet.lease(3)), (15, Lease::Lost), "{seconds}");
    }
}

#[test]
fn rollback_finds_the_previous_release_after_a_step_back() {
    let mut fleet = cluster();
    for (seconds, name) in [(DAY, "bbbb222"), (-DAY, "cccc333"), (0, "dddd444")] {
        step_clock(&mut fleet, seconds);
        promote(&mut fleet, name);
        fleet.advance(60);
    }
    step_clock(&mut fleet, -DAY);
    let mut builds: Vec<_> = fleet.checked.state.builds.values().collect();
    builds.sort_by_key(|build| &build.name);
    assert!(builds.is_sorted_by(|a, b| a.created < b.created && b.created < fleet.now));
    assert_eq!(builds[0].created, Time(2_000), "it was never in the future");
    fleet.commit(Command::Rollback {
        environment: prod(),
        reference: None,
    });
    fleet.advance(60);
    assert_eq!(fleet.active(), "cccc333");
}

#[test]
fn a_step_never_extends_or_revives_a_token() {
    let mut fleet = cluster();
    let create = TrustChange::CreateToken(NewToken {
        id: "a".into(),
        digest: digest(7),
        roles: Role::ALL.into(),
        uses: 1,
        ttl: HOUR,
    });
    fleet.commit(Command::Trust(Box::new(create)));
    for (seconds, remaining) in [(-DAY, 3_600), (600, 3_000), (DAY, 0), (-DAY, 0)] {
        step_clock(&mut fleet, seconds);
        let expires = fleet.checked.state.trust.tokens["a"].expires;
        assert_eq!(expires.since(fleet.now), Millis::seconds(remaining));
    }
}

#[test]
fn a_step_back_does_not_delay_backups() {
    let mut fleet = cluster();
    let schedule = Some(Schedule {
        every: HOUR,
        keep: 1,
        directory: None,
    });
    fleet.commit(Command::SetBackupSchedule { schedule });
    let record = Command::RecordBackup {
        node: fleet.node(1),
        at: fleet.now,
        result: BackupResult::Taken {
            index: 1,
            path: "/backup".to_owned(),
            bytes: 1,
            hash: "00".to_owned(),
        },
    };
    fleet.commit(record.clone());
    step_clock(&mut fleet, -30 * DAY);
    let due_in = |fleet: &Fleet| {
        fleet
            .checked
            .state
            .backups
            .next_backup_at()
            .unwrap()
            .since(fleet.now)
    };
    assert_eq!(due_in(&fleet), HOUR);
    // Record a backup that began before the step.
    fleet.advance(1);
    fleet.commit(record);
    assert_eq!(due_in(&fleet), HOUR);
    assert_eq!(fleet.events_with("cluster time set back by 30 days"), 1);
}

#[test]
fn the_leader_follows_the_log_first_and_then_its_wall_clock() {
    use Adjustment::{Advance, Step};
    let fleet = cluster();
    let (now, early, late) = (fleet.now, fleet.now.minus(HOUR), fleet.now.plus(HOUR));
    // The leader's cluster time, its wall clock, and the expected adjustment. `Step` is recorded in
    // the log, and `Advance` is not.
    for (time, wall, expected) in [
        (now, Some(now.plus(TOLERANCE)), None),
        (now, None, None),
        (early, Some(early), Some(Advance(now))),
        (now, Some(early), Some(Step(early))),
        (now, Some(late), Some(Step(late))),
    ] {
        assert_eq!(adjustment(&fleet.checked.state, time, wall), expected);
    }
}

#[test]
fn a_follower_uses_its_wall_clock_only_if_it_agrees_with_the_log() {
    let stamp = Time(50_000);
    for (wall, expected) in [(50_020, 50_020), (90_000, 50_000), (10_000, 50_000)] {
        assert_eq!(follower_time(stamp, Some(Time(wall))), Time(expected));
    }
}
