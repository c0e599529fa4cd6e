//! The properties of a resource that depend on the rest of the state.

use crate::{
    State, Time,
    build::image::Image,
    cluster::node::Lease,
    data::snapshot::{SourceKind, SourceName},
    data::{resource::Resource, volume::Volume},
    ids::NodeId,
    process::frontend::Phase,
    process::health::{START_ATTEMPTS, Times},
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

impl Resource {
    #[must_use]
    pub fn status(&self, state: &State) -> Status {
        let node = self
            .primary
            .process
            .as_ref()
            .and_then(|p| state.nodes.get(&p.node));
        if self.outage(state).is_some() || node.is_some_and(|node| node.lease == Lease::Lost) {
            return Status::Lost;
        }
        match &self.primary.process {
            None if self.primary.failures > 0 => Status::Failed,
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

    /// Whether the services and jobs that use it may start.
    #[must_use]
    pub fn is_ready(&self, state: &State) -> bool {
        self.status(state) == Status::Running
    }

    /// Returns why it is not ready, as the rest of a sentence that begins with its name.
    #[must_use]
    pub fn reason(&self, state: &State) -> Option<String> {
        if let Some(outage) = self.outage(state) {
            return Some(outage);
        }
        let Some(process) = &self.primary.process else {
            let failure = self
                .primary
                .last_failure
                .as_ref()
                .filter(|_| self.primary.failures > 0);
            return Some(failure.map_or("waits for a node".to_owned(), |failure| {
                format!(
                    "failed {}: {}",
                    Times(self.primary.failures),
                    failure.reason
                )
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
        let detail = process.stop_reason.as_ref();
        Some(match detail.unwrap_or(&process.observed.reason).as_str() {
            "" => format!("is {phase} on node {node}"),
            detail => format!("is {phase} on node {node}: {detail}"),
        })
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
        let failure = self.primary.last_failure.as_ref()?;
        (self.primary.failures >= START_ATTEMPTS && !self.is_ready(state)).then(|| {
            failure.explain(&format!(
                "resource {name} failed {}",
                Times(self.primary.failures)
            ))
        })
    }

    /// Returns until when the node of its data is expected back, if that node is lost.
    pub(crate) fn expected_back(&self, state: &State) -> Option<Time> {
        state.expected_back(self.data_node(state)?)
    }

    /// Returns the ways to continue without the node of its data, once that node was removed or is
    /// no longer expected back.
    pub(crate) fn advice(&self, state: &State, now: Time) -> Option<String> {
        self.outage(state)?;
        let (name, key) = (&self.key.name, &self.key.environment);
        let target = format!("-e {} -a {}", key.name, key.app);
        let is_over = self.expected_back(state).is_none_or(|until| until <= now);
        let source = SourceName {
            kind: SourceKind::Resource,
            name: name.to_string(),
        };
        let mut kept = state.kept_volumes_of(key);
        if kept.any(|kept| kept.doubt.is_some() && kept.source() == source) {
            return Some("data with its name was found: see `fleet kept`".to_owned());
        }
        let join = match self
            .data_node(state)
            .is_some_and(|it| state.nodes.contains_key(&it))
        {
            true => "",
            false => "it starts again when the machine with that disk joins; ",
        };
        let restore = state.moved_copy_advice(key, &source).or_else(|| {
            state.last_good_snapshot(key, &source)?;
            Some(format!("run `fleet snapshot restore --lost {target}`"))
        });
        let advice = is_over.then(|| match restore {
            Some(restore) => format!("if the node does not return, switch it off and {restore}"),
            None => format!(
                "it has no snapshot; if the node does not return, start without the data: `fleet \
                 resources destroy {name} --force {target}`"
            ),
        });
        Some(format!("{join}{}", advice?))
    }

    /// Returns why its data is unavailable, if the node that has it is lost or was removed.
    pub(crate) fn outage(&self, state: &State) -> Option<String> {
        state.volume_outage(self.data(state)?)
    }

    #[must_use]
    pub fn data<'a>(&self, state: &'a State) -> Option<&'a Volume> {
        state.volumes.get(&self.primary.volume?)
    }

    /// Returns the only node on which it can run, once its data is there.
    pub(crate) fn data_node(&self, state: &State) -> Option<NodeId> {
        self.data(state)?.node
    }

    /// Returns its container image, or `None` if it runs from the distribution packages that are
    /// installed on its node.
    #[must_use]
    pub fn image<'a>(&self, state: &'a State) -> Option<&'a Image> {
        let build = state.builds.get(&self.definition.build)?;
        build.pulled_image(self.definition.image.as_ref()?)
    }
}
