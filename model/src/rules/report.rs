//! The reasons why the planner is waiting. `env describe`, `--wait` and events show the same text.

use std::{borrow::Cow, fmt};

use crate::manifest::Condition;
use crate::{
    Cause, Time,
    ids::{EnvironmentKey, MoveId, NodeId, ReleaseId, ResourceName, ServiceName},
    process::health::Times,
    rules::mass_failure::MassFailure,
    time::Millis,
};

/// A condition that the planner is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub environment: Option<EnvironmentKey>,
    /// The affected release, if any.
    pub release: Option<ReleaseId>,
    pub since: Time,
    pub reason: Reason,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Frontends are starting.
    Starting {
        service: ServiceName,
        healthy: u32,
        wanted: u32,
        /// Describes the oldest frontend that is not healthy.
        slowest: Option<String>,
    },
    /// The manifest's release command, such as a database migration, runs as this job.
    ReleaseCommand { job: String },
    /// An entry of `dependsOn` does not hold yet.
    Dependency {
        service: ServiceName,
        awaited: ServiceName,
        condition: Condition,
    },
    /// No node can take another frontend.
    NoNode {
        service: ServiceName,
        /// The desired count.
        wanted: u32,
        missing: u32,
        refusals: Vec<Refusal>,
        shortage: Option<Shortage>,
    },
    /// No node can take a job.
    NoNodeForJob { job: String, refusals: Vec<Refusal> },
    /// No node can take a resource.
    NoNodeForResource {
        resource: ResourceName,
        refusals: Vec<Refusal>,
    },
    /// A resource is not ready.
    Resource {
        resource: ResourceName,
        /// The reason, worded to follow "resource NAME".
        why: String,
        /// `false` if the resource is only starting or stopping.
        is_failing: bool,
    },
    /// A frontend must stop before its replacement starts, but no node can take the replacement.
    /// `why` is worded to follow the name in `frontend`.
    Stuck { frontend: String, why: String },
    /// Many workers were lost at once, so replacements are throttled.
    MassFailure {
        failure: MassFailure,
        /// The number of frontends that wait to be placed.
        held_back: u32,
    },
    /// A frontend failed, and the next start in its slot is delayed.
    BackOff {
        service: ServiceName,
        slot: u32,
        failures: u32,
        remaining: Millis,
        /// The reason of the last failure.
        last: Cause,
    },
    /// The incoming release does not have as many healthy frontends as it needs to replace the
    /// outgoing one.
    Warming { healthy: u32, wanted: u32 },
    /// Frontends are being replaced. `left` is the number that the outgoing release still has.
    Rolling {
        healthy: u32,
        wanted: u32,
        left: u32,
    },
    /// The guard period, in which a failure of the promoted release causes a rollback, has not
    /// ended.
    Guarding { remaining: Millis },
    /// The releases are being compared.
    Canary {
        percent: u32,
        status: String,
        numbers: String,
    },
    /// A promotion is being rolled back.
    Reverting {
        healthy: u32,
        wanted: u32,
        cause: String,
    },
    /// Live ingresses have not confirmed this version of the route table.
    Unconfirmed {
        route_version: u64,
        nodes: Vec<NodeName>,
    },
    /// An ingress does not report. The rollout continues, but `held` old frontends keep running
    /// because the ingress may still use its last table.
    SilentIngress { nodes: Vec<NodeName>, held: u32 },
    /// Requests in flight are draining.
    InFlight { frontends: u32, remaining: Millis },
    /// A stopping frontend is still finishing its work.
    SlowStop { frontend: String, grace: Millis },
    /// A new leader has no report from these ingresses yet.
    AwaitingReports { nodes: Vec<NodeName> },
    /// A worker runs the build step: it builds or pulls a build's images and runs its build
    /// commands.
    Building { node: NodeName },
    /// No worker can take the build step.
    NoBuilder { refusals: Vec<Refusal> },
    /// Control nodes are copying the artefact.
    Copies { have: u32, want: u32 },
    /// These nodes cannot store artefacts.
    DiskFull { nodes: Vec<NodeName> },
    /// Data moves to another node. `what` is a whole sentence.
    Move { id: MoveId, what: String },
    /// A snapshot or restore is in progress.
    Snapshot { what: String },
    /// The cluster starts no frontend until it is resumed.
    Paused,
}

/// The id and name of a node, for messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeName {
    pub id: NodeId,
    pub name: String,
}

/// The number of nodes that a placement filter rejected, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub nodes: u32,
    /// Worded to follow the number of nodes.
    pub why: Cow<'static, str>,
}

/// The memory of one frontend, and what the node with the most free memory lacks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    pub needed_bytes: u64,
    pub missing_bytes: u64,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [needed, missing] =
            [self.needed_bytes, self.missing_bytes].map(|it| it.div_ceil(1 << 20));
        write!(
            f,
            "each needs {needed} MiB, and the emptiest node lacks {missing} MiB for one"
        )
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starting {
                service,
                healthy,
                wanted,
                slowest,
            } => {
                write!(
                    f,
                    "{healthy} of {wanted} frontends of {service} are healthy"
                )?;
                slowest.iter().try_for_each(|what| write!(f, "; {what}"))
            }
            Self::NoNode {
                service,
                wanted,
                missing,
                refusals,
                shortage,
            } => {
                let placed = wanted.saturating_sub(*missing);
                write!(
                    f,
                    "no node can take {missing} more of {service}, {placed} of {wanted} are placed"
                )?;
                write_refusals(f, refusals)?;
                shortage.iter().try_for_each(|it| write!(f, "; {it}"))
            }
            Self::NoNodeForJob { job, refusals } => {
                write!(f, "no node can take job {job}")?;
                write_refusals(f, refusals)
            }
            Self::NoNodeForResource { resource, refusals } => {
                write!(f, "no node can take resource {resource}")?;
                write_refusals(f, refusals)
            }
            Self::Resource { resource, why, .. } => write!(f, "resource {resource} {why}"),
            Self::Stuck { frontend, why } => write!(f, "{frontend} {why}"),
            Self::MassFailure { failure, held_back } => {
                write!(f, "{failure}; {held_back} more are waiting")
            }
            Self::BackOff {
                service,
                slot,
                failures,
                remaining,
                last,
            } => write!(
                f,
                "{service} {slot} failed {} ({last}); next attempt in {remaining}",
                Times(*failures)
            ),
            Self::Warming { healthy, wanted } => {
                write!(f, "warming up: {healthy} of {wanted} frontends are healthy")
            }
            Self::Rolling {
                healthy,
                wanted,
                left,
            } => write!(
                f,
                "rolling: {healthy} of {wanted} new frontends are healthy, {left} old ones are left"
            ),
            Self::Canary {
                percent,
                status,
                numbers,
            } => write!(f, "canary at {percent} %, {status}: {numbers}"),
            Self::Guarding { remaining } => {
                write!(f, "checking the new release for {remaining} more")
            }
            Self::Reverting {
                healthy,
                wanted,
                cause,
            } => write!(
                f,
                "rolling back: {healthy} of {wanted} frontends are healthy again ({cause})"
            ),
            Self::Unconfirmed {
                route_version,
                nodes,
            } => {
                write!(
                    f,
                    "waiting for the ingress of {} to confirm route table {route_version}",
                    List(nodes)
                )
            }
            Self::SilentIngress { nodes, held } => write!(
                f,
                "the ingress of {} does not respond and may still use its last route table; \
                 {held} frontends keep running for it",
                List(nodes)
            ),
            Self::InFlight {
                frontends,
                remaining,
            } => write!(
                f,
                "requests in flight on {frontends} frontends may take {remaining} more"
            ),
            Self::SlowStop { frontend, grace } => {
                write!(
                    f,
                    "{frontend} is still stopping; its grace period is {grace}"
                )
            }
            Self::AwaitingReports { nodes } => {
                write!(
                    f,
                    "the new leader is waiting for a report from {}",
                    List(nodes)
                )
            }
            Self::ReleaseCommand { job } => write!(f, "the release command runs as job {job}"),
            Self::Dependency {
                service,
                awaited,
                condition,
            } => {
                let goal = match condition {
                    Condition::Started => "has started",
                    Condition::Healthy => "is healthy",
                    Condition::Completed => "has completed",
                };
                write!(f, "{service} starts when {awaited} {goal}")
            }
            Self::Building { node } => write!(f, "the build step runs on {}", node.name),
            Self::NoBuilder { refusals } => {
                f.write_str("no worker can take the build step")?;
                write_refusals(f, refusals)
            }
            Self::DiskFull { nodes } => write!(
                f,
                "the disk is full on {}; run `fleet node disk` there",
                List(nodes)
            ),
            Self::Move { what, .. } => f.write_str(what),
            Self::Snapshot { what } => write!(f, "waiting for {what}"),
            Self::Paused => {
                f.write_str("the cluster is paused; `fleet cluster resume` starts the apps")
            }
            Self::Copies { have, want } => {
                write!(f, "{have} of {want} control nodes have the artefact")
            }
        }
    }
}

/// Appends the number of nodes that each filter rejected.
pub(crate) fn write_refusals(f: &mut fmt::Formatter<'_>, refusals: &[Refusal]) -> fmt::Result {
    for (index, refusal) in refusals.iter().enumerate() {
        let separator = if index == 0 { ": " } else { ", " };
        write!(f, "{separator}{} {}", refusal.nodes, refusal.why)?;
    }
    Ok(())
}

struct List<'a>(&'a [NodeName]);

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, node) in self.0.iter().enumerate() {
            let separator = match index {
                0 => "",
                last if last + 1 == self.0.len() => " and ",
                _ => ", ",
            };
            write!(f, "{separator}{}", node.name)?;
        }
        Ok(())
    }
}
