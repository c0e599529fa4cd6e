//! The properties of a resource that depend on the rest of the state.

use crate::{
    State, Time,
    build::image::Image,
    cluster::node::Lease,
    data::{
        resource::{Definition, Instance, Resource},
        volume::Volume,
    },
    ids::NodeId,
    process::{
        frontend::Phase,
        health::{START_ATTEMPTS, Times},
        replication::Mode,
    },
    state::replay::Old,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It waits for a node.
    Pending,
    Starting,
    Running,
    Unhealthy,
    Stopping,
    /// Its last process failed, and the next one has not been placed.
    Failed,
    /// The node of its process is lost, or the node of its data is lost or was removed.
    Lost,
}

impl Instance {
    #[must_use]
    pub fn status(&self, state: &State) -> Status {
        let node = self.process.as_ref().and_then(|p| state.nodes.get(&p.node));
        if self.outage(state).is_some() || node.is_some_and(|node| node.lease == Lease::Lost) {
            return Status::Lost;
        }
        match &self.process {
            None if self.failures > 0 => Status::Failed,
            None => Status::Pending,
            Some(process) if process.stop_reason.is_some() => Status::Stopping,
            Some(process) => match process.observed.phase {
                Phase::Healthy => Status::Running,
                Phase::Unhealthy => Status::Unhealthy,
                Phase::Stopping => Status::Stopping,
                _ => Status::Starting,
            },
        }
    }

    /// Returns why it is not ready, as the rest of a sentence that begins with its name.
    #[must_use]
    pub fn reason(&self, state: &State) -> Option<String> {
        if let Some(outage) = self.outage(state) {
            return Some(outage);
        }
        let Some(process) = &self.process else {
            let failure = self.last_failure.as_ref().filter(|_| self.failures > 0);
            return Some(failure.map_or("waits for a node".to_owned(), |failure| {
                format!("failed {}: {}", Times(self.failures), failure.reason)
            }));
        };
        let phase = match self.status(state) {
            Status::Running => return None,
            Status::Lost => Phase::Lost,
            Status::Stopping => Phase::Stopping,
            _ => process.observed.phase.max(Phase::Fetching),
        };
        let node = state.nodes.get(&process.node);
        let node = node.map_or("?", |node| &node.name);
        let detail = process.observed.reason.to_string();
        Some(match process.stop_reason.as_deref().unwrap_or(&detail) {
            "" => format!("is {phase} on node {node}"),
            detail => format!("is {phase} on node {node}: {detail}"),
        })
    }

    /// Returns why its data is unavailable, if the node that has it is lost or was removed.
    pub(crate) fn outage(&self, state: &State) -> Option<String> {
        state.volume_outage(self.data(state)?)
    }

    #[must_use]
    pub fn data<'a>(&self, state: &'a State) -> Option<&'a Volume> {
        state.volumes.get(&self.volume?)
    }

    /// Returns the only node on which it can run, once its data is there.
    pub(crate) fn data_node(&self, state: &State) -> Option<NodeId> {
        self.data(state)?.node
    }

    /// Returns the name of the node that has its data, or an empty string.
    #[must_use]
    pub fn node_name<'a>(&self, state: &'a State) -> &'a str {
        self.data(state).map_or("", |volume| &volume.node_name)
    }
}

impl Resource {
    #[must_use]
    pub fn status(&self, state: &State) -> Status {
        match self.primary.status(state) {
            Status::Running if self.is_sealed || !self.replication.mode.serves() => {
                Status::Starting
            }
            status => status,
        }
    }

    /// Like [`Instance::reason`], for the resource as its clients see it.
    #[must_use]
    pub fn reason(&self, state: &State) -> Option<String> {
        let (primary, standby) = (
            self.primary.node_name(state),
            self.replication.standby.node_name(state),
        );
        match self.replication.mode {
            Mode::Comparing if self.instances().all(|it| it.outage(state).is_some()) => {
                Some(format!(
                    "waits for its servers on nodes {primary} and {standby}, of which neither responds"
                ))
            }
            Mode::Comparing => Some(format!(
                "waits for its servers on nodes {primary} and {standby}, to find the newer copy; \
                 to continue with the one that runs: {}",
                self.force_command()
            )),
            _ if self.outage(state).is_some() && !standby.is_empty() => Some(format!(
                "has its primary on node {primary}, which does not respond, and its standby cannot take over"
            )),
            _ if state.resources_sleep(&self.key.environment) => {
                Some("sleeps with its preview".to_owned())
            }
            _ if self.is_sealed => Some("is being upgraded, and admits no clients".to_owned()),
            mode => self
                .primary
                .reason(state)
                .or_else(|| (!mode.serves()).then(|| "is changing its primary".to_owned())),
        }
    }

    fn force_command(&self) -> String {
        let (name, key) = (&self.key.name, &self.key.environment);
        format!(
            "`fleet resources switchover {name} --force {}`",
            key.flags()
        )
    }

    /// Describes what a forced switchover may lose.
    #[must_use]
    pub fn loss_by_force(&self, state: &State) -> String {
        let replication = &self.replication;
        let node = replication.standby.node_name(state);
        match replication.mode {
            Mode::Comparing => "the other copy may have newer commits".to_owned(),
            mode if mode.waits() && mode != Mode::Joining => {
                format!("the standby on node {node} may lack asynchronous commits")
            }
            _ => format!(
                "the standby on node {node} may lack the commits since {}",
                replication.complete_until.utc()
            ),
        }
    }

    /// The [outage](Instance::outage) of the primary.
    pub(crate) fn outage(&self, state: &State) -> Option<String> {
        self.primary.outage(state)
    }

    /// The volume of the primary.
    #[must_use]
    pub fn data<'a>(&self, state: &'a State) -> Option<&'a Volume> {
        self.primary.data(state)
    }

    /// Whether the services and jobs that use it may start.
    #[must_use]
    pub fn is_ready(&self, state: &State) -> bool {
        self.status(state) == Status::Running
    }

    /// Returns why a release or job stops waiting for it: its data is unavailable, or it has used
    /// up its start attempts.
    pub(crate) fn failure(&self, state: &State) -> Option<String> {
        let name = &self.key.name;
        // This text is stored and can outlive the outage, so it must not advise giving up the data.
        if let Some(volume) = self.data(state).filter(|_| self.outage(state).is_some()) {
            return Some(format!(
                "resource {name} was unavailable, because node {} did not respond; try again when \
                 `fleet resources` shows it as running",
                volume.node_name
            ));
        }
        // The standby tries a changed definition first.
        let is_updating = self.primary.is_outdated();
        let instance = if is_updating {
            &self.replication.standby
        } else {
            &self.primary
        };
        let failure = instance.last_failure.as_ref()?;
        (instance.failures >= START_ATTEMPTS && instance.status(state) != Status::Running).then(
            || {
                failure.explain(&format!(
                    "resource {name} failed {}",
                    Times(instance.failures)
                ))
            },
        )
    }

    /// Returns until when the node of its data is expected back, if that node is lost.
    pub(crate) fn expected_back(&self, state: &State) -> Option<Time> {
        state.expected_back(self.primary.data_node(state)?)
    }
}

impl Definition {
    /// Records what its image contains. A tag can be `latest`, or the version of an extension.
    pub(crate) fn examined(mut self, state: &State) -> Self {
        let image = self
            .image(state)
            .filter(|_| !state.replays(Old::UNEXAMINED_IMAGES));
        if let Some((image, engine)) = image.zip(self.engine()) {
            // A version of a Debian package can begin with an epoch, as in `1:11.4.2+maria~ubu2404`.
            let version = image.variable(engine.version_variable());
            let version = version.as_deref().and_then(|it| it.rsplit(':').next());
            let series = version.map(|it| engine.series(it));
            self.image_version = series
                .filter(|it| (1..16).contains(&it.len()))
                .map(str::to_owned);
            // In github.com/docker-library/postgres, only the Alpine images are built from a checked source.
            let is_debian = image
                .variable("PATH")
                .is_some_and(|it| it.contains("/usr/lib/postgresql/"));
            let is_alpine = image.variable("PG_SHA256").is_some();
            self.uses_musl = (is_debian != is_alpine).then_some(is_alpine);
        }
        self
    }

    /// Returns its container image, or `None` if it runs from the distribution packages that are
    /// installed on its node.
    #[must_use]
    pub fn image<'a>(&self, state: &'a State) -> Option<&'a Image> {
        let build = state.builds.get(&self.build)?;
        build.pulled_image(self.image.as_ref()?)
    }
}
