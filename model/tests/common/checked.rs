//! A state that checks all invariants after every command.

mod rolling;

use std::{collections::BTreeMap, sync::Arc};

use fleet_model::{
    Command, Entry, Outcome, Rejection, State, Time, check,
    environment::LoadedStatus,
    format::FormatLevel,
    frontend::{Desired, Frontend, Phase},
    health::START_ATTEMPTS,
    ids::{FrontendId, LoadedKey, NodeId, RequestId, ServiceName},
    node::Lease,
    plan::{Observations, Plan, placement, plan},
    rollout::Rollout,
    route::{self, EnvironmentRoutes},
};

/// The maximum number of consecutive plans that may have commands.
const ROUNDS: usize = 12;

/// The state, its log, and the history that the checks need.
#[derive(Debug)]
pub struct Checked {
    pub state: State,
    log: Vec<Entry>,
    answers: BTreeMap<RequestId, Result<Outcome, Rejection>>,
    incarnations: BTreeMap<(LoadedKey, ServiceName, u32), u64>,
    newest_frontend: FrontendId,
}

impl Checked {
    pub fn new() -> Self {
        Self {
            state: State::genesis(),
            log: Vec::new(),
            answers: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            newest_frontend: FrontendId(0),
        }
    }

    pub fn commit(&mut self, time: Time, command: Command) -> Result<Outcome, Rejection> {
        self.ask(time, None, command)
    }

    /// Raises the format level to the latest.
    pub fn raise(&mut self, time: Time) {
        let confirmed = self.state.nodes.keys().copied().collect();
        let level = FormatLevel::LATEST;
        let raise = Command::RaiseFormatLevel { level, confirmed };
        self.commit(time, raise).unwrap();
    }

    /// Returns a lease change that assumes the node's current revision.
    pub fn mark(&self, node: NodeId, from: Lease, to: Lease) -> Command {
        let assumed = self.state.nodes.get(&node).map(|node| node.revision);
        Command::MarkNode {
            node,
            from,
            to,
            assumed: assumed.unwrap_or_default(),
        }
    }

    /// Applies a command and checks all invariants.
    pub fn ask(
        &mut self,
        time: Time,
        request: Option<&str>,
        command: Command,
    ) -> Result<Outcome, Rejection> {
        let entry = Entry {
            index: self.state.index + 1,
            time,
            request: request.map(|id| RequestId(id.into())),
            actor: Arc::from(if request.is_some() { "ada" } else { "fleet" }),
            command,
        };
        let before = self.state.clone();
        self.log.push(entry.clone());
        let answer = self.state.apply(entry.clone());
        let after = &self.state;
        let said = format!("after {:?}: {answer:?}", entry.command);
        assert_eq!(check::violations(after), Vec::<String>::new(), "{said}");
        assert_eq!(after.index, entry.index);
        match entry.command {
            Command::SetClock { to } => assert_eq!(after.now, to),
            _ => assert_eq!(after.now, before.now.max(entry.time), "time ran backwards"),
        }
        if answer.is_err() {
            same_but_for_the_record(&before, after, &said);
        }
        routes_are_news(&before, after, &said);
        // A step moves the end of `Guarding`, which is not a transition.
        if !matches!(entry.command, Command::SetClock { .. }) {
            statuses_follow_their_table(&before, after, &said);
        }
        self.frontends_only_move_forward(&before, &said);
        self.a_retry_gets_the_first_answer(&entry, &before, &answer);
        answer
    }

    /// Plans and applies commands until a plan is empty.
    pub fn settle(&mut self, load: &Observations, now: Time) -> Plan {
        for _ in 0..ROUNDS {
            let planned = plan(&self.state, load, now);
            assert_eq!(planned, plan(&self.state, load, now), "a plan of chance");
            if planned.commands.is_empty() {
                return planned;
            }
            for command in planned.commands {
                self.planned(now, command);
            }
        }
        let rest = plan(&self.state, load, now);
        panic!("no rest after {ROUNDS} rounds of planning: {rest:#?}");
    }

    /// Applies a command from the planner, and also checks the guarantees of the planner.
    pub fn planned(&mut self, now: Time, command: Command) {
        let before = self.state.clone();
        let said = format!("{command:?}");
        let by_hand = matches!(command, Command::Step(_));
        let moved = match &command {
            Command::Move { frontend, .. } => Some(*frontend),
            _ => None,
        };
        // The loss of a node can break the bounds, and the planner only records it.
        let told = matches!(command, Command::MarkNode { .. });
        if self.commit(now, command).is_err() {
            return;
        }
        if let Some(moved) = moved {
            let rollout = before
                .rollouts
                .get(&before.frontends[&moved].loaded.environment);
            assert!(
                rollout.is_none_or(|r| r.phase.has_ended()),
                "in a rollout: {said}"
            );
        }
        if by_hand {
            counts_are_kept(&before, &self.state, &said);
        }
        if !told {
            rolling::bounds_hold(&before, &self.state, &said);
        }
    }

    /// Checks that replaying the log gives the same state.
    pub fn replay(&self) {
        let mut again = State::genesis();
        for entry in &self.log {
            let _ = again.apply(entry.clone());
        }
        assert_eq!(again, self.state, "the log was replayed to another state");
    }

    fn a_retry_gets_the_first_answer(
        &mut self,
        entry: &Entry,
        before: &State,
        answer: &Result<Outcome, Rejection>,
    ) {
        let Some(request) = &entry.request else {
            return;
        };
        match self.answers.get(request) {
            None => {
                self.answers.insert(request.clone(), answer.clone());
            }
            Some(first) => {
                assert_eq!(answer, first, "a retry was answered otherwise");
                let mut expected = before.clone();
                expected.index = self.state.index;
                expected.now = self.state.now;
                assert_eq!(self.state, expected, "a retry took effect");
            }
        }
    }

    /// Ids are never reused, incarnations increase, and the desired state only advances.
    fn frontends_only_move_forward(&mut self, before: &State, said: &str) {
        // Incarnations restart when an unloaded release is loaded again.
        let loaded = &self.state.loaded;
        self.incarnations
            .retain(|(key, ..), _| loaded.contains_key(key));
        for (id, frontend) in &self.state.frontends {
            let Some(was) = before.frontends.get(id) else {
                assert!(*id > self.newest_frontend, "{id} was given twice {said}");
                placed_where_one_was_missing(before, frontend, said);
                self.newest_frontend = *id;
                let slot = (
                    frontend.loaded.clone(),
                    frontend.service.clone(),
                    frontend.slot,
                );
                let last = self.incarnations.insert(slot, frontend.incarnation);
                assert!(
                    last < Some(frontend.incarnation),
                    "incarnation {} of {} follows {last:?} {said}",
                    frontend.incarnation,
                    frontend.name()
                );
                continue;
            };
            assert!(
                was.desired <= frontend.desired,
                "{id} is wanted again {said}"
            );
            let (from, to) = (was.observed.phase, frontend.observed.phase);
            let lost = to == Phase::Lost;
            assert!(
                from == to || lost || from.may_become(to),
                "{id}: {from:?} became {to:?} {said}"
            );
        }
    }
}

/// A frontend is placed only on a ready node, and only in a slot that is empty or whose frontend is
/// being replaced.
fn placed_where_one_was_missing(before: &State, placed: &Frontend, said: &str) {
    let node = before.nodes.get(&placed.node);
    let ready = node.is_some_and(|node| node.lease == Lease::Ready && !node.draining);
    assert!(ready, "{} was placed on {node:?} {said}", placed.name());
    let restarted = before
        .loaded
        .get(&placed.loaded)
        .and_then(|loaded| loaded.restarts.get(&placed.service));
    let stays = |f: &&Frontend| {
        let place = (&f.loaded, &f.service, f.slot);
        place == (&placed.loaded, &placed.service, placed.slot)
            && f.holds_slot()
            && !before.is_moving(f)
            && !before.nodes[&f.node].draining
            && restarted.is_none_or(|since| f.placed >= *since)
    };
    let singleton = before
        .loaded
        .get(&placed.loaded)
        .and_then(|loaded| loaded.manifest.services.get(&placed.service))
        .is_some_and(|service| service.singleton);
    let runs = |f: &&Frontend| {
        singleton
            && (&f.loaded, &f.service, f.slot) == (&placed.loaded, &placed.service, placed.slot)
            && f.is_live()
    };
    let second = before.frontends.values().find(runs);
    assert_eq!(second, None, "a second {} {said}", placed.name());
    let holder = before.frontends.values().find(stays);
    assert!(
        holder.is_none(),
        "{holder:?} holds the slot of {} {said}",
        placed.name()
    );
}

/// A rejected command changes only the index, the time and the response cache.
fn same_but_for_the_record(before: &State, after: &State, said: &str) {
    let mut expected = before.clone();
    expected.index = after.index;
    expected.now = after.now;
    expected.requests = after.requests.clone();
    expected.request_order = after.request_order.clone();
    assert_eq!(*after, expected, "a rejected command had an effect {said}");
}

/// Every change of the routes has a new route version.
fn routes_are_news(before: &State, after: &State, said: &str) {
    assert!(after.route_version >= before.route_version, "{said}");
    let keys = before.environments.keys().chain(after.environments.keys());
    for key in keys {
        let (was, is): (Option<EnvironmentRoutes>, _) = (
            route::environment(before, key),
            route::environment(after, key),
        );
        if was != is {
            let (old, new) = (before.route_changes.get(key), after.route_changes.get(key));
            assert!(
                new > old && new > Some(&before.route_version) && new <= Some(&after.route_version),
                "the routes of {key} changed in silence {said}\n{was:#?}\n{is:#?}"
            );
        }
    }
}

/// Statuses and phases change only as their transition tables allow.
fn statuses_follow_their_table(before: &State, after: &State, said: &str) {
    for (key, loaded) in &after.loaded {
        let Some(was) = before.loaded.get(key) else {
            let first = matches!(
                loaded.status,
                LoadedStatus::Loading | LoadedStatus::Activating
            );
            assert!(first, "{key:?} begins as {:?} {said}", loaded.status);
            continue;
        };
        // Unloading the active release passes through Deactivating within one command.
        let passed = was.status == LoadedStatus::Active && loaded.status == LoadedStatus::Unloading;
        assert!(
            was.status == loaded.status || passed || was.status.may_become(&loaded.status),
            "{key:?}: {:?} became {:?} {said}",
            was.status,
            loaded.status
        );
    }
    for (key, rollout) in &after.rollouts {
        match before.rollouts.get(key).filter(|was| was.id == rollout.id) {
            Some(was) => assert!(
                was.phase == rollout.phase || was.phase.may_become(&rollout.phase),
                "{key}: {:?} became {:?} {said}",
                was.phase,
                rollout.phase
            ),
            None => {
                let unfinished = before
                    .rollouts
                    .get(key)
                    .filter(|was| !was.phase.has_ended());
                // One activation may replace another.
                let switches = |was: &Rollout| was.roll().is_none() && rollout.roll().is_none();
                let unfinished = unfinished.filter(|was| !(after.is_v2() && switches(was)));
                assert_eq!(unfinished, None, "a rollout took another's place {said}");
            }
        }
    }
}

/// The planner's steps never reduce the healthy frontends of a service below its count. The
/// exception is a frontend that has been replaced while other slots are stuck.
fn counts_are_kept(before: &State, after: &State, said: &str) {
    let healthy = |state: &State, key: &LoadedKey, service: &ServiceName| {
        state
            .frontends_of(key)
            .filter(|f| f.service == *service && f.healthy())
            .count()
    };
    for (key, loaded) in &after.loaded {
        if !loaded.status.wants_frontends() {
            continue;
        }
        for (service, wanted) in &loaded.desired {
            // Singletons and agents stop first, and the deadline of a drain overrides the count.
            let described = loaded.manifest.services.get(service);
            if described.is_some_and(|s| s.singleton || s.agent) || forced(after) {
                continue;
            }
            let (was, is) = (healthy(before, key, service), healthy(after, key, service));
            assert!(
                is >= was || is >= *wanted as usize || only_replaced(before, after, key, service),
                "{is} of {wanted} frontends of {service} are left of {was} by {said}"
            );
        }
    }
    for (id, was) in &before.frontends {
        let stopped = after
            .frontends
            .get(id)
            .is_some_and(|f| f.desired == Desired::Stop);
        assert!(
            was.desired != Desired::Run || !stopped || !was.routable(),
            "{id} was stopped without being withdrawn by {said}"
        );
    }
}

/// Whether each withdrawn healthy frontend has a healthy successor in its slot, and one remains for
/// each slot that is not stuck.
fn only_replaced(before: &State, after: &State, key: &LoadedKey, service: &ServiceName) -> bool {
    let of = |state: &State| -> Vec<Frontend> {
        let all = state.frontends_of(key).filter(|f| f.service == *service);
        all.filter(|f| f.desired == Desired::Run).cloned().collect()
    };
    let (was, is) = (of(before), of(after));
    let succeeded = |gone: &Frontend| {
        let successor = |f: &Frontend| f.slot == gone.slot && f.id > gone.id && f.healthy();
        is.iter().any(successor)
    };
    let stays = |f: &&Frontend| is.iter().any(|now| now.id == f.id && now.healthy());
    let mut gone = was.iter().filter(|f| f.healthy() && !stays(f));

    let loaded = &before.loaded[key];
    let rolling = before.rollouts.get(&key.environment);
    // `rolling::bounds_hold` checks the counts during a promotion.
    let has_place = !rolling.is_some_and(|rollout| rollout.concerns(&key.release))
        && placement::refusals(before, key, service).is_empty();
    let hopeful = |slot: &u32| {
        let held = || was.iter().filter(|f| f.slot == *slot && f.is_live());
        let failures = loaded.slots.get(&(service.clone(), *slot));
        let fails = failures.is_some_and(|slot| slot.failures >= START_ATTEMPTS);
        held().any(|f| f.observed.phase <= Phase::Healthy)
            || held().next().is_none() && has_place && !fails
    };
    let hopeful = (1..=loaded.desired[service]).filter(hopeful).count();
    gone.all(succeeded) && is.iter().filter(|f| f.healthy()).count() >= hopeful
}

/// Whether the deadline of any drain has passed.
fn forced(state: &State) -> bool {
    let mut nodes = state.nodes.values();
    nodes.any(|node| node.drain_is_forced(state.now))
}
