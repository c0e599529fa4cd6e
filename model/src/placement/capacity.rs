//! Compares the requests for CPU, memory and GPUs on a node with its capacity.
//!
//! A request is a reservation, not a limit. A service without requests fits on any node, and a node
//! that has not reported its capacity accepts any request for CPU and memory.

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
}

/// Whether a node has enough CPU, memory and GPUs for a request.
#[derive(Clone, Copy, Debug)]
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
        let mut sum = Self::default();
        let live = state.frontends_on(node).filter(|f| f.is_live());
        live.for_each(|frontend| sum.add(request_of(state, frontend)));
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

fn request_of(state: &State, frontend: &Frontend) -> Compute {
    request(state, &frontend.loaded, &frontend.service)
}

/// What each frontend of a service requests.
#[must_use]
pub fn request(state: &State, loaded: &LoadedKey, service: &ServiceName) -> Compute {
    let environment = state.environments.get(&loaded.environment);
    match (state.loaded.get(loaded), environment) {
        (Some(loaded), Some(environment)) => loaded.requests(service, &environment.settings),
        _ => Compute::default(),
    }
}
