//! Orderly shutdowns, the check of a promised survival, and single histories of a protected cluster.

use fleet_model::{
    State, Time,
    app::environment::LoadedStatus,
    cluster::shutdown::HANDOVER_DEADLINE,
    command::{Command, ProtectionChange, Scale},
    data::{
        mirror::{Mirror, Phase},
        moves::Space,
    },
    plan::shutdowns,
    status::{ProblemKind, protection},
    time::Millis,
};

use super::{
    app::Part,
    script::{Setup, Topic},
    world::{Health, World},
};
use crate::common::{drain, prod};

const NEVER: Time = Time(u64::MAX / 2);

impl World {
    /// Reboots one machine, or several at about the same time.
    pub fn reboot_some(&mut self) {
        for _ in 0..*self.random.pick(&[1, 1, 1, 2, 6]).unwrap() {
            let machine = self.victim();
            self.note(|| format!("  machine {machine} shuts down"));
            self.machines[machine]
                .stopping_since
                .get_or_insert(self.now);
            let gap = Millis(self.random.between(0, 3_000));
            self.run_for(gap);
        }
    }

    /// Does what `fleetd stop` does on each machine that is shutting down.
    pub fn run_shutdowns(&mut self) {
        for machine in 0..self.machines.len() {
            let it = &mut self.machines[machine];
            it.has_shut_down &= it.health == Health::Off;
            it.stopping_since.take_if(|_| it.health == Health::Off);
            let Some((since, node)) = it.stopping_since.zip(it.node) else {
                continue;
            };
            let is_recorded = self.state().nodes[&node].handover_since().is_some();
            let deadline = match is_recorded {
                true if shutdowns::pending(self.state(), node, self.clocks.cluster).is_none() => {
                    Millis(0)
                }
                true => HANDOVER_DEADLINE,
                false => Millis::seconds(6),
            };
            if self.now.since(since) >= deadline {
                let longest = if self.fails(10) { 600_000 } else { 90_000 };
                let until = self.after(5_000, longest);
                self.set_health(machine, Health::Off, until);
                // A command that ends an earlier shutdown may still be on its way.
                self.machines[machine].has_shut_down = is_recorded && !self.setup.has_late_plans;
            }
        }
    }

    fn is_protected(&self) -> bool {
        self.state().cluster.is_protected
            && protection::gaps(self.state(), &Space::default()).is_empty()
    }

    /// If fleet reports that the cluster survives any one node, then it does.
    pub fn check_promised_survival(&mut self) {
        if self.is_protected() {
            let machine = self.victim();
            self.survive(machine);
        }
    }

    fn survive(&mut self, machine: usize) {
        self.note(|| format!("machine {machine} dies"));
        self.setup.has_faults = true;
        self.set_health(machine, Health::Off, NEVER);
        self.run_until(Millis::seconds(90), |it| it.outage().is_none());
        assert_eq!(
            self.outage(),
            None,
            "the promised survival fails: {:?}",
            self.leader.waiting
        );
        self.stats.survivals += 1;
    }

    /// Names a resource that is down, or a service that lacks frontends. Previews are not protected.
    fn outage(&self) -> Option<String> {
        let state = self.state();
        let mut active = state.loaded.iter().filter(|(key, it)| {
            it.status == LoadedStatus::Active && state.protects(&key.environment)
        });
        let service = active.find_map(|(key, loaded)| {
            let (name, _) = loaded.desired.iter().find(|(name, count)| {
                let up = state
                    .frontends_of(key)
                    .filter(|it| it.service == **name && it.healthy() && self.responds(it.id));
                !loaded.manifest.services[*name].agent && up.count() < **count as usize
            })?;
            Some(format!("{name} of {}", key.environment))
        });
        let mut resources = state.resources.values().filter(|it| {
            !it.temporary
                && state.protects(&it.key.environment)
                && !state.resources_sleep(&it.key.environment)
        });
        let resource =
            resources.find(|it| !it.healthy_process().is_some_and(|it| self.responds(it.id)));
        service.or(resource.map(|it| format!("{:?}", it.key)))
    }

    /// Returns three protected machines with a volume and both databases, without random faults.
    pub fn replicated() -> Self {
        let setup = Setup {
            machines: 3,
            parts: vec![Part::Volume, Part::Durable, Part::Mariadb],
            has_faults: true,
            has_late_plans: false,
            ..Setup::new(Topic::Protection.seed(0))
        };
        let mut world = Self::new(setup, None);
        world.set_up();
        world.submit(ProtectionChange::Set { on: true }.into());
        world.submit(Command::SetRebalanceRate { per_minute: 0 });
        world.expect(1_000, |it| {
            it.is_protected() && !it.state().is_rolling(&prod())
        });
        world
    }

    #[track_caller]
    pub fn expect(&mut self, seconds: u64, holds: impl Fn(&Self) -> bool) {
        let holds = self.run_until(Millis::seconds(seconds), holds);
        assert!(
            holds,
            "{:?}\n{:?}",
            protection::gaps(self.state(), &Space::default()),
            self.leader.waiting
        );
    }

    fn scale_to(&mut self, service: &str, count: u32, memory_bytes: Option<u64>) {
        self.submit(Command::Scale(Scale {
            environment: prod(),
            service: service.to_owned(),
            count: Some(count),
            min: Some(count),
            max: Some(count),
            cpu_millicores: None,
            memory_bytes,
        }));
        self.run_for(Millis::seconds(100));
    }

    pub fn mirror(&self) -> &Mirror {
        self.state().mirrors.values().next_back().unwrap()
    }

    /// Returns the machine of the volume, that of its mirror, and the third.
    fn sides(&self) -> [usize; 3] {
        let (state, it) = (self.state(), self.mirror());
        let [from, to] = [it.source_node(state), it.node(state)]
            .map(|it| self.machine_of(it.unwrap().id).unwrap());
        [from, to, 3 - from - to]
    }

    /// Returns when the machines are off. They stay so.
    #[track_caller]
    fn shut_down(&mut self, machines: &[usize]) {
        let deadline = self.now.plus(Millis(HANDOVER_DEADLINE.0 - 1_000));
        for machine in machines {
            self.machines[*machine].stopping_since = Some(self.now);
        }
        while machines.iter().any(|it| self.machines[*it].runs()) {
            assert!(self.now < deadline, "the handover does not end");
            self.run_for(Millis(250));
            machines
                .iter()
                .for_each(|it| self.machines[*it].recovers_at = NEVER);
        }
    }

    fn boot(&mut self, machines: &[usize]) {
        machines
            .iter()
            .for_each(|it| self.machines[*it].recovers_at = self.now);
        self.run_for(Millis::seconds(3));
    }

    #[track_caller]
    fn expect_no_trace(&mut self) {
        self.expect(60, |it| it.is_protected() && it.outage().is_none());
        assert_eq!(self.stats.mirror_failovers, 0);
        assert!(
            self.state().kept_volumes.is_empty(),
            "{:?}",
            self.state().kept_volumes
        );
        assert!(
            self.state()
                .nodes
                .values()
                .all(|it| !it.draining && it.shutdown.is_none())
        );
    }
}

fn database_volumes(state: &State) -> Vec<u64> {
    let all = state.resources.values().flat_map(|it| it.instances());
    let mut ids = Vec::from_iter(all.map(|it| it.volume.unwrap().0));
    ids.sort_unstable();
    ids
}

#[test]
fn reboots_in_turn_hand_everything_over_and_copy_nothing_again() {
    let mut world = World::replicated();
    let (volumes, [.., third]) = (database_volumes(world.state()), world.sides());
    for machine in [0, 1, 2, 0, 1, 2] {
        world.shut_down(&[machine]);
        world.expect(5, |it| it.outage().is_none());
        world.run_for(Millis::seconds(200));
        assert!(!world.is_protected());
        world.boot(&[machine]);
    }
    world.expect_no_trace();
    assert!(world.stats.handovers >= 3);
    let mut alerts = world.state().team.incidents.keys().map(|it| it.kind());
    assert!(!alerts.any(|it| matches!(
        it,
        ProblemKind::Unprotected | ProblemKind::DatabaseUnprotected
    )));
    assert_eq!(
        (database_volumes(world.state()), world.sides()[2]),
        (volumes, third)
    );
    assert!(world.state().nodes.values().all(|it| it.flap_count == 0));
}

#[test]
fn replacements_wait_for_the_handover_of_a_volume_unless_it_is_stuck() {
    for is_stuck in [false, true] {
        let mut world = World::replicated();
        world.scale_to("web", 3, None);
        let [source, ..] = world.sides();
        if is_stuck {
            world.broken_mirror = Some(world.mirror().id);
            world.elect();
            world.expect(10, |it| it.mirror().is_unconfirmed);
        }
        let newest = |it: &World, service: &str| {
            let all = it.state().frontends.values();
            let all = all.filter(|it| it.service.as_str() == service);
            all.max_by_key(|it| it.placed_at).cloned().unwrap()
        };
        let [web, files] = ["web", "files"].map(|service| newest(&world, service).id);
        world.machines[source].stopping_since = Some(world.now);
        world.expect(20, |it| newest(it, "web").id != web);
        let restarted = newest(&world, "files");
        assert_eq!(restarted.id != files && restarted.healthy(), !is_stuck);
    }
}

#[test]
fn data_that_was_not_handed_over_waits_for_its_node_however_long() {
    for seconds in [100, 1_000] {
        let mut world = World::replicated();
        let [source, others @ ..] = world.sides();
        world.shut_down(&[0, 1, 2]);
        world.boot(&others);
        world.run_for(Millis::seconds(seconds));
        assert_eq!(world.state().mirrors.is_empty(), seconds > 300);
        world.boot(&[source]);
        world.expect(60, |it| it.is_protected() && it.outage().is_none());
        assert_eq!(
            (world.stats.mirror_failovers, world.sides()[0]),
            (0, source)
        );
    }
}

#[test]
fn a_node_that_shuts_down_after_the_quorum_has_is_awaited_too() {
    let mut world = World::replicated();
    let [source, others @ ..] = world.sides();
    world.shut_down(&others);
    world.elect_after(Millis::seconds(30));
    world.shut_down(&[source]);
    world.boot(&others);
    world.run_for(Millis::seconds(200));
    world.boot(&[source]);
    world.expect_no_trace();
}

#[test]
fn the_drain_of_a_user_outlasts_a_reboot_and_that_of_an_interrupted_stop_ends() {
    let mut world = World::replicated();
    let node = world.machines[0].node.unwrap();
    world.machines[0].stopping_since = Some(world.now);
    world.expect(5, |it| it.state().nodes[&node].draining);
    world.machines[0].stopping_since = None;
    world.expect_no_trace();

    world.shut_down(&[0]);
    world.submit(drain(node, true)).unwrap();
    world.boot(&[0]);
    world.expect(5, |it| it.state().nodes[&node].shutdown.is_none());
    assert!(world.state().nodes[&node].draining);
}

#[test]
fn after_a_power_cut_a_mirror_takes_over_unless_a_leader_has_doubted_it() {
    for is_doubted in [false, true] {
        let mut world = World::replicated();
        let [source, others @ ..] = world.sides();
        if is_doubted {
            world.broken_mirror = Some(world.mirror().id);
            world.elect();
            world.expect(10, |it| it.mirror().is_unconfirmed && !it.is_protected());
        }
        (0..3).for_each(|it| world.set_health(it, Health::Off, NEVER));
        world.elect_after(Millis::seconds(300));
        world.leader.observations.uptime = Some(Millis(0));
        world.boot(&others);
        world.run_for(Millis::seconds(330));
        assert_eq!(world.sides()[0], source, "a slow node loses its writes");
        world.run_for(Millis::seconds(15));
        assert_eq!(world.stats.mirror_failovers, u64::from(!is_doubted));
    }
}

#[test]
fn a_mirror_that_is_replaced_stays_until_its_successor_is_current() {
    for cause in ["failure", "drain", "loss"] {
        let mut world = World::replicated();
        let (old, [_, copy, third]) = (world.mirror().id, world.sides());
        match cause {
            "failure" => world.broken_mirror = Some(old),
            "drain" => drop(world.submit(drain(world.machines[copy].node.unwrap(), true))),
            _ => world.set_health(copy, Health::Off, NEVER),
        }
        world.expect(100, |it| it.sides()[1] == third);
        world.broken_mirror = Some(world.mirror().id);
        world.boot(&[copy]);
        world.run_for(Millis::seconds(100));
        assert!(
            world.state().kept_volumes[&old].complete_until.is_some(),
            "{cause}"
        );
        world.broken_mirror = None;
        world.expect(10, |it| it.mirror().phase == Phase::Current);
        assert!(!world.state().kept_volumes.contains_key(&old), "{cause}");
    }
}

/// With requests that nearly fill the machines, the order of the replacements decides.
#[test]
fn a_promised_survival_happens_on_full_machines() {
    let mut survivals = 0;
    for (count, web, files) in [
        (3, 20, 30),
        (2, 25, 35),
        (4, 15, 40),
        (5, 20, 20),
        (6, 12, 35),
    ] {
        for machine in 0..3 {
            let mut world = World::replicated();
            for (service, count, gib) in [("files", 1, files), ("web", count, web)] {
                world.scale_to(service, count, Some(gib << 30));
            }
            if world.is_protected() && world.outage().is_none() {
                world.survive(machine);
                survivals += 1;
            }
        }
    }
    assert!(survivals >= 6, "{survivals}");
}

#[test]
fn a_quarantine_keeps_no_service_off_the_node_with_its_data() {
    let mut world = World::replicated();
    let [source, copy, _] = world.sides();
    let node = &mut world.checked.state.nodes[&world.machines[copy].node.unwrap()];
    (node.flap_count, node.returned_at) = (6, Some(world.clocks.cluster));
    world.survive(source);
}

#[test]
fn the_copy_that_a_failover_leaves_expires_only_without_later_writes() {
    let mut world = World::replicated();
    let (id, [source, ..]) = (world.mirror().items[0].source, world.sides());
    world.survive(source);
    world.boot(&[source]);
    world.expect(30, |it| it.state().kept_volumes[&id].released.is_some());
    let mut kept = world.state().kept_volumes[&id].clone();
    assert_eq!(kept.expires(world.state()), None);
    kept.released.as_mut().unwrap().last_write = kept.snapshot_taken.unwrap();
    assert_eq!(kept.expires(world.state()), Some(kept.until));
}
