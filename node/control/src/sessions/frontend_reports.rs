//! Commits what a worker reports about its frontends, in batches that fit into a log entry.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use fleet_model::{
    Command, State,
    command::Report,
    ids::NodeId,
    process::assignment::FrontendStatus,
    process::frontend::{Exit, Phase},
    rules::write_only::Mask,
};
use fleet_raft::{MAX_PROPOSAL_BYTES, ProposeError};
use fleet_wire::Wire as _;
use tokio::sync::mpsc;

use crate::{context::Context, errors::CommandError};

/// The delay before a batch that found no quorum is proposed again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A batch ends when it reaches this size. The other half of the log entry is left for the report
/// that crosses the limit, and for framing.
const BATCH_BYTES: usize = MAX_PROPOSAL_BYTES / 2;

/// The size limit of a reason or a line of output, which can quote a command or path of any length.
const MAX_TEXT_BYTES: usize = 4096;

/// Commits observations (encoded [`FrontendStatus`] values) in order. Retries for as long as the
/// session, the worker's connection to this node, lasts.
pub(super) async fn record(
    context: &Context,
    node: NodeId,
    mut observations: mpsc::UnboundedReceiver<Vec<Bytes>>,
) {
    while let Some(mut observed) = observations.recv().await {
        while let Ok(more) = observations.try_recv() {
            observed.extend(more);
        }
        let statuses = observed.iter().filter_map(|bytes| decode(node, bytes));
        let mut pending = {
            let state = context.local_state();
            let reports = statuses.map(|it| report(masked(&state, it)));
            Report::without_passed_steps(&state, reports)
        };
        while let Some(reports) = next_batch(&context.local_state(), node, &mut pending) {
            commit(context, node, reports).await;
        }
    }
}

async fn commit(context: &Context, node: NodeId, mut reports: Vec<Report>) {
    loop {
        let command = Command::Observe {
            node,
            reports: reports.clone(),
        };
        match context.propose(&command).await {
            Ok(_) | Err(CommandError::Rejected(_)) => return,
            Err(CommandError::NotProposed(error @ ProposeError::TooLarge { .. })) => {
                tracing::error!(%error, %node, "dropped an observation");
                return;
            }
            Err(error) => tracing::debug!(%error, %node, "an observation waits for a quorum"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
        // Drop the reports that no longer change anything, because a proposal that timed out may
        // have been committed.
        match next_batch(&context.local_state(), node, &mut reports.into()) {
            Some(rest) => reports = rest,
            None => return,
        }
    }
}

/// Takes the reports for one log entry from `pending`, skipping those that change nothing.
fn next_batch(state: &State, node: NodeId, pending: &mut VecDeque<Report>) -> Option<Vec<Report>> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    let mut changed = BTreeSet::new();
    while bytes < BATCH_BYTES
        && let Some(report) = pending.pop_front()
    {
        // `state` is out of date for a frontend that an earlier report of this batch changes.
        if changed.contains(&report.frontend) || report.changes_state(state, node) {
            changed.insert(report.frontend);
            bytes += report.encode().len();
            batch.push(report);
        }
    }
    (!batch.is_empty()).then_some(batch)
}

/// Skips an invalid status, so that it does not affect the other frontends. `Lost` counts as
/// invalid, because only the control plane declares a frontend lost.
fn decode(node: NodeId, bytes: &[u8]) -> Option<FrontendStatus> {
    FrontendStatus::decode(bytes)
        .inspect_err(|error| tracing::warn!(%error, %node, "ignored an invalid frontend status"))
        .ok()
        .filter(|status| status.phase != Phase::Lost)
}

fn masked(state: &State, mut status: FrontendStatus) -> FrontendStatus {
    if !status.reason.detail.is_empty() || status.exit.is_some() {
        let mask = Mask::of_process(state, status.id);
        let output = status.exit.iter_mut().flat_map(|it| &mut it.output);
        (output.chain([&mut status.reason.detail])).for_each(|it| *it = mask.apply(it));
    }
    status
}

fn report(mut status: FrontendStatus) -> Report {
    status.reason.detail = truncated(status.reason.detail);
    Report {
        frontend: status.id,
        phase: status.phase,
        address: Some(status.address).filter(|address| !address.is_empty()),
        ports: status.ports,
        listens: status.listens,
        home_status: status.home_status,
        pid: status.pid,
        reason: status.reason,
        exit: status.exit.map(|exit| Exit {
            output: exit.output.into_iter().map(truncated).collect(),
            ..exit
        }),
    }
}

fn truncated(mut text: String) -> String {
    if text.len() > MAX_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use fleet_model::ids::FrontendId;

    use super::*;
    use crate::{sessions::assignments::tests::state, store::codec};

    const NODE: NodeId = NodeId(1);

    fn status(phase: Phase) -> FrontendStatus {
        FrontendStatus::new(FrontendId(1), phase)
    }

    #[test]
    fn a_worker_cannot_report_a_frontend_as_lost() {
        assert!(decode(NODE, &status(Phase::Failed).encode()).is_some());
        assert!(decode(NODE, &status(Phase::Lost).encode()).is_none());
    }

    #[test]
    fn batches_fit_into_a_log_entry_and_keep_all_reports_in_order() {
        let state = state("web");
        for (count, characters, lines) in [(100_000, 0, 0), (1000, 400, 20), (10, 200_000, 21)] {
            let text = "€".repeat(characters);
            let failed = |pid| FrontendStatus {
                pid: Some(pid),
                reason: text.clone().into(),
                exit: Some(Exit {
                    code: None,
                    signal: None,
                    out_of_memory: false,
                    output: vec![text.clone(); lines],
                }),
                ..status(Phase::Failed)
            };
            let mut pending = (1..=count).map(failed).map(report).collect();
            let mut pids = Vec::new();
            while let Some(reports) = next_batch(&state, NODE, &mut pending) {
                pids.extend(reports.iter().filter_map(|report| report.pid));
                let command = Command::Observe {
                    node: NODE,
                    reports,
                };
                let size = codec::encode_command(None, "fleet", &command).len();
                assert!(size <= MAX_PROPOSAL_BYTES, "{size}");
            }
            assert!(pids.into_iter().eq(1..=count));
        }
    }

    #[test]
    fn a_recovery_in_the_same_batch_as_the_failed_check_is_kept() {
        use Phase::{Healthy, Unhealthy};
        let mut state = state("web");
        let mut frontend = state.frontends[&FrontendId(1)].clone();
        frontend.observed.phase = Phase::Healthy;
        frontend.observed.served = true;
        state.put_frontend(frontend);
        let reports = [Healthy, Unhealthy, Healthy].map(|phase| report(status(phase)));
        let batch = next_batch(&state, NODE, &mut reports.clone().into());
        assert_eq!(batch.unwrap(), reports[1..]);
    }
}
