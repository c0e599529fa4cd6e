//! Compares the requests for CPU, memory and GPUs on a node with its capacity.
//!
//! A request is a reservation, not a limit. A node that has not reported its capacity accepts any
//! request for CPU and memory.
//!
//! Memory has a second, soft bound: the [expected](expected_bytes) sizes should fit in what the node
//! offers. Only the planner checks that, and exceeds it where waiting would be worse.

use crate::{
    State,
    cluster::node::Node,
    ids::{LoadedKey, NodeId, ServiceName},
    manifest::Compute,
    process::frontend::Frontend,
};

/// The sum of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requested {
    pub cpu_millicores: u64,
    pub memory_bytes: u64,
    pub gpus: u64,
    /// The measured memory of the frontends that request none.
    pub measured_bytes: u64,
}

/// Whether a node has enough CPU, memory and GPUs for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fit {
    pub cpu: bool,
    pub memory: bool,
    pub gpus: bool,
}

impl Fit {
    pub(super) const ALL: Self = Self {
        cpu: true,
        memory: true,
        gpus: true,
    };
}

impl Requested {
    /// Returns the sum for a node's frontends that have not ended and are not lost, its active jobs
    /// and its resources. A resource reserves its limits, also while its process is being
    /// restarted.
    #[must_use]
    pub fn on(state: &State, node: NodeId) -> Self {
        let Some(sizes) = state.cached_sizes(node) else {
            return Self::counting(state, node, |_| true);
        };
        let [cpu_millicores, memory_bytes, gpus, measured_bytes] =
            sizes.map(|it| it.try_into().unwrap_or(u64::MAX));
        let frontends = Self {
            cpu_millicores,
            memory_bytes,
            gpus,
            measured_bytes,
        };
        frontends.with_others(state, node)
    }

    /// Like [`Self::on`], with only some frontends.
    pub(super) fn counting(
        state: &State,
        node: NodeId,
        counts: impl Fn(&Frontend) -> bool,
    ) -> Self {
        let mut sum = Self::default();
        for it in state
            .frontends_on(node)
            .filter(|f| f.is_live() && counts(f))
        {
            let (request, bytes) = size(state, &it.loaded, &it.service);
            sum.add_sized(request, bytes);
        }
        sum.with_others(state, node)
    }

    /// Adds the jobs and the resources of a node.
    fn with_others(self, state: &State, node: NodeId) -> Self {
        let mut sum = self;
        for job in state.jobs.active_on(node) {
            sum.add(job.spec.options.requests);
        }
        for resource in state
            .resources
            .values()
            .filter(|r| r.instances().any(|it| it.node == Some(node)))
        {
            sum.add(resource.definition.limits);
        }
        sum
    }

    pub(super) fn add(&mut self, request: Compute) {
        // Users can request arbitrarily large values.
        let (cpu, memory) = (request.cpu_millicores, request.memory_bytes);
        let add = |sum: u64, more: u64| sum.saturating_add(more);
        self.cpu_millicores = add(self.cpu_millicores, u64::from(cpu.unwrap_or(0)));
        self.memory_bytes = add(self.memory_bytes, memory.unwrap_or(0));
        self.gpus = add(self.gpus, request.gpus.unwrap_or(0).into());
    }

    /// `bytes` count if the request has no memory.
    pub(super) fn add_sized(&mut self, request: Compute, bytes: Option<u64>) {
        self.add(request);
        if request.memory_bytes.is_none() {
            self.measured_bytes = self.measured_bytes.saturating_add(bytes.unwrap_or(0));
        }
    }

    /// Returns the memory that the processes of `node` are expected to use.
    #[must_use]
    pub fn expected_bytes(self, node: &Node) -> u64 {
        let undeclared = node.memory.map_or(0, |it| it.undeclared_bytes);
        self.memory_bytes
            .saturating_add(self.measured_bytes)
            .saturating_add(undeclared)
    }

    /// Returns by how much `bytes` more would exceed what `node` offers.
    pub(crate) fn shortage(self, node: &Node, bytes: u64) -> u64 {
        let offered = node.memory.map_or(u64::MAX, |it| it.offered_bytes());
        self.expected_bytes(node)
            .saturating_add(bytes)
            .saturating_sub(offered)
    }

    /// Leaves out what processes can share.
    pub(super) fn overcommitted(self) -> Self {
        Self {
            gpus: self.gpus,
            ..Self::default()
        }
    }

    /// Checks whether `request` fits on `node` in addition to this sum.
    pub(super) fn has_capacity(self, node: &Node, request: Compute) -> Fit {
        let gpus = request.gpus.filter(|gpus| *gpus > 0);
        let gpus = gpus.is_none_or(|gpus| self.gpus + u64::from(gpus) <= node.gpus().into());
        let Some(facts) = &node.facts else {
            return Fit { gpus, ..Fit::ALL };
        };
        let fits = |total: u64, used: u64, requested: u64| {
            requested == 0 || total == 0 || used.saturating_add(requested) <= total
        };
        let cpu = u64::from(request.cpu_millicores.unwrap_or(0));
        let memory = request.memory_bytes.unwrap_or(0);
        Fit {
            cpu: fits(facts.cpu_millicores, self.cpu_millicores, cpu),
            memory: fits(facts.memory_bytes, self.memory_bytes, memory),
            gpus,
        }
    }
}

/// The free memory that a process of unknown size prefers.
pub(crate) const UNKNOWN_BYTES: u64 = 256 << 20;

/// Returns the memory of each frontend of a service: the requested, or else the measured.
#[must_use]
pub fn expected_bytes(state: &State, loaded: &LoadedKey, service: &ServiceName) -> Option<u64> {
    size(state, loaded, service).1
}

/// What each frontend of a service requests.
#[must_use]
pub fn request(state: &State, loaded: &LoadedKey, service: &ServiceName) -> Compute {
    size(state, loaded, service).0
}

/// Returns [`request`] and [`expected_bytes`].
pub(crate) fn size(
    state: &State,
    key: &LoadedKey,
    service: &ServiceName,
) -> (Compute, Option<u64>) {
    let found = (state.loaded.get(key)).zip(state.environments.get(&key.environment));
    let size = found.map(|(loaded, it)| loaded.size(service, &it.settings));
    size.unwrap_or_default()
}
