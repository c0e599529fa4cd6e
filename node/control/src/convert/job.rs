//! Jobs and their commands.

use fleet_model::{
    Time,
    command::JobCommand,
    ids::{FrontendId, NodeId},
    job::{End, Job, JobOptions, JobSpec, Origin, Terminal},
    time::Millis,
};
use fleet_proto::stored::{
    self,
    job_command::{self, Kind},
    job_spec,
};

use super::{DecodeError, Stored, all, all_stored, optional, present, required};

impl Stored for Job {
    type Wire = stored::Job;

    fn to_stored(&self) -> Self::Wire {
        stored::Job {
            id: self.id.0,
            spec: Some(self.spec.to_stored()),
            release: self.release.to_stored(),
            release_name: self.release_name.clone(),
            user: self.user.to_stored(),
            created_ms: self.created.0,
            node: self.node.map(|node| node.0),
            started_ms: self.started.map(|time| time.0),
            pid: self.pid,
            stopping: self.stopping.clone(),
            end: self.end.as_ref().map(End::to_stored),
            revision: self.revision,
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            id: FrontendId(wire.id),
            spec: required(wire.spec, "job.spec")?,
            release: Stored::from_stored(wire.release)?,
            release_name: wire.release_name,
            user: wire.user.into(),
            created: Time(wire.created_ms),
            node: wire.node.map(NodeId),
            started: wire.started_ms.map(Time),
            pid: wire.pid,
            stopping: wire.stopping,
            end: optional(wire.end)?,
            revision: wire.revision,
        })
    }
}

impl Stored for End {
    type Wire = stored::job::End;

    fn to_stored(&self) -> Self::Wire {
        stored::job::End {
            at_ms: self.at.0,
            exit: self.exit.as_ref().map(Stored::to_stored),
            reason: self.reason.clone(),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            at: Time(wire.at_ms),
            exit: optional(wire.exit)?,
            reason: wire.reason,
        })
    }
}

impl Stored for JobSpec {
    type Wire = stored::JobSpec;

    fn to_stored(&self) -> Self::Wire {
        let options = self.options.clone();
        stored::JobSpec {
            environment: Some(self.environment.to_stored()),
            service: self.service.to_stored(),
            command: Some(self.command.to_stored()),
            origin: Some(self.origin.to_stored()),
            variables: options.variables,
            requests: Some(options.requests.to_stored()),
            limits: Some(options.limits.to_stored()),
            node_selector: options
                .node_selector
                .map(|labels| job_spec::Selector { labels }),
            node: options.node.map(|node| node.0),
            timeout_ms: options.timeout.map(|timeout| timeout.0),
            skip_entrypoint: options.skip_entrypoint,
            singleton: options.singleton,
            expand: options.expand,
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            environment: required(wire.environment, "job.environment")?,
            service: Stored::from_stored(wire.service)?,
            command: required(wire.command, "job.command")?,
            origin: required(wire.origin, "job.origin")?,
            options: JobOptions {
                variables: wire.variables,
                requests: required(wire.requests, "job.requests")?,
                limits: required(wire.limits, "job.limits")?,
                node_selector: wire.node_selector.map(|selector| selector.labels),
                node: wire.node.map(NodeId),
                timeout: wire.timeout_ms.map(Millis),
                skip_entrypoint: wire.skip_entrypoint,
                singleton: wire.singleton,
                expand: wire.expand,
            },
        })
    }
}

impl Stored for Origin {
    type Wire = job_spec::Origin;

    fn to_stored(&self) -> Self::Wire {
        match self.clone() {
            Self::Command { detached, terminal } => job_spec::Origin::OneOff(job_spec::OneOff {
                detached,
                terminal: terminal
                    .map(|Terminal { rows, columns }| job_spec::Terminal { rows, columns }),
            }),
            Self::Timer {
                name,
                scheduled,
                index,
            } => job_spec::Origin::Timer(job_spec::Timer {
                name,
                scheduled_ms: scheduled.map(|time| time.0),
                index,
            }),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(match wire {
            job_spec::Origin::OneOff(job_spec::OneOff { detached, terminal }) => Self::Command {
                detached,
                terminal: terminal
                    .map(|job_spec::Terminal { rows, columns }| Terminal { rows, columns }),
            },
            job_spec::Origin::Timer(timer) => Self::Timer {
                name: timer.name,
                scheduled: timer.scheduled_ms.map(Time),
                index: timer.index,
            },
        })
    }
}

impl Stored for JobCommand {
    type Wire = stored::JobCommand;

    fn to_stored(&self) -> Self::Wire {
        let placement = |(job, node): &(FrontendId, NodeId)| job_command::Placement {
            job: job.0,
            node: node.0,
        };
        let kind = match self {
            Self::Run { spec, release } => Kind::Run(job_command::Create {
                spec: Some(spec.to_stored()),
                release: release.clone(),
            }),
            Self::Stop(id) => Kind::Stop(id.0),
            Self::Place(items) => Kind::Place(job_command::Place {
                placements: items.iter().map(placement).collect(),
            }),
            Self::Expire(ids) => Kind::Expire(job_command::Expire {
                jobs: all_stored(ids),
            }),
        };
        stored::JobCommand { kind: Some(kind) }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let placement = |job_command::Placement { job, node }| (FrontendId(job), NodeId(node));
        Ok(match present(wire.kind, "job_command.kind")? {
            Kind::Run(run) => Self::Run {
                spec: Box::new(required(run.spec, "job_command.spec")?),
                release: run.release,
            },
            Kind::Stop(id) => Self::Stop(FrontendId(id)),
            Kind::Place(place) => {
                Self::Place(place.placements.into_iter().map(placement).collect())
            }
            Kind::Expire(expire) => Self::Expire(all(expire.jobs)?),
        })
    }
}
