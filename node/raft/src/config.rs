//! Builds the openraft configuration from [`Options`].

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use super::{OpenError, Options};

/// Checks the options and translates them.
///
/// Choices that are not options, and why:
/// - pre-vote on: a node that cannot win must not inflate its term and disturb the leader;
/// - leader restore off: a restarted leader would stand for election at once, before its log is known
///   to be complete;
/// - log reversion (a follower's log shrinks within a term) off: it is not needed, because a
///   follower that lost entries starts a new term when it repairs its log;
/// - elections off until the log is known to be complete (see [`super::monitor`]);
/// - a leader that lost its quorum pauses its heartbeats periodically: otherwise, in a partial
///   partition of five voters, the followers that it still reaches would not vote for another node;
/// - purging in large steps: many small range tombstones make reads of the log slow.
pub(super) fn raft_config(options: &Options) -> Result<Arc<Config>, OpenError> {
    let timers = &options.timers;
    let config = Config {
        cluster_name: options.cluster_id.clone(),
        heartbeat_interval: millis(timers.heartbeat),
        election_timeout_min: millis(timers.election_min),
        election_timeout_max: millis(timers.election_max),
        // A whole snapshot is sent in one call, so transport/snapshot.rs extends its deadline
        // according to the size of the file.
        install_snapshot_timeout: 60_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        max_in_snapshot_log_to_keep: options.keep_entries,
        // This must exceed the distance between snapshots. Otherwise a follower could still count
        // as lagging after it has installed the latest one.
        replication_lag_threshold: options.snapshot_every + options.keep_entries + 1_000,
        purge_batch_size: 1_024.min(options.snapshot_every),
        quorum_loss_probe_interval: Some(2 * millis(timers.election_max)),
        enable_elect: false,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        ..Config::default()
    };
    let config = config
        .validate()
        .map_err(|error| OpenError::Options(error.to_string()))?;
    Ok(Arc::new(config))
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}
