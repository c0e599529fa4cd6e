//! Flaws that the simulation must find. Each leaves out a step of the product, by changing what its
//! real code receives or returns.

use fleet_model::{
    Command, State,
    command::{Report, ResourceCommand},
    data::volume::Kind,
    process::{frontend::Phase, job::Jobs, replication::Mode},
    time::Millis,
};

use super::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    // Durable databases.
    ReportsLackEpoch,
    CommandsLackRevision,
    NoMarker,
    NoCheckpoint,
    WorkerReleasesPrimary,
    FailsOverInAnyMode,
    AdmitsAtStart,
    AwaitsAnyStandby,
    // Volumes.
    MoveLacksFinalPass,
    RestoreLoadsNothing,
    KeptVolumeIsDeleted,
    OfflineGrowthNeverEnds,
    RenameLeavesData,
    MirrorLacksFence,
    MirrorClaimsNewerData,
    HandoverLacksLastRound,
    // Processes and traffic.
    LeaseNeverEnds,
    StoppingCountsAsStopped,
    TimerForgetsItsRun,
    RoutesCountAsConfirmed,
    RequestsWakeNothing,
    VariablesReachAllEnvironments,
    // Memory.
    MemoryIsNotMeasured,
    KernelKnowsNoRank,
}

impl World {
    pub fn plant_in_observations(&mut self) {
        let (state, observations) = (&mut self.checked.state, &mut self.leader.observations);
        let ingresses = observations
            .ingresses
            .values_mut()
            .flat_map(|it| it.values_mut());
        match self.flaw {
            Some(Flaw::RoutesCountAsConfirmed) => {
                ingresses.for_each(|it| it.applied_route_version = state.route_version);
            }
            Some(Flaw::RequestsWakeNothing) => ingresses.for_each(|it| it.holding.clear()),
            Some(Flaw::ReportsLackEpoch) => {
                for it in observations.databases.values_mut().flatten() {
                    if let Some((resource, _)) = state.resource_process(it.report.process) {
                        it.report.condition.epoch = resource.replication.epoch;
                    }
                }
            }
            Some(Flaw::FailsOverInAnyMode) => {
                for (key, it) in &state.resources.clone() {
                    if !it.is_ready(state) && it.replication.standby.address.is_some() {
                        state.resources[key].replication.mode = Mode::InSync;
                    }
                }
            }
            _ => {}
        }
    }

    pub fn plant_in_command(&self, command: &mut Command) {
        if let Command::Resource(
            key,
            ResourceCommand::Replicate {
                expected_revision, ..
            },
        ) = command
            && let Some(resource) = self.state().resources.get(key)
            && self.flaw == Some(Flaw::CommandsLackRevision)
        {
            *expected_revision = resource.revision;
        }
    }

    pub fn plant_in_reports(&self, reports: &mut [Report]) {
        for report in reports.iter_mut().filter(|it| it.phase == Phase::Stopping) {
            let frontend = self.state().frontends.get(&report.frontend);
            let is_stateful = frontend.is_some_and(|it| it.service.as_str() == "store");
            if is_stateful && self.flaw == Some(Flaw::StoppingCountsAsStopped) {
                report.phase = Phase::Stopped;
            }
        }
    }

    pub fn plant_in_state(&mut self, before: &State, command: &Command) {
        let state = &mut self.checked.state;
        match (self.flaw, command) {
            (Some(Flaw::TimerForgetsItsRun), Command::Observe { .. })
                if state.jobs.active().next().is_none()
                    && before.jobs.active().next().is_some() =>
            {
                state.jobs = Jobs::default();
                for (key, timers) in &before.timers {
                    for (name, it) in timers {
                        state.timers[key][name].cursor = it.cursor.minus(Millis(1));
                    }
                }
            }
            (
                Some(Flaw::VariablesReachAllEnvironments),
                Command::SetVariables { environment, .. },
            ) => {
                for key in before.environments.keys() {
                    state.environments[key].variables =
                        state.environments[environment].variables.clone();
                }
            }
            (Some(Flaw::RenameLeavesData), Command::Rename(rename)) => {
                let renamed = state.named_volume(&rename.environment, &rename.to).cloned();
                if let Some(mut volume) = renamed.filter(|it| it.kind == Kind::Local) {
                    state.volumes.remove(&volume.id);
                    (volume.id.0, state.next_id) = (state.next_id, state.next_id + 1);
                    state.volumes.insert(volume.id, volume);
                }
            }
            _ => {}
        }
    }
}
