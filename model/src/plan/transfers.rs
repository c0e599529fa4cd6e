//! Decides when the leader can copy the next part of a snapshot or restore, and when the copy
//! fails.

use super::Draft;
use crate::{
    Command, State,
    cluster::node::Lease,
    command::{SnapshotCommand, TransferStep},
    data::{
        resource::{
            Resource, ResourceKey, archive::Replay, conversion::Conversion, engine::Engine,
        },
        restore::{Input, Item, Purpose, Restore, Script, Stage},
        snapshot::{Content, Snapshot, SourceName, Transfer, TransferId, Trigger},
    },
    ids::{Digest, FrontendId, NodeId, VolumeId},
    process::health::START_ATTEMPTS,
    rules::{copies, report::Reason, restores},
    time::Millis,
};

/// The number of parts that are copied at once. Each can keep a core busy with compression.
pub const MAX_CONCURRENT: usize = 4;

/// How long a part waits for its database or its volume's node to be ready.
const START_DEADLINE: Millis = Millis::seconds(600);

/// The time limit of copying one part, and of replicating a snapshot.
const COPY_DEADLINE: Millis = Millis::seconds(12 * 3_600);

/// The copying of one part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    pub source: SourceName,
    pub endpoint: Endpoint,
    pub direction: Direction,
}

/// Where the data is read or written: a running database or a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Instance { process: FrontendId, engine: Engine },
    Volume { node: NodeId, volume: VolumeId },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the endpoint into a new blob.
    Save,
    /// From a blob into the endpoint. The SQL scripts run afterwards.
    Load { blob: Digest, scripts: Vec<Script> },
    /// From the copy of a blob in the bucket into the endpoint.
    Download { blob: Digest },
    /// Replays an archive beside the instance, and runs the scripts on the result.
    Replay {
        replay: Box<Replay>,
        scripts: Vec<Script>,
    },
    /// Loads a dump of this process.
    Upgrade { from: FrontendId },
    /// Loads a dump of this frontend.
    Convert { from: FrontendId },
}

/// Why there is no task.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Blocked {
    /// The endpoint is not ready. The text names what the transfer waits for.
    Starting(String),
    /// All parts are stored. This many more control nodes must store a copy of the snapshot.
    Replicating(usize),
    Failed(String),
}

/// Returns the task of a snapshot or restore, if its endpoint is ready.
#[must_use]
pub fn task(state: &State, work: TransferId) -> Option<Task> {
    next_task(state, work).ok()
}

pub(super) fn plan(state: &State, draft: &mut Draft) {
    let running = state.transfers().filter(|(.., transfer)| transfer.running);
    let is_busy = running.count() >= MAX_CONCURRENT;
    for (work, key, transfer) in state.transfers() {
        let (what, limit) = match next_task(state, work) {
            Err(Blocked::Failed(reason)) => {
                draft.commands.push(failure(work, transfer, reason));
                continue;
            }
            Err(Blocked::Replicating(0)) => {
                if let TransferId::Snapshot(id) = work {
                    draft.commands.push(SnapshotCommand::Publish(id).into());
                }
                continue;
            }
            Err(Blocked::Replicating(_)) => {
                let what = "another control node to store a copy of the snapshot";
                (what.to_owned(), COPY_DEADLINE)
            }
            // A ready part is queued while `MAX_CONCURRENT` others are being copied. That time must
            // not count towards `START_DEADLINE`.
            Ok(_) if is_busy && !transfer.running && !transfer.queued => {
                let step = TransferStep::Queued;
                draft.commands.push(command(work, transfer, step));
                continue;
            }
            Err(Blocked::Starting(_)) if transfer.queued => {
                let step = TransferStep::Dequeued;
                draft.commands.push(command(work, transfer, step));
                continue;
            }
            // A busy database can fail its health check during a transfer that will succeed.
            Err(Blocked::Starting(what)) if transfer.running => (what, COPY_DEADLINE),
            Err(Blocked::Starting(what)) => (what, START_DEADLINE),
            Ok(task) => (describe(state, work, &task), COPY_DEADLINE),
        };
        if draft.has_come(transfer.since.plus(limit)) {
            let reason = format!("waited {} for {what}", limit.rounded());
            draft.commands.push(failure(work, transfer, reason));
            continue;
        }
        if is_initial(state, work) {
            // No user has asked for it, and nothing waits for it.
            continue;
        }
        draft.wait_in(Some(key), transfer.since, Reason::Snapshot { what });
    }
}

fn is_initial(state: &State, work: TransferId) -> bool {
    let has_trigger = |id| state.snapshots.get(&id).map(|s| s.trigger) == Some(Trigger::Initial);
    matches!(work, TransferId::Snapshot(id) if has_trigger(id))
}

fn failure(work: TransferId, transfer: Transfer, reason: String) -> Command {
    command(work, transfer, TransferStep::Failed { reason })
}

fn command(work: TransferId, transfer: Transfer, step: TransferStep) -> Command {
    Command::from(SnapshotCommand::Transfer {
        work,
        expected_revision: transfer.revision,
        step,
    })
}

fn describe(state: &State, work: TransferId, task: &Task) -> String {
    let is_for = |id, purpose| state.restores.get(&id).map(|it| it.purpose) == Some(purpose);
    let action = match work {
        TransferId::Snapshot(_) => "snapshot",
        TransferId::Restore(id) if is_for(id, Purpose::Verify) => "verification",
        TransferId::Restore(id) if is_for(id, Purpose::Drill) => "drill",
        TransferId::Restore(_) if matches!(task.direction, Direction::Upgrade { .. }) => "upgrade",
        TransferId::Restore(_) if matches!(task.direction, Direction::Convert { .. }) => {
            "conversion"
        }
        TransferId::Restore(_) => "restore",
    };
    format!("the {action} of {}", task.source)
}

fn next_task(state: &State, work: TransferId) -> Result<Task, Blocked> {
    let gone = || Blocked::Failed("it was removed".to_owned());
    match work {
        TransferId::Snapshot(id) => save_task(state, state.snapshots.get(&id).ok_or_else(gone)?),
        TransferId::Restore(id) => load_task(state, state.restores.get(&id).ok_or_else(gone)?),
    }
}

fn save_task(state: &State, snapshot: &Snapshot) -> Result<Task, Blocked> {
    if snapshot.blobs().any(|blob| blob.replicas.is_empty()) {
        let reason = "the only node with a copy was removed";
        return Err(Blocked::Failed(reason.to_owned()));
    }
    let Some(part) = snapshot.current_part() else {
        let missing = copies::required_replicas(state).saturating_sub(snapshot.copies());
        return Err(Blocked::Replicating(missing));
    };
    let source = &part.source;
    let what = source.name.to_string();
    let volume = volume_endpoint(state, source.volume, &what)?;
    let endpoint = match source.content {
        Content::Dump(_) => {
            let resource = state.source_resource(&snapshot.environment, &source.name);
            instance_endpoint(resource, &what)?
        }
        Content::ResourceFiles(..) | Content::VolumeFiles(_) => volume,
    };
    Ok(Task {
        source: source.name.clone(),
        endpoint,
        direction: Direction::Save,
    })
}

fn load_task(state: &State, restore: &Restore) -> Result<Task, Blocked> {
    let failed = |reason: &str| Blocked::Failed(reason.to_owned());
    for item in &restore.items {
        if let Stage::Loaded { volume: id, .. } = item.stage
            && let Err(lost @ Blocked::Failed(_)) =
                volume_endpoint(state, id, &format!("the new copy of {}", item.source))
        {
            return Err(lost);
        }
    }
    let item = restore
        .current_item()
        .ok_or_else(|| failed("it has ended"))?;
    let is_for_item = |script: &&Script| script.resource.as_str() == item.source.name;
    let scripts = restore
        .scripts
        .iter()
        .filter(is_for_item)
        .cloned()
        .collect();
    let direction = direction(state, restore, item, scripts);
    if let Err(failure @ Blocked::Failed(_)) = direction {
        return Err(failure);
    }
    let what = format!("the new copy of {}", item.source);
    let endpoint = match &item.stage {
        Stage::LoadingFiles(id) => volume_endpoint(state, *id, &what)?,
        Stage::LoadingDump(name) => {
            let (environment, name) = (restore.environment.clone(), name.clone());
            let resource = state.resources.get(&ResourceKey { environment, name });
            if let Some(id) = resource.and_then(|resource| resource.primary.volume) {
                volume_endpoint(state, id, &what)?;
            }
            if let Some(failure) = resource.and_then(|resource| resource.failure(state)) {
                return Err(Blocked::Failed(format!("{what} cannot start: {failure}")));
            }
            instance_endpoint(resource, &what)?
        }
        _ => return Err(failed("it has nothing to load")),
    };

    Ok(Task {
        source: item.source.clone(),
        endpoint,
        direction: direction?,
    })
}

fn direction(
    state: &State,
    restore: &Restore,
    item: &Item,
    scripts: Vec<Script>,
) -> Result<Direction, Blocked> {
    let (source, failed) = (&item.source, |reason: &str| {
        Blocked::Failed(reason.to_owned())
    });
    match &item.input {
        Input::Snapshot(_) => {
            let data = state.part_of(item).and_then(|part| part.data.as_ref());
            let data = data.filter(|data| !data.blob.replicas.is_empty());
            let blob = data
                .ok_or_else(|| failed("no copy of the snapshot is left"))?
                .blob
                .digest
                .clone();
            Ok(match restore.purpose {
                Purpose::Drill => Direction::Download { blob },
                _ => Direction::Load { blob, scripts },
            })
        }
        Input::Archive(replay) => {
            let mut all = state.resources.values().flat_map(|it| &it.archives.all);
            let archive = all
                .find(|it| it.directory == replay.directory)
                .ok_or_else(|| failed("the archive was removed"))?;
            match !replay.is_latest && archive.until < replay.time {
                true => Err(Blocked::Starting(format!(
                    "the WAL of {source} to reach the bucket"
                ))),
                false => Ok(Direction::Replay {
                    replay: replay.clone(),
                    scripts,
                }),
            }
        }
        Input::Conversion(conversion) => sealed_service(state, restore, item, conversion),
        Input::Upgrade(upgrade) => {
            if let Some(conflict) = restores::conflict(state, &restore.environment, item) {
                return Err(Blocked::Failed(conflict));
            }
            volume_endpoint(state, upgrade.volume, &source.to_string())?;
            let resource = state
                .source_resource(&restore.environment, source)
                .filter(|it| it.is_sealed);
            let process = resource.and_then(Resource::healthy_process);
            process
                .map(|it| Direction::Upgrade { from: it.id })
                .ok_or_else(|| Blocked::Starting(format!("{source} to restart without clients")))
        }
    }
}

fn sealed_service(
    state: &State,
    restore: &Restore,
    item: &Item,
    conversion: &Conversion,
) -> Result<Direction, Blocked> {
    let (key, what) = (
        &restore.environment,
        format!("service {}", item.source.name),
    );
    if let Some(conflict) = restores::conflict(state, key, item) {
        return Err(Blocked::Failed(conflict));
    }
    volume_endpoint(state, conversion.volume, &what)?;
    let mut frontends = state.frontends_in_environment(key);
    if let Some(sealed) = frontends.find(|it| it.healthy() && state.sealing(it).is_some()) {
        return Ok(Direction::Convert { from: sealed.id });
    }
    // The app is without its database, so this does not wait for the deadline.
    let mut slots = state.loaded_in(key).flat_map(|(_, it)| &it.slots);
    let failing =
        slots.find(|((name, _), it)| conversion.is_of(name) && it.failures >= START_ATTEMPTS);
    Err(match failing.and_then(|(_, it)| it.last_failure.as_ref()) {
        Some(failure) => Blocked::Failed(failure.explain(&format!("{what} keeps failing"))),
        None => Blocked::Starting(format!("{what} to restart without clients")),
    })
}

fn volume_endpoint(state: &State, id: VolumeId, what: &str) -> Result<Endpoint, Blocked> {
    let volume = state.volumes.get(&id);
    let volume =
        volume.ok_or_else(|| Blocked::Failed(format!("{what} was removed or replaced")))?;
    if let Some(outage) = state.volume_outage(volume) {
        return Err(Blocked::Failed(format!("{what} {outage}")));
    }
    match volume.node.and_then(|node| state.nodes.get(&node)) {
        Some(node) if node.lease == Lease::Ready => Ok(Endpoint::Volume {
            node: node.id,
            volume: id,
        }),
        Some(node) => Err(Blocked::Starting(format!("node {} to respond", node.name))),
        None => Err(Blocked::Starting(format!("a node that can run {what}"))),
    }
}

fn instance_endpoint(resource: Option<&Resource>, what: &str) -> Result<Endpoint, Blocked> {
    let found = resource.and_then(|resource| Some((resource, resource.definition.engine()?)));
    let (resource, engine) =
        found.ok_or_else(|| Blocked::Failed(format!("{what} was removed or replaced")))?;
    if let Some(process) = resource.healthy_process() {
        let process = process.id;
        return Ok(Endpoint::Instance { process, engine });
    }
    let failure = resource
        .primary
        .last_failure
        .as_ref()
        .filter(|_| resource.primary.failures > 0);
    let failure = failure.map(|failure| format!(" (last failure: {})", failure.reason));
    Err(Blocked::Starting(format!(
        "{what} to accept connections{}",
        failure.unwrap_or_default()
    )))
}
