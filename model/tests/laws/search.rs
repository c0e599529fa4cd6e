//! Tries every action after every step, up to a number of actions, and runs each sequence to rest.

use std::{collections::BTreeMap, fmt};

use fleet_model::{app::rollout::SILENT_INGRESS_HOLD, time::Millis};

use super::{
    actions::{ACTIONS, Action},
    checks::{Scene, Violation},
    cluster::{Actor, Cluster, Code},
    fingerprint,
    memory::Memory,
    view::{Stage, View},
    world::World,
};

/// More steps than this in which no time passes are a loop of the planner.
const MAX_PLANS_IN_A_ROW: usize = 50;

/// Actions, each with the number of steps before it.
#[derive(Clone, Debug)]
pub struct Example {
    world: World,
    actions: Vec<(usize, Action)>,
    /// The steps after the last action.
    last_steps: usize,
}

impl fmt::Display for Example {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}:", self.world)?;
        for (steps, action) in &self.actions {
            write!(formatter, " {steps} steps, {action:?};")?;
        }
        Ok(())
    }
}

#[derive(Default)]
pub struct Search {
    /// The shortest example of each kind.
    pub found: BTreeMap<Violation, Example>,
    /// For each state, the most actions that were tried from it.
    seen: BTreeMap<u64, usize>,
}

/// A moment of one history.
#[derive(Clone)]
struct Moment {
    cluster: Cluster,
    view: View,
    memory: Memory,
    history: Example,
}

impl Moment {
    /// Two releases have run well, and the second is active.
    fn first(world: World) -> Self {
        let cluster = Cluster::new(world);
        let mut moment = Self {
            view: View::of(&cluster),
            cluster,
            memory: Memory::new(),
            history: Example {
                world,
                actions: Vec::new(),
                last_steps: 0,
            },
        };
        for _ in 0..2 {
            let mut search = Search::default();
            // Bounds that allow no replacement refuse the second deploy.
            if let Some(deployed) = search.perform(&moment, Action::Deploy(Code::Good)) {
                moment = search.run(deployed, 0);
            }
            assert!(
                search.found.is_empty(),
                "{:?}\n{}",
                search.found,
                moment.view
            );
        }
        (moment.history.actions, moment.history.last_steps) = (Vec::new(), 0);
        moment
    }
}

impl Example {
    /// Repeats the history, and returns a line for each change that a user sees.
    pub fn trace(&self) -> String {
        let (mut search, mut moment) = (Search::default(), Moment::first(self.world));
        let (began, mut lines) = (
            moment.cluster.now,
            vec![format!("{:>10}  {}", "", moment.view)],
        );
        let actions = self
            .actions
            .iter()
            .map(|(steps, action)| (*steps, Some(*action)));
        for (steps, action) in actions.chain([(self.last_steps, None)]) {
            for _ in 0..steps {
                search.step(&mut moment);
                let view = moment.view.to_string();
                if !lines.last().unwrap().ends_with(&view) {
                    lines.push(format!(
                        "{:>8} s  {view}",
                        moment.cluster.now.since(began).0 / 1000
                    ));
                }
            }
            if let Some(action) = action {
                lines.push(format!("{action:?}"));
                moment = search.perform(&moment, action).unwrap_or(moment);
            }
        }
        lines.join("\n")
    }
}

impl Search {
    pub fn of(world: World, actions: usize) -> Self {
        let mut search = Self::default();
        search.run(Moment::first(world), actions);
        search
    }

    pub fn states(&self) -> usize {
        self.seen.len()
    }

    /// Runs to rest, or to a state that an earlier history has covered.
    fn run(&mut self, mut moment: Moment, actions: usize) -> Moment {
        let (mut own, mut last_news, mut plans) = (Vec::new(), moment.cluster.now, 0);
        let mut actor = Actor::Workers;
        loop {
            let state =
                (actor != Actor::Nobody).then(|| fingerprint::of(&moment.cluster, &moment.memory));
            if let Some(state) = state.filter(|state| !own.contains(state)) {
                if self.seen.get(&state) >= Some(&actions) {
                    return moment;
                }
                self.seen.insert(state, actions);
                own.push(state);
                last_news = moment.cluster.now;
                self.branch(&moment, actions);
            } else if actor == Actor::Nobody && moment.cluster.now.since(last_news) > rest(&moment)
            {
                self.check(&moment, |scene, found| scene.rest(found));
                return moment;
            }
            actor = self.step(&mut moment);
            plans = if actor == Actor::Leader { plans + 1 } else { 0 };
            assert!(
                plans < MAX_PLANS_IN_A_ROW,
                "the planner loops: {}",
                moment.history
            );
        }
    }

    fn branch(&mut self, moment: &Moment, actions: usize) {
        if actions == 0 {
            return;
        }
        for action in ACTIONS {
            if let Some(next) = self.perform(moment, action) {
                self.run(next, actions - 1);
            }
        }
    }

    /// Returns `None` if the action does not apply, or is refused.
    fn perform(&mut self, before: &Moment, action: Action) -> Option<Moment> {
        if !action.applies(&before.cluster, &before.view, &before.memory) {
            return None;
        }
        let mut next = before.clone();
        // A restart tells old from new frontends by their times.
        next.cluster.now = next.cluster.now.plus(Millis(1));
        let steps = std::mem::take(&mut next.history.last_steps);
        next.history.actions.push((steps, action));
        match action.perform(&mut next.cluster, &before.view, &before.memory) {
            Ok(reply) => next
                .memory
                .record(action, &before.view, &reply, &next.cluster),
            Err(rejection) => {
                self.check(&next, |scene, found| {
                    found.extend(scene.refusal(action, &rejection))
                });
                return None;
            }
        }
        self.look(&mut next);
        Some(next)
    }

    fn step(&mut self, moment: &mut Moment) -> Actor {
        let actor = moment.cluster.step();
        moment.history.last_steps += 1;
        if actor == Actor::Nobody {
            return actor;
        }
        let before = self.look(moment);
        if actor == Actor::Leader {
            self.check(moment, |scene, found| scene.plan(&before, found));
        }
        actor
    }

    /// Renews the view, and returns the one before.
    fn look(&mut self, moment: &mut Moment) -> View {
        let before = std::mem::replace(&mut moment.view, View::of(&moment.cluster));
        moment.memory.watch(&moment.view);
        self.check(moment, |scene, found| scene.always(found));
        before
    }

    fn check(&mut self, moment: &Moment, laws: impl FnOnce(&Scene<'_>, &mut Vec<Violation>)) {
        let scene = Scene {
            world: moment.cluster.world,
            faults: &moment.cluster.faults,
            view: &moment.view,
            memory: &moment.memory,
        };
        let mut found = Vec::new();
        laws(&scene, &mut found);
        for violation in found {
            self.record(violation, &moment.history);
        }
    }

    pub fn record(&mut self, violation: Violation, example: &Example) {
        let known = self
            .found
            .entry(violation)
            .or_insert_with(|| example.clone());
        if example.actions.len() < known.actions.len() {
            *known = example.clone();
        }
    }
}

/// A cluster is at rest when it has reached no new state for this long. That is longer than a slow
/// start. Except for the two waits below, it is shorter than the deadline of a rollout, because a
/// time-out is no progress.
fn rest(moment: &Moment) -> Millis {
    // fleet cannot know that the ingress of a lost node has stopped sending requests.
    if moment.cluster.faults.dead.is_some() {
        return Millis(SILENT_INGRESS_HOLD.0 + 200_000);
    }
    // These apps have no visitors, for whom a canary waits ten minutes.
    if moment.view.stage() == Some(Stage::Canary) {
        return Millis::seconds(800);
    }
    Millis::seconds(400)
}
