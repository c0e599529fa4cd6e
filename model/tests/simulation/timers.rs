//! Timers that fire every minute for 30 days, with failing leaders and nodes. The checks use the
//! processes that the simulated nodes (workers) start, not the history in the state.
//!
//! The three timers are named after what they do if the previous job still runs: `allow` starts
//! another, `forbid` skips the new one, and `replace` stops the old one first.
//!
//! This simulation has no frontends and ingresses, and longer ticks than the main one, so that it
//! can cover a month.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    Command, Entry, State, Time, check,
    cluster::node::SINGLETONS_KILLED_AFTER,
    command::{Report, TimerCommand, system_actor},
    ids::{FrontendId, NodeId},
    manifest::{Concurrency, Timer},
    plan::{Observations, plan},
    process::frontend::{Exit, Phase},
    process::job::Job,
    time::Millis,
};

use crate::{
    common::Random,
    timers::{MINUTE, cluster, minute_of, timer},
};

const MINUTES: std::ops::Range<u64> = 2..2 + 30 * 1440;

#[derive(Default)]
struct Worker {
    unreachable_until: Time,
    last_contact: Time,
    /// The processes of its jobs. The record survives reboots.
    processes: BTreeMap<FrontendId, Process>,
}

struct Process {
    timer: String,
    /// It must not overlap with another run, so its worker kills it after losing contact with the
    /// leader.
    singleton: bool,
    ends: Time,
}

struct Simulation {
    state: State,
    now: Time,
    random: Random,
    /// There is no leader before `observations.since`.
    observations: Observations,
    workers: BTreeMap<NodeId, Worker>,
    /// Proposals of the previous leader, which may still be committed.
    delayed: Vec<Command>,
    /// The scheduled minutes of the processes that each timer started.
    started: BTreeMap<String, BTreeSet<u64>>,
    /// The minutes that had a leader.
    with_leader: BTreeSet<u64>,
    /// The minutes during or right after a fault.
    faulty: BTreeSet<u64>,
    /// The minutes that began while a job of the timer `forbid` was running.
    busy: BTreeSet<u64>,
    /// The number of processes that ended after they were told to stop.
    replaced: usize,
}

#[test]
#[ignore = "long"]
fn each_scheduled_time_runs_at_most_once_and_is_skipped_only_for_a_reason() {
    let mut sim = Simulation::new();
    while sim.now.0 < (MINUTES.end + 30) * MINUTE {
        sim.tick();
    }
    for minute in MINUTES {
        let ran = |timer: &str| sim.started[timer].contains(&minute);
        assert_eq!(
            ran("allow"),
            sim.with_leader.contains(&minute),
            "minute {minute}"
        );
        if !sim.faulty.contains(&minute) {
            assert!(ran("replace"), "minute {minute}");
            assert_ne!(ran("forbid"), sim.busy.contains(&minute), "minute {minute}");
        }
    }
    let missed = MINUTES
        .filter(|minute| !sim.with_leader.contains(minute))
        .count();
    let (faulty, busy, replaced) = (sim.faulty.len(), sim.busy.len(), sim.replaced);
    eprintln!(
        "minutes: {missed} without leader, {faulty} faulty, {busy} busy, {replaced} replaced"
    );
    for count in [missed, faulty, busy, replaced] {
        assert!(count > 0 && count < MINUTES.count() / 2);
    }
}

impl Simulation {
    fn new() -> Self {
        let every_minute = |concurrency| Timer {
            concurrency,
            ..timer("* * * * *")
        };
        let timers = [
            ("allow", every_minute(Concurrency::Allow)),
            ("forbid", every_minute(Concurrency::Forbid)),
            ("replace", every_minute(Concurrency::Replace)),
        ];
        let mut fleet = cluster(0, &timers);
        let mut workers = BTreeMap::new();
        for node in fleet.nodes() {
            let facts = super::nodes::facts();
            fleet.commit(Command::RecordFacts { node, facts });
            workers.insert(node, Worker::default());
        }
        Self {
            state: fleet.checked.state,
            now: fleet.now,
            random: Random::new(1),
            observations: Observations::default(),
            workers,
            delayed: Vec::new(),
            started: BTreeMap::new(),
            with_leader: BTreeSet::new(),
            faulty: BTreeSet::new(),
            busy: BTreeSet::new(),
            replaced: 0,
        }
    }

    /// Advances each worker once and plans once, so a fault can occur between any two phases of a
    /// job.
    fn tick(&mut self) {
        let (index, minute) = (self.state.index, self.now.0 / MINUTE);
        if self.now.0.is_multiple_of(MINUTE) && self.is_running("forbid") {
            self.busy.insert(minute);
        }
        for node in Vec::from_iter(self.workers.keys().copied()) {
            if self.random.one_in(1500) {
                self.fail_node(node);
            }
            self.work(node);
        }
        if self.observations.since <= self.now {
            self.lead();
        }
        let step = if self.state.index == index {
            10_000
        } else {
            1_000
        };
        self.now = Time((self.now.0 + step).min((minute + 1) * MINUTE));
    }

    fn lead(&mut self) {
        let commands = plan(&self.state, &self.observations, self.now).commands;
        if self.random.one_in(300) {
            let max_seconds = if self.random.one_in(20) { 300 } else { 20 };
            self.observations = Observations {
                since: self.begin_fault(max_seconds),
                ..Observations::default()
            };
            self.delayed = commands;
            assert_eq!(check::violations(&self.state), Vec::<String>::new());
            return;
        }
        self.with_leader.insert(self.now.0 / MINUTE);
        for command in commands {
            self.commit(command);
        }
        for command in std::mem::take(&mut self.delayed) {
            // If a proposal of the previous leader takes effect, its minute counts as one with a
            // leader.
            if self.commit(command.clone())
                && let Command::Timer(TimerCommand::Fire { last, .. }) = command
            {
                self.with_leader.insert(last.0 / MINUTE);
            }
        }
    }

    /// Simulates a partition or a power cut of a node.
    fn fail_node(&mut self, node: NodeId) {
        let until = self.begin_fault(180);
        let worker = self.workers.get_mut(&node).unwrap();
        worker.unreachable_until = until;
        if self.random.one_in(2) {
            for process in worker.processes.values_mut() {
                process.ends = self.now;
            }
        }
    }

    /// Marks the minutes of a fault that starts now as `faulty`, and returns its end.
    fn begin_fault(&mut self, max_seconds: u64) -> Time {
        let until = self
            .now
            .plus(Millis::seconds(self.random.between(1, max_seconds)));
        self.faulty
            .extend(self.now.0 / MINUTE..=until.0 / MINUTE + 1);
        until
    }

    fn work(&mut self, node: NodeId) {
        let now = self.now;
        let worker = self.workers.get_mut(&node).unwrap();
        if now < worker.unreachable_until.max(self.observations.since) {
            let killed_at = worker.last_contact.plus(SINGLETONS_KILLED_AFTER);
            for process in worker.processes.values_mut().filter(|p| p.singleton) {
                process.ends = process.ends.min(killed_at);
            }
            return;
        }
        worker.last_contact = now;
        self.observations.workers.insert(node, now);
        let jobs = self.state.jobs.clone();
        worker
            .processes
            .retain(|id, _| jobs.active_on(node).any(|job| job.id == *id));
        let reports = Vec::from_iter(jobs.active_on(node).filter_map(|job| {
            let phase = self.supervise(node, job)?;
            Some(Report {
                frontend: job.id,
                phase,
                address: None,
                ports: [].into(),
                listens: None,
                home_status: None,
                pid: None,
                reason: Default::default(),
                exit: phase.has_ended().then(|| Exit {
                    code: Some(0),
                    signal: None,
                    out_of_memory: false,
                    output: Vec::new(),
                }),
            })
        }));
        if !reports.is_empty() {
            self.commit(Command::Observe { node, reports });
        }
    }

    /// Advances the process of a job. Returns the phase to report, if there is one.
    fn supervise(&mut self, node: NodeId, job: &Job) -> Option<Phase> {
        let (now, stopping) = (self.now, job.stop_reason.is_some());
        match self.workers.get_mut(&node)?.processes.get_mut(&job.id) {
            None if job.started.is_none() => return Some(Phase::Starting),
            None if stopping => return Some(Phase::Stopped),
            None => self.start(node, job),
            Some(process) if process.ends <= now => {
                self.replaced += usize::from(stopping);
                return Some(if stopping {
                    Phase::Stopped
                } else {
                    Phase::Failed
                });
            }
            Some(process) if stopping => process.ends = process.ends.min(now.plus(Millis(8_000))),
            Some(_) => {}
        }
        None
    }

    fn start(&mut self, node: NodeId, job: &Job) {
        let (timer, minute) = (job.timer().unwrap(), minute_of(job).unwrap());
        assert!(minute * MINUTE <= self.now.0, "early: {job:?}");
        assert!(
            timer == "allow" || !self.is_running(timer),
            "overlaps: {job:?}"
        );
        let started = self.started.entry(timer.to_owned()).or_default();
        assert!(started.insert(minute), "runs twice: {job:?}");
        let max_seconds = if self.random.one_in(4) { 200 } else { 5 };
        let process = Process {
            timer: timer.to_owned(),
            singleton: job.spec.options.singleton,
            ends: self
                .now
                .plus(Millis::seconds(self.random.between(1, max_seconds))),
        };
        self.workers
            .get_mut(&node)
            .unwrap()
            .processes
            .insert(job.id, process);
    }

    fn is_running(&self, timer: &str) -> bool {
        let mut all = self.workers.values().flat_map(|w| w.processes.values());
        all.any(|process| process.timer == timer && self.now < process.ends)
    }

    /// Returns false if the command is out of date.
    fn commit(&mut self, command: Command) -> bool {
        let entry = Entry {
            index: self.state.index + 1,
            time: self.now,
            request: None,
            actor: system_actor(),
            command,
        };
        self.state.apply(entry).is_ok()
    }
}
