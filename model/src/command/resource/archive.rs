//! Records what the leader has archived.

use fleet_wire::Wire;

use super::record;
use crate::{
    State, Time,
    cluster::event,
    data::resource::{
        Resource, ResourceKey,
        archive::{Archive, Base, MAX_DAYS, Position},
    },
    ids::FrontendId,
    rules::archives,
    state::replay::Old,
    time::Millis,
};

/// Bounds the state if gaps or restores are frequent.
const MAX_ARCHIVES: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum ArchiveStep {
    /// Begins an archive at this position. If one is open, it ends with a gap.
    #[wire(1)]
    Begin(Position),
    #[wire(2)]
    Advance {
        #[wire(1)]
        next: Position,
        #[wire(2)]
        until: Time,
    },
    #[wire(3)]
    AddBase(Base),
    #[wire(4)]
    WalFailed(String),
    #[wire(5)]
    BaseFailed(String),
}

/// Returns `None` unless `process` is still the primary, and `directory` that of the open archive.
pub(super) fn apply(
    state: &mut State,
    key: &ResourceKey,
    process: FrontendId,
    directory: Option<&String>,
    step: ArchiveStep,
) -> Option<()> {
    let mut resource = state.resources.get(key)?.clone();
    let open = resource.archives.open().map(|it| &it.directory);
    if archives::source(state, &resource) != Some(process) || open != directory {
        return None;
    }
    let reach = |it: &Resource| it.archives.open().and_then(Archive::period);
    let is_news = matches!(step, ArchiveStep::AddBase(_)) || reach(&resource).is_none();
    let had_failed = resource.archives.failure().is_some();
    match step {
        ArchiveStep::Begin(next) => begin(state, &mut resource, next),
        ArchiveStep::Advance { next, until } => {
            let archive = directory.and(resource.archives.all.last_mut())?;
            (archive.next, archive.until) = (next, archive.until.max(until));
            resource.archives.wal_failure = None;
        }
        ArchiveStep::AddBase(base) => {
            let archive = directory.and(resource.archives.all.last_mut())?;
            archive.bases.push(base);
            archive.is_suspect = false;
            // This releases the build of an earlier patch release.
            archive.definition = resource.definition.clone();
            resource.archives.base_failure = None;
            expire(state, &mut resource);
        }
        ArchiveStep::WalFailed(reason) => resource.archives.wal_failure = Some(reason),
        ArchiveStep::BaseFailed(reason) => resource.archives.base_failure = Some(reason),
    }
    let event = match (had_failed, resource.archives.failure()) {
        (false, Some(reason)) => Some(event::resource::archive_failed(
            reason,
            format!("cannot be archived: {reason}"),
        )),
        (true, None) => Some(event::resource::archiving("is being archived again")),
        _ => None,
    };
    if let Some(event) = event {
        record(state, &resource, event);
    }
    // A restored cluster finds only the archives and base backups that its backup names.
    if !state.replays(Old::NO_OFFSITE_ARCHIVES)
        && is_news
        && reach(&resource).is_some()
        && let Some(offsite) = &mut state.backups.offsite
    {
        offsite.request = state.index;
    }
    // The revision stays, because no planned step depends on the archives.
    state.resources.insert(key.clone(), resource);
    Some(())
}

fn begin(state: &mut State, resource: &mut Resource, next: Position) {
    if let Some((_, until)) = resource.archives.open().and_then(Archive::period) {
        let until = until.utc();
        let message = format!(
            "has deleted WAL that was not archived; it cannot be restored to a time \
             between {until} and its next base backup"
        );
        record(
            state,
            resource,
            event::resource::archive_gap(until, message),
        );
    }
    let id = state.take_id();
    let node = resource.primary.node.and_then(|id| state.nodes.get(&id));
    let all = &mut resource.archives.all;
    all.retain(|archive| archive.period().is_some());
    all.drain(..all.len().saturating_sub(MAX_ARCHIVES - 1));
    all.push(Archive {
        directory: format!("{}/wal/{id}", state.cluster.id),
        definition: resource.definition.clone(),
        bases: Vec::new(),
        next,
        until: Time::default(),
        architecture: node.map(|it| it.architecture.clone()),
        is_suspect: false,
    });
    resource.archives.is_open = true;
}

/// Forgets what no time of the last days needs. The next off-site backup deletes the objects.
fn expire(state: &State, resource: &mut Resource) {
    let days = state
        .backups
        .offsite
        .as_ref()
        .map_or(MAX_DAYS, |it| it.bucket.keep_days.min(MAX_DAYS));
    let oldest = state
        .now
        .minus(Millis::seconds(u64::from(days) * 24 * 3_600));
    resource.archives.all.retain_mut(|archive| {
        if archives::replays(state, archive).next().is_some() {
            return true;
        }
        let needed = archive.bases.iter().rposition(|base| base.ended <= oldest);
        archive.bases.drain(..needed.unwrap_or(0));
        archive.until > oldest || archive.bases.iter().any(|base| base.ended > oldest)
    });
}
