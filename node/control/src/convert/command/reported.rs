//! What workers report.

use fleet_model::{
    command::{BuildReport, Built, Report},
    frontend::{Exit, Phase},
    ids::{BuildId, FrontendId, NodeId},
};
use fleet_proto::stored::{self, build_report};

use crate::convert::{DecodeError, Stored, all, all_stored, optional, present};

impl Stored for Report {
    type Wire = stored::Report;

    fn to_stored(&self) -> Self::Wire {
        let Self {
            frontend,
            phase,
            address,
            pid,
            reason,
            exit,
        } = self;
        stored::Report {
            frontend: frontend.0,
            phase: phase.to_stored(),
            address: address.clone(),
            pid: *pid,
            reason: reason.clone(),
            exit: exit.as_ref().map(Exit::to_stored),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let stored::Report {
            frontend,
            phase,
            address,
            pid,
            reason,
            exit,
        } = wire;
        Ok(Self {
            frontend: FrontendId(frontend),
            phase: Phase::from_stored(phase)?,
            address,
            pid,
            reason,
            exit: optional(exit)?,
        })
    }
}

impl Stored for BuildReport {
    type Wire = stored::BuildReport;

    fn to_stored(&self) -> Self::Wire {
        let Self {
            build,
            node,
            attempt,
            holder,
            log,
            images,
            layers,
            end,
        } = self;
        let end = match end {
            Built::Artefact { digest, size } => {
                build_report::End::Artefact((digest.clone(), *size).to_stored())
            }
            Built::Images => build_report::End::OnlyImages(stored::Unit {}),
            Built::Failed { reason, output } => build_report::End::Failed(stored::BuildFailure {
                reason: reason.clone(),
                output: output.clone(),
            }),
        };
        stored::BuildReport {
            build: build.to_stored(),
            node: node.0,
            attempt: *attempt,
            holder: holder.0,
            log: log.as_ref().map(Stored::to_stored),
            images: all_stored(images),
            layers: all_stored(layers),
            end: Some(end),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let stored::BuildReport {
            build,
            node,
            attempt,
            holder,
            log,
            images,
            layers,
            end,
        } = wire;
        let end = match present(end, "report_build.end")? {
            build_report::End::Artefact(wire) => {
                let (digest, size) = Stored::from_stored(wire)?;
                Built::Artefact { digest, size }
            }
            build_report::End::OnlyImages(stored::Unit {}) => Built::Images,
            build_report::End::Failed(stored::BuildFailure { reason, output }) => {
                Built::Failed { reason, output }
            }
        };
        Ok(Self {
            build: BuildId::from_stored(build)?,
            node: NodeId(node),
            attempt,
            holder: NodeId(holder),
            log: optional(log)?,
            images: all(images)?,
            layers: all(layers)?,
            end,
        })
    }
}
