//! Derives the setup of a cluster and a list of actions from a seed.
//!
//! Each seed disables some actions and weights the others, because a history with every kind of
//! action seldom goes deep into any (Groce et al.: Swarm Testing, 2012). Its topic keeps the actions
//! and the parts of the app that belong together.

use fleet_model::{Command, time::Millis};

use super::{
    app::Part,
    checks,
    dice::Dice,
    users::{cluster, data, environments, releases, sources, team, traffic},
    world::World,
};
use crate::common::Random;

const STEPS: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    Releases,
    Processes,
    Sleep,
    Volumes,
    Backups,
    Database,
    Sources,
    Administration,
    /// Its seeds are a range of their own, and its actions are in no other topic.
    Protection,
    /// Likewise. Its nodes are small and nearly full.
    Memory,
}

const MEMORY_SEEDS: u64 = 8_000_000_000_000_000;
const PROTECTION_SEEDS: u64 = 9_000_000_000_000_000;

impl Topic {
    const MIXED: [Self; 8] = [
        Self::Releases,
        Self::Processes,
        Self::Sleep,
        Self::Volumes,
        Self::Backups,
        Self::Database,
        Self::Sources,
        Self::Administration,
    ];

    /// Returns the `n`th seed with this topic.
    pub fn seed(self, n: u64) -> u64 {
        match self {
            Self::Protection => PROTECTION_SEEDS + n,
            Self::Memory => MEMORY_SEEDS + n,
            _ => n * Self::MIXED.len() as u64 + self as u64,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Setup {
    pub seed: u64,
    pub topic: Topic,
    pub machines: usize,
    pub parts: Vec<Part>,
    /// Without faults, only a release that never starts causes failures.
    pub has_faults: bool,
    pub has_late_plans: bool,
}

#[derive(Clone, Copy)]
pub struct Step {
    pub action: &'static Action,
    /// Each step has its own random numbers, so that it can do the same in a shorter list.
    seed: u64,
    /// The time until the next step.
    pause: Millis,
}

pub struct Action {
    pub name: &'static str,
    /// It is frequent in these topics. In the others it is rare or disabled.
    topics: &'static [Topic],
    weight: u64,
    run: Run,
}

type Choose = fn(&mut Dice<'_>) -> Option<Command>;

enum Run {
    /// A command that may change only the environment that it names.
    Environment(Choose),
    /// A command that may change only the environments of its app.
    App(Choose),
    Cluster(Choose),
    /// Several commands at once.
    Many(u32, &'static Run),
    Operation(fn(&mut World)),
    Fault(fn(&mut World)),
}

#[rustfmt::skip]
const ACTIONS: &[Action] = {
    use {Run::*, Topic::*};
    const fn action(name: &'static str, topics: &'static [Topic], weight: u64, run: Run) -> Action {
        Action { name, topics, weight, run }
    }
    &[
        action("deploy", &[Releases, Processes, Sleep, Volumes, Memory], 4, Operation(World::deploy)),
        action("deploy another database", &[Database, Backups], 1, Operation(World::deploy_database)),
        action("activate", &[Releases], 8, Environment(releases::activation)),
        action("promote", &[Releases, Processes, Sleep, Memory], 4, Environment(releases::promotion)),
        action("steer a canary", &[Sleep], 3, Environment(releases::canary)),
        action("scale", &[Releases, Sleep, Memory], 3, Environment(releases::scale)),
        action("run a job", &[Processes, Volumes], 2, Environment(releases::job)),
        action("set variables", &[Releases, Processes], 2, Environment(environments::variables)),
        action("configure", &[Administration, Releases], 2, Many(3, &Environment(environments::setting))),
        action("autoscale", &[Releases], 1, Many(3, &Environment(environments::autoscaling))),
        action("create or destroy", &[Backups, Sources], 3, App(environments::lifecycle)),
        action("change an app", &[Administration], 3, Many(3, &App(environments::app))),
        action("move", &[Volumes], 5, Environment(data::moves)),
        action("change a volume", &[Volumes], 5, Environment(data::volume)),
        action("destroy a volume", &[Volumes], 1, Operation(World::destroy_volume)),
        action("change a resource", &[Database, Backups], 3, Environment(data::resource)),
        action("snapshot", &[Backups], 8, App(data::snapshot)),
        action("bring back or purge", &[Backups, Volumes], 2, Cluster(data::kept)),
        action("back up", &[Backups, Administration], 2, Many(2, &Cluster(cluster::backup))),
        action("change a node", &[Volumes, Processes, Memory], 3, Cluster(cluster::node)),
        action("change the cluster", &[Administration], 2, Many(12, &Cluster(cluster::setting))),
        action("push", &[Sources], 4, Operation(World::push)),
        action("configure Git", &[Sources], 5, Many(2, &App(sources::git))),
        action("preview", &[Sources], 8, App(sources::preview)),
        action("change the team", &[Administration], 2, Many(12, &Cluster(team::team))),
        action("change tokens", &[Administration], 2, Many(12, &Cluster(team::credentials))),
        action("notify", &[Administration], 1, Many(12, &Cluster(team::channel))),
        action("restrict access", &[Administration], 1, Many(12, &Cluster(traffic::access))),
        action("change certificates", &[Administration], 2, Many(12, &Cluster(traffic::certificate))),
        action("change domains", &[Administration], 1, Many(12, &Cluster(traffic::domain))),
        action("visitors come or go", &[Sleep, Sources], 3, Operation(World::change_visitors)),
        action("change the load", &[Releases, Memory], 1, Operation(World::change_load)),
        action("wait", &[Sleep, Backups, Sources, Administration], 3, Operation(World::wait)),
        action("fail a machine", &[Releases, Processes, Volumes, Database, Memory], 6, Fault(World::fail_machine)),
        action("replace a machine", &[Backups], 1, Fault(World::replace_machine)),
        action("take many snapshots", &[Backups], 2, Fault(World::take_many_snapshots)),
        action("activate without room", &[Releases], 1, Fault(World::activate_without_room)),
        action("make a server unsafe", &[Database], 1, Fault(World::make_server_unsafe)),
        action("cut off a standby", &[Database], 1, Fault(World::cut_off_standby)),
        action("fill a disk", &[Volumes], 1, Fault(World::fill_disk)),
        action("hasten a move", &[Volumes], 2, Fault(World::hasten_move)),
        action("elect", &[Releases, Processes, Database], 1, Fault(World::elect)),
        action("step the clock", &[], 2, Fault(World::step_wall_clock)),
        action("suspend the leader", &[], 1, Fault(World::suspend_leader)),
        action("restore the cluster", &[Backups], 1, Fault(World::restore_cluster)),
        action("recover the cluster", &[], 1, Fault(World::recover_cluster)),
        action("protect", &[Protection], 2, Cluster(cluster::protection)),
        action("cut off a side of a mirror", &[Protection], 8, Fault(World::cut_off_mirror)),
        action("reboot", &[Protection], 8, Fault(World::reboot_some)),
        action("break a mirror", &[Protection], 2, Fault(World::break_mirror)),
        action("cut all power", &[Protection], 1, Fault(World::cut_all_power)),
        action("leak memory", &[Memory], 2, Fault(World::leak_memory)),
        action("spoil a node", &[Memory], 2, Fault(World::spoil_node)),
    ]
};

impl Setup {
    pub fn new(seed: u64) -> Self {
        let topic = match seed {
            PROTECTION_SEEDS.. => Topic::Protection,
            MEMORY_SEEDS.. => Topic::Memory,
            _ => Topic::MIXED[seed as usize % Topic::MIXED.len()],
        };
        let mut random = Random::new(!seed);
        let has_faults = matches!(topic, Topic::Database | Topic::Memory) || !random.one_in(3);
        Self {
            seed,
            topic,
            machines: random.between(3, 5) as usize,
            parts: parts(topic, &mut random),
            has_faults,
            has_late_plans: has_faults && (topic == Topic::Database || random.one_in(2)),
        }
    }

    pub fn steps(&self) -> Vec<Step> {
        let mut random = Random::new(self.seed);
        let mut urn = Vec::new();
        for action in ACTIONS {
            let is_frequent = action.topics.contains(&self.topic)
                || self.topic == Topic::Protection && action.topics.contains(&Topic::Volumes);
            let factor = match is_frequent {
                false if matches!(action.topics, [Topic::Protection | Topic::Memory]) => 0,
                _ if matches!(action.run, Run::Fault(_)) && !self.has_faults => 0,
                true => random.between(2, 12),
                false => u64::from(random.one_in(3)),
            };
            urn.extend((0..factor * action.weight).map(|_| action));
        }
        let step = |_| Step {
            action: random.pick(&urn).unwrap(),
            seed: random.next(),
            pause: Millis(
                *random
                    .pick(&[0, 500, 2_000, 5_000, 10_000, 25_000])
                    .unwrap(),
            ),
        };
        (0..STEPS).map(step).collect()
    }
}

/// Each part of the topic is in most of its seeds, and each other part in a few.
fn parts(topic: Topic, random: &mut Random) -> Vec<Part> {
    use Part::*;
    let all: [(Part, &[Topic]); 15] = [
        (Sleep, &[Topic::Sleep]),
        (Counts, &[Topic::Processes, Topic::Memory]),
        (QueueWorker, &[Topic::Releases, Topic::Sleep, Topic::Memory]),
        (Singleton, &[Topic::Processes]),
        (Agent, &[]),
        (Stateful, &[Topic::Processes]),
        (Volume, &[Topic::Volumes, Topic::Backups]),
        (SharedVolume, &[Topic::Volumes]),
        (Postgres, &[Topic::Volumes, Topic::Backups, Topic::Sources]),
        (Durable, &[]),
        (Cache, &[]),
        (Timers, &[Topic::Processes]),
        (ReleaseCommand, &[]),
        (Balancer, &[Topic::Administration]),
        (BuildStep, &[Topic::Sources]),
    ];
    let chosen = all.into_iter().filter(|(part, topics)| {
        let is_likely = topics.contains(&topic)
            || topic == Topic::Protection
                && matches!(part, Stateful | Volume | Postgres | Cache | Timers);
        let is_drawn = if is_likely {
            !random.one_in(4)
        } else {
            random.one_in(8)
        };
        is_drawn || (*part, topic) == (Durable, Topic::Database)
    });
    let mut parts = Vec::from_iter(chosen.map(|(part, _)| part));
    if parts.contains(&Volume) && !parts.contains(&Postgres) {
        parts.push(DatabaseService);
    }
    if topic == Topic::Protection {
        parts.extend(random.one_in(2).then_some(Mariadb));
    }
    parts
}

impl World {
    pub fn perform(&mut self, step: Step) {
        self.random = Random::new(step.seed);
        self.run_until(Millis::seconds(60), Self::leads);
        self.note(|| step.action.name.to_owned());
        self.execute(&step.action.run);
        checks::check_encoding(self.state());
        self.run_for(step.pause);
    }

    fn execute(&mut self, run: &Run) {
        match *run {
            Run::Operation(run) | Run::Fault(run) => run(self),
            Run::Many(count, run) => (0..count).for_each(|_| self.execute(run)),
            Run::Environment(choose) | Run::App(choose) | Run::Cluster(choose) => {
                self.choose_and_submit(run, choose)
            }
        }
    }

    fn choose_and_submit(&mut self, run: &Run, choose: Choose) {
        let before = self.state().clone();
        let mut dice = self.dice();
        let Some(command) = (0..5).find_map(|_| choose(&mut dice)) else {
            return;
        };
        let named = dice.key;
        self.submit(command);
        self.reset_removed();
        checks::check_isolation(&before, self.state(), |key| match run {
            Run::Environment(_) => *key == named,
            Run::App(_) => key.app == named.app,
            _ => true,
        });
    }
}
