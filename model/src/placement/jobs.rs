//! Chooses the node for a job. The node must pass the same filters as for a frontend of the job's
//! service. In addition, the node must support jobs, and must be the node that the job names, if it
//! names one.

use std::borrow::Cow;

use super::{
    Candidate, Placer, affinity,
    capacity::{Fit, Requested},
    choice::Demand,
    volumes::VolumeNeeds,
};
use crate::{
    State, Time, build::image::Image, cluster::node::Node, ids::NodeId, manifest::Service,
    process::job::Job, rules::report::Refusal,
};

struct Requirements<'a> {
    job: &'a Job,
    service: Option<Service>,
    image: Option<&'a Image>,
    needs: VolumeNeeds<'a>,
}

impl<'a> Requirements<'a> {
    fn of(state: &'a State, job: &'a Job) -> Self {
        let name = &job.spec.service;
        let manifest = job.manifest(state);
        let needs = VolumeNeeds::of(state, &job.spec.environment, manifest.as_deref(), name);
        let mut service = manifest.and_then(|manifest| manifest.services.get(name).cloned());
        if let (Some(service), Some(labels)) = (&mut service, &job.spec.options.node_selector) {
            service.node_selector.clone_from(labels);
        }
        let image = job.build(state).and_then(|build| build.image_of(name));
        Self {
            job,
            service,
            image,
            needs,
        }
    }

    fn refusal(&self, node: &Node, fits: Fit, now: Time) -> Option<Cow<'static, str>> {
        let general = || self.general_refusal(node, fits, now).map(Cow::Borrowed);
        self.needs.refusal(node).or_else(general)
    }

    fn general_refusal(&self, node: &Node, fits: Fit, now: Time) -> Option<&'static str> {
        if self.job.spec.options.node.is_some_and(|id| id != node.id) {
            return Some("are not the node it must run on");
        }
        let candidate = Candidate {
            node,
            now,
            service: self.service.as_ref(),
            images: self.image.as_slice(),
            fits,
            // The limit of one frontend per node for `agent` services does not apply to jobs.
            has_same_agent: false,
            outlasts_drain: self.needs.outlasts_drain(node, now),
            has_its_data: self.needs.is_tied_to(node),
        };
        candidate.refusal()
    }
}

/// Checks a planned placement again when it is applied.
pub(crate) fn admits(state: &State, job: &Job, node: NodeId) -> bool {
    state.nodes.get(&node).is_some_and(|node| {
        let fits = Requested::on(state, node.id).has_capacity(node, job.spec.options.requests);
        Requirements::of(state, job)
            .refusal(node, fits, state.now)
            .is_none()
    })
}

impl Placer<'_> {
    /// Chooses a node for a job, and adds the job to that node's process count and requested
    /// resources. Prefers nodes with disk space and memory, then those with the service's affinity
    /// labels, then those with the fewest processes.
    ///
    /// # Errors
    /// How many nodes each filter rejected, if none is left.
    pub fn place_job(&mut self, job: &Job) -> Result<NodeId, Vec<Refusal>> {
        let requirements = Requirements::of(self.state, job);
        let (now, service) = (self.now, requirements.service.as_ref());
        let demand = Demand {
            compute: job.spec.options.requests,
            memory_bytes: job.spec.options.requests.memory_bytes.or_else(|| {
                super::capacity::expected_bytes(self.state, &job.release_key(), &job.spec.service)
            }),
            new_bytes: requirements.needs.new_bytes,
        };
        self.assign(
            demand,
            |node, fits| requirements.refusal(node, fits, now),
            |placer, node| {
                (
                    placer.shortage(node, demand),
                    affinity(service, node),
                    placer.processes_on(node),
                )
            },
        )
    }
}
