//! What `status` reports about off-site backups.

use super::{Problem, ProblemKind};
use crate::{State, Time, rules::offsite, time::Millis};

/// Two hourly backups have been missed.
const MAX_AGE: Millis = Millis(3 * offsite::INTERVAL.0);
/// A daily snapshot has been missed.
const MAX_DATA_AGE: Millis = Millis::seconds(2 * 24 * 3_600);

/// `now` is from a clock, because the time in the state does not advance while the cluster is idle.
#[must_use]
pub fn problem(state: &State, now: Time) -> Option<Problem> {
    let offsite = offsite::active(state)?;
    let (url, age) = (
        &offsite.bucket.location.url,
        now.since(offsite.last_or_since()),
    );
    let last = match &offsite.last {
        Some(_) => format!("the last backup in {url} is {} old", age.rounded()),
        None => format!("{url} has no backup of this cluster yet"),
    };
    let (kind, detail) = match (&offsite.failure, &offsite.last) {
        (Some(failure), _) => {
            let (reason, hint) = (&failure.reason, &failure.hint);
            let detail = format!("{last}, and the next has failed: {reason}; {hint}");
            (ProblemKind::BackupFailed, detail)
        }
        _ if age > MAX_AGE => {
            let detail =
                format!("{last}; for the progress: fleet cluster backup now --no-snapshot");
            (ProblemKind::BackupOld, detail)
        }
        (None, Some(upload)) if upload.missing_blobs > 0 => {
            let detail = format!(
                "the last backup in {url} lacks {} files that no reachable control node has; \
                 for their names: fleet cluster backup now --no-snapshot",
                upload.missing_blobs
            );
            (ProblemKind::BackupFailed, detail)
        }
        _ => {
            let detail = format!(
                "the last drill could not restore {}; to repeat it: fleet cluster backup drill",
                offsite.drills.failure.as_ref()?
            );
            (ProblemKind::DrillFailed, detail)
        }
    };
    Some(Problem::of_cluster(kind, detail))
}

/// Returns the risks that an operator may have accepted, and that fail no check of the cluster.
#[must_use]
pub fn advice(state: &State) -> Vec<Problem> {
    let note = |subject, detail: String| {
        Problem::of_cluster(ProblemKind::BackupAdvice, detail).about(subject)
    };
    let Some(offsite) = &state.backups.offsite else {
        let mut keys = state.permanent_environments();
        let has_data = keys.any(|key| !state.snapshot_sources(key).is_empty());
        let detail = "databases and volumes have no off-site backup; \
                    set one up: fleet cluster backup bucket s3://BUCKET/PREFIX";
        return Vec::from_iter(has_data.then(|| note("bucket", detail.to_owned())));
    };
    let Some(last) = &offsite.last else {
        return Vec::new();
    };
    let gaps = last.gaps.iter();
    let gaps = gaps.map(|gaps| {
        Problem::of_cluster(
            ProblemKind::BackupIncomplete,
            format!("the last off-site backup lacks {gaps}"),
        )
    });
    let age = last.oldest_data.map(|taken| last.attempt.at.since(taken));
    let old = age.filter(|age| *age > MAX_DATA_AGE).map(|age| {
        format!(
            "some data in the last off-site backup is {} old; \
             check fleet snapshot schedule, or run fleet cluster backup now",
            age.rounded()
        )
    });
    let pruning = last.pruning_failure.iter();
    let pruning = pruning.map(|reason| format!("expired backups stay in the bucket: {reason}"));
    let notes = old
        .map(|it| note("age", it))
        .into_iter()
        .chain(pruning.map(|it| note("expiry", it)));
    gaps.chain(notes).collect()
}
