//! Chooses the source for data that is lost. Every restore and every hint uses this choice.

use std::fmt;

use crate::{
    State, Time,
    data::{
        kept::KeptVolume,
        mirror::Phase,
        resource::{
            Resource,
            archive::{Moment, Replay},
        },
        restore::{Input, Item},
        snapshot::{Snapshot, SourceName},
    },
    ids::{EnvironmentKey, SnapshotId},
    process::replication::Mode,
    rules::archives,
};

/// The newest data that is left of a resource or volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newest<'a> {
    pub origin: Origin<'a>,
    /// It has all writes before this time, and can have later ones.
    pub until: Time,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin<'a> {
    Standby(&'a Resource),
    /// fleet is about to open it. It then takes over, or is kept.
    Mirror,
    /// The copy that a move or a former standby has left.
    Kept(&'a KeptVolume),
    /// Only a replay shows where the archive ends. The snapshot is used if that is newer after all.
    Archive(Box<Replay>, Option<SnapshotId>),
    Snapshot(&'a Snapshot),
}

/// Returns `None` if nothing is left.
#[must_use]
pub fn of<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    source: &SourceName,
) -> Option<Newest<'a>> {
    let resource = state.source_resource(key, source);
    let snapshot = state.last_good_snapshot(key, source);
    let taken = snapshot.and_then(|it| Some(it.part(source)?.data.as_ref()?.taken));
    // Each candidate has the time by which it is ranked.
    let ranked = |origin, until| (until, Newest { origin, until });
    let archive = resource.and_then(|resource| {
        let replay = archives::replay(state, resource, Moment::Latest).ok()?;
        let (until, may_be_longer) = (replay.time, may_be_longer(state, resource, &replay));
        let origin = Origin::Archive(Box::new(replay), snapshot.map(|it| it.id));
        let rank = taken.filter(|_| may_be_longer).unwrap_or(until).max(until);
        Some((rank, Newest { origin, until }))
    });
    let copies = state.kept_volumes_of(key).filter(|kept| {
        kept.source() == *source
            && kept.is_copy_of_lost_data(state)
            && state.volume_outage(&kept.volume).is_none()
    });
    let standby = resource.and_then(|it| Some((it, standby_until(state, it)?)));
    let mirror = mirror_until(state, key, source).map(|until| {
        let origin = Origin::Mirror;
        (state.now, Newest { origin, until })
    });
    // Of equal times, the last wins.
    let all = (snapshot.zip(taken).into_iter())
        .map(|(it, taken)| ranked(Origin::Snapshot(it), taken))
        .chain(archive)
        .chain(copies.map(|it| ranked(Origin::Kept(it), it.writes_until())))
        .chain(standby.map(|(it, until)| ranked(Origin::Standby(it), until)))
        .chain(mirror);
    all.max_by_key(|(rank, _)| *rank).map(|(_, it)| it)
}

/// Returns the newest snapshot of some data that no control node has, and that the leader tries to
/// load from the bucket.
pub(crate) fn returning_snapshot<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    source: &SourceName,
) -> Option<&'a Snapshot> {
    state.backups.offsite.as_ref()?;
    let all = state
        .snapshots_of(key)
        .filter(|it| it.is_available() && it.part(source).is_some() && it.copies() == 0);
    all.max_by_key(|it| it.id)
}

/// Whether the bucket can have more than the state records: the archive was being filled, or the
/// state is from a backup of the cluster that filled it.
fn may_be_longer(state: &State, resource: &Resource, replay: &Replay) -> bool {
    let archives = &resource.archives;
    let is_open = archives
        .open()
        .is_some_and(|it| it.directory == replay.directory);
    is_open && archives.wal_failure.is_none() || !replay.directory.starts_with(&state.cluster.id)
}

/// Only the mirror's node knows the time of its last round.
fn mirror_until(state: &State, key: &EnvironmentKey, source: &SourceName) -> Option<Time> {
    let volume = state
        .snapshot_sources(key)
        .into_iter()
        .find(|it| it.name == *source)?
        .volume;
    let mirror = state
        .mirror_of(volume)
        .filter(|it| it.phase != Phase::Filling)?;
    let copy = state
        .volumes
        .get(&mirror.id)
        .filter(|it| state.volume_outage(it).is_none())?;
    mirror.fenced_since(state).map(|_| copy.created)
}

fn standby_until(state: &State, resource: &Resource) -> Option<Time> {
    let (replication, standby) = (&resource.replication, &resource.replication.standby);
    let until = match replication.mode {
        Mode::InSync | Mode::Switching => state.now,
        _ => replication.complete_until,
    };
    (standby.address.is_some() && standby.outage(state).is_none()).then_some(until)
}

impl Newest<'_> {
    /// Returns `None` for a copy on a node, which is used where it is.
    pub(crate) fn item(&self, source: SourceName) -> Option<Item> {
        match &self.origin {
            Origin::Snapshot(snapshot) => Some(Item::new(Input::Snapshot(snapshot.id), source)),
            Origin::Archive(replay, alternative) => Some(Item {
                alternative: *alternative,
                ..Item::new(Input::Archive(replay.clone()), source)
            }),
            Origin::Standby(_) | Origin::Mirror | Origin::Kept(_) => None,
        }
    }

    /// Returns the arguments of `fleet` that bring it back, without the app and the environment.
    #[must_use]
    pub fn command(&self, source: &SourceName) -> String {
        let name = &source.name;
        match &self.origin {
            Origin::Standby(_) => format!("resources switchover {name} --force"),
            Origin::Mirror => "status".to_owned(),
            Origin::Kept(kept) => format!("kept restore {}", kept.volume.id),
            Origin::Archive(..) | Origin::Snapshot(_) => "snapshot restore --lost".to_owned(),
        }
    }

    pub(crate) fn advice(&self, key: &EnvironmentKey, source: &SourceName) -> String {
        format!(
            "use {self}: `fleet {} {}`",
            self.command(source),
            key.flags()
        )
    }
}

impl fmt::Display for Newest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Standby(_) => f.write_str("its standby"),
            Origin::Mirror => return f.write_str("its mirror, which fleet opens within minutes"),
            Origin::Kept(kept) => {
                write!(f, "the copy that is kept on node {}", kept.volume.node_name)
            }
            Origin::Archive(..) => f.write_str("its archive"),
            Origin::Snapshot(snapshot) => write!(f, "snapshot {}", snapshot.name),
        }?;
        write!(f, ", which has the writes until {}", self.until.utc())
    }
}

impl Resource {
    /// Returns how to continue without the node of its data, once that node was removed or is
    /// no longer expected back.
    pub(crate) fn advice(&self, state: &State, now: Time) -> Option<String> {
        self.outage(state)?;
        let (name, key) = (&self.key.name, &self.key.environment);
        let target = format!("-e {} -a {}", key.name, key.app);
        let is_over = self.expected_back(state).is_none_or(|until| until <= now);
        let source = SourceName::resource(name);
        if state.has_found_copy(key, &source) {
            return Some("data with its name was found: see `fleet kept`".to_owned());
        }
        let join = match self
            .primary
            .data_node(state)
            .is_some_and(|it| state.nodes.contains_key(&it))
        {
            true => "",
            false => "it starts again when the machine with that disk joins; ",
        };
        let restore = of(state, key, &source).map(|it| it.advice(key, &source));
        if restore.is_none() && returning_snapshot(state, key, &source).is_some() {
            return Some(format!(
                "{join}no control node has its snapshots; `fleet snapshot list {target}` shows when one is back from the bucket"
            ));
        }
        let advice = is_over.then(|| match restore {
            Some(restore) => format!("if the node does not return, switch it off and {restore}"),
            None => format!(
                "it has no snapshot; if the node does not return, start without the data: `fleet \
                 resources destroy {name} --force {target}`"
            ),
        });
        Some(format!("{join}{}", advice?))
    }
}
