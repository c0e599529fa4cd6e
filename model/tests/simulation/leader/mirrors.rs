//! The leader's tasks for mirrors and for DNS, and the check of a fail-over. A round is atomic here,
//! which the tests of `fleet-images` show for the real one.

use std::collections::BTreeMap;

use fleet_model::{
    Command, State, Time,
    command::{MirrorStep, MoveStep, ProtectionChange},
    data::mirror::{Item, MAX_LOSS, Mirror, ROUND_INTERVAL},
    ids::VolumeId,
    plan::{addresses, mirrors::Rounds},
    time::Millis,
};

use crate::simulation::ledger::is_handed_over;
use crate::simulation::{commands::Actor, flaws::Flaw, worker::directory, world::World};

/// For each mirror: its items, what the leader knows, and the true time of its next round.
pub(super) type All = BTreeMap<VolumeId, (Vec<Item>, Rounds, Time)>;

#[test]
fn a_long_first_round_after_a_short_failure_is_no_gap() {
    use crate::simulation::script::{Setup, Topic};
    let mut world = World::new(Setup::new(Topic::Protection.seed(0)), None);
    world.set_up();
    world.submit(ProtectionChange::Set { on: true }.into());
    assert!(world.run_until(Millis::seconds(30), |it| !it.state().mirrors.is_empty()));
    let mut mirror = world.state().mirrors.values().next().unwrap().clone();
    (mirror.phase, mirror.failure) = (fleet_model::data::mirror::Phase::Filling, None);
    let (mut rounds, later) = (Rounds::new(Time(0)), Time(600_000));
    rounds.failed("not fenced yet".to_owned(), false, Time(0), Time(5));
    assert_eq!(rounds.step(world.state(), &mirror, later), None);
    let reason = "the disk is full".to_owned();
    rounds.failed(reason.clone(), false, Time(1_000), later);
    assert_eq!(
        rounds.step(world.state(), &mirror, later),
        Some(MirrorStep::Lagging { reason })
    );
}

impl World {
    pub(super) fn copy_mirrors(&mut self) {
        let (mut before, time) = (std::mem::take(&mut self.leader.rounds), self.now);
        for it in self.state().mirrors.clone().values() {
            let known = before.remove(&it.id).filter(|known| known.0 == it.items);
            let (items, mut rounds, mut due) =
                known.unwrap_or((it.items.clone(), Rounds::new(time), self.now));
            let handover = it
                .awaiting_last_round(self.state())
                .map(|it| (it.id, it.revision));
            if (due <= self.now || handover.is_some()) && it.can_copy(self.state()) {
                due = self.now.plus(ROUND_INTERVAL);
                let is_skipped =
                    handover.is_some() && self.flaw == Some(Flaw::HandoverLacksLastRound);
                let (reason, is_broken) = ("a fault".to_owned(), self.broken_mirror == Some(it.id));
                let step = if !is_broken && (is_skipped || self.round(it).is_some()) {
                    rounds.completed(time, time, Millis(50));
                    MoveStep::Switch
                } else {
                    rounds.failed(reason.clone(), is_broken, time, time);
                    MoveStep::Interrupted { reason }
                };
                if let Some((id, revision)) = handover {
                    self.commit_unreliably(super::copies::move_step(id, revision, step));
                }
            }
            let is_connected = it.source_node(self.state()).is_some_and(|it| {
                self.leader
                    .observations
                    .has_recent_heartbeat(it.id, self.clocks.cluster)
            });
            let step = match it.is_closing() {
                true => self.close(it),
                false => rounds.step(self.state(), it, time).filter(|_| is_connected),
            };
            self.leader.rounds.insert(it.id, (items, rounds, due));
            let Some(step) = step else { continue };
            let (id, expected_revision) = (it.id, it.revision);
            let command = Command::from(ProtectionChange::Mirror {
                id,
                expected_revision,
                step,
            });
            self.commit_unreliably(command);
        }
        if let Some(dns) = &self.state().cluster.dns {
            let reported =
                |node: fleet_model::ids::NodeId| Some(vec![[192, 0, 2, node.0 as u8].into()]);
            let addresses = addresses::owners(self.state(), &dns.addresses, reported);
            if addresses != dns.addresses {
                self.commit(
                    Actor::Leader,
                    ProtectionChange::RecordDns {
                        addresses,
                        failure: None,
                    }
                    .into(),
                );
            }
        }
    }

    fn commit_unreliably(&mut self, command: Command) {
        if self.fails(4) {
            let at = self.after(0, 20_000);
            self.leader.late.push((at, command.clone()));
        }
        if !self.fails(4) {
            self.commit(Actor::Leader, command);
        }
    }

    /// Returns the machine of the copies, which has then renamed their bases.
    fn open_copies(&mut self, it: &Mirror) -> Option<usize> {
        let machine = self.reach(it.node(self.state())?.id)?;
        let (state, disk) = (&self.checked.state, &mut self.machines[machine].worker.disk);
        for (copy, base) in &it.bases {
            if let Some(files) = disk.files.remove(&directory(state, *base)) {
                disk.files.insert(directory(state, *copy), files);
                disk.rounds
                    .insert(directory(state, it.id), (it.bases_until?, Time(0)));
            }
        }
        Some(machine)
    }

    fn round(&mut self, it: &Mirror) -> Option<()> {
        let (from, to) = (it.source_node(self.state())?.id, self.open_copies(it)?);
        let orders = &self.machines[self.reach(from)?].worker.orders;
        let is_fenced = it
            .items
            .iter()
            .all(|it| orders.mirror_of(it.source).is_some());
        let files = it.items.iter().map(|it| self.read(from, it.source));
        let files = files.collect::<Option<Vec<_>>>()?;
        (is_fenced && !self.fails(10)).then_some(())?;
        let key = directory(self.state(), it.id);
        let times = (self.clocks.cluster, self.now);
        let is_first = self.machines[to]
            .worker
            .disk
            .rounds
            .insert(key, times)
            .is_none();
        for (item, files) in it.items.iter().zip(files) {
            if is_first || self.flaw != Some(Flaw::MirrorClaimsNewerData) {
                *self.files(to, item.copy) = files;
            }
        }
        Some(())
    }

    fn close(&mut self, it: &Mirror) -> Option<MirrorStep> {
        let machine = self.open_copies(it)?;
        let disk = &self.machines[machine].worker.disk;
        let until = disk
            .rounds
            .get(&directory(self.state(), it.id))
            .map(|it| it.0);
        Some(MirrorStep::Closed { until })
    }

    /// When a mirror has taken over, no process writes to its sources, and it has all their writes but
    /// those of the last [`MAX_LOSS`]. The sources still owe theirs.
    pub fn check_fail_over(&mut self, before: &State, mirror: VolumeId) {
        let it = &before.mirrors[&mirror];
        let has_taken_over = !self.state().mirrors.contains_key(&mirror)
            && self.state().volumes.contains_key(&mirror);
        let Some(machine) = it
            .node(before)
            .and_then(|it| self.machine_of(it.id))
            .filter(|_| has_taken_over)
        else {
            return;
        };
        if is_handed_over(self.state(), mirror) {
            self.stats.handovers += 1;
            return;
        }
        let source = it.source_node(before).and_then(|it| self.machine_of(it.id));
        let has_shut_down = source.is_some_and(|it| self.machines[it].has_shut_down);
        let (_, copied_at) = self.machines[machine].worker.disk.rounds[&directory(before, mirror)];
        for item in &it.items {
            let running = self
                .machines
                .iter()
                .filter(|it| it.runs() && it.node.is_some());
            for (id, process) in running.flat_map(|it| &it.worker.processes) {
                let is_user = process.program.volumes.iter().any(|it| it.0 == item.source);
                assert!(!is_user || !process.is_running(), "{id} is a second writer");
            }
            let owed = self.ledger.owed.get(&directory(before, item.source));
            let (old, lost): (Vec<u64>, Vec<u64>) = owed
                .into_iter()
                .flatten()
                .partition(|it| self.ledger.time_of(**it) < copied_at);
            assert!(
                !has_shut_down || lost.is_empty(),
                "a shutdown has lost the writes {lost:?}"
            );
            let lost = lost
                .last()
                .map(|it| self.ledger.time_of(*it).since(copied_at));
            assert!(
                lost <= Some(MAX_LOSS),
                "the mirror lacks the writes of {lost:?}"
            );
            self.ledger.owed.insert(directory(before, item.copy), old);
        }
        self.stats.mirror_failovers += 1;
    }
}
