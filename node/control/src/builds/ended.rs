//! A build step has ended on a worker: that is committed, once what it made is here.

use std::time::Duration;

use fleet_model::{
    Command,
    build::BuildStep,
    command::{BuildReport, Built},
    ids::{BuildId, Digest, NodeId},
    plan::copies,
};
use fleet_proto::internal::{BuildEnded, Object, build_ended::End};
use prost::Message as _;
use tonic::Status;

use crate::{Context, context::Refused, convert::Stored};
use fleet_blobs::{receive::blocking, store};
use fleet_raft::MAX_PROPOSAL_BYTES;

/// Rest before what found no quorum is proposed again.
const RETRY: Duration = Duration::from_millis(200);

/// Commits what `node` reports.
///
/// # Errors
/// The refusal that ends its session, so that it sends everything anew.
pub(crate) async fn settle(
    context: &Context,
    node: NodeId,
    ended: BuildEnded,
) -> Result<(), Status> {
    let report = understood(context, node, ended)
        .map(|report| with_orphaned_layers(context, report))
        .map(within_limit)
        .ok_or_else(|| Status::invalid_argument("the end of a build step is unreadable"))?;
    while is_news(context, &report) {
        let made = match &report.end {
            Built::Artefact { digest, .. } => Some(digest),
            Built::Images | Built::Failed { .. } => None,
        };
        for digest in made
            .into_iter()
            .chain(report.log.as_ref().map(|log| &log.0))
            .chain(report.layers.iter().map(|layer| &layer.0))
        {
            if !is_here(context, digest).await? {
                let text =
                    format!("{digest}, which a build step is said to have made, is not here");
                return Err(Status::failed_precondition(text));
            }
        }
        match context.act(&Command::ReportBuild(report.clone())).await {
            Ok(_) | Err(Refused::Rejected(_)) => break,
            Err(error) => {
                tracing::debug!(%error, %node, "the end of a build step waits for a quorum");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
    Ok(())
}

/// Adds the layers that the worker did not send because a build had them that is now destroyed.
fn with_orphaned_layers(context: &Context, mut report: BuildReport) -> BuildReport {
    let state = context.snapshot();
    let stored = copies::layers(&state);
    for digest in report.images.iter().flat_map(|image| &image.layers) {
        if !stored.contains_key(digest)
            && report.layers.iter().all(|(sent, _)| sent != digest)
            && let Ok(Some(size)) = context.blobs.size(digest)
        {
            report.layers.push((digest.clone(), size));
        }
    }
    report
}

/// A report that does not fit into a log entry fails its build.
fn within_limit(report: BuildReport) -> BuildReport {
    const LIMIT: usize = MAX_PROPOSAL_BYTES - 1024;
    if report.to_stored().encoded_len() <= LIMIT {
        return report;
    }
    BuildReport {
        end: Built::Failed {
            reason: format!("the configurations of its images exceed {LIMIT} bytes; split the app"),
            output: Vec::new(),
        },
        images: Vec::new(),
        layers: Vec::new(),
        ..report
    }
}

/// Whether anybody still waits for this very attempt.
fn is_news(context: &Context, report: &BuildReport) -> bool {
    let state = context.snapshot();
    let due = state
        .builds
        .get(&report.build)
        .and_then(|build| build.due());
    let of = |step: &BuildStep| (step.node, step.attempt);
    due.is_some_and(|step| of(step) == (Some(report.node), report.attempt))
}

/// Looking starts its grace before collection anew.
async fn is_here(context: &Context, digest: &Digest) -> Result<bool, Status> {
    let (blobs, digest) = (context.blobs.clone(), digest.clone());
    let here = blocking(move || blobs.confirm(&digest)).await;
    here.map_err(|error: store::Error| Status::internal(error.to_string()))
}

fn understood(context: &Context, node: NodeId, ended: BuildEnded) -> Option<BuildReport> {
    let kept = |object: Object| Some((Digest::parse(&object.digest)?, object.size));
    let end = match ended.end? {
        End::Artefact(object) => {
            let (digest, size) = kept(object)?;
            Built::Artefact { digest, size }
        }
        End::OnlyImages(_) => Built::Images,
        End::Failed(failure) => Built::Failed {
            reason: failure.reason,
            output: failure.last_lines,
        },
    };
    Some(BuildReport {
        build: BuildId::parse(&ended.build_id)?,
        node,
        attempt: ended.attempt,
        holder: context.id(),
        log: ended.log.and_then(kept),
        end,
        images: ended
            .images
            .into_iter()
            .map(|image| Stored::from_stored(image).ok())
            .collect::<Option<_>>()?,
        layers: ended.layers.into_iter().map(kept).collect::<Option<_>>()?,
    })
}
