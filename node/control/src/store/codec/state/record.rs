//! The records into which the replicated state is split for Raft snapshots and backups.

use std::sync::Arc;

use fleet_model::{
    State, Time,
    app::environment::{Environment, Loaded},
    app::{App, release::Release, rollout::Rollout, timer::Timers},
    build::{Build, git::Repository},
    cluster::backup::Backups,
    cluster::balance::Balance,
    cluster::event::Event,
    cluster::format::FormatLevel,
    cluster::node::Node,
    cluster::registry::Registry,
    cluster::ssh::SshKey,
    cluster::trust::Trust,
    data::kept::KeptVolume,
    data::mirror::Mirror,
    data::moves::Move,
    data::snapshot::{History, Snapshot},
    data::{resource::Resource, restore::Restore, volume::Volume},
    ids::{AppName, EnvironmentKey, LoadedKey, NodeId, RequestId, VolumeId},
    process::{frontend::Frontend, job::Job},
    state::{CachedResponse, Cluster},
    team::{Team, audit},
    traffic::certificate::{Certificate, Tls},
    traffic::{access::Whitelist, certificate::acme::Account},
};
use fleet_wire::{Wire, with};
use imbl::OrdMap;

/// The variants are listed in the order in which they are written.
#[derive(Wire)]
pub(in crate::store::codec) enum Record {
    #[wire(1)]
    Header(Header),
    #[wire(2)]
    Node(Node),
    #[wire(3)]
    App(App),
    #[wire(1140)]
    Repository(#[wire(1)] AppName, #[wire(flatten)] Repository),
    #[wire(2100)]
    Volume(Volume),
    /// A removed volume, and the node that has yet to delete its data.
    #[wire(2101)]
    DiscardedVolume(#[wire(1)] VolumeId, #[wire(2)] NodeId),
    #[wire(2400)]
    KeptVolume(KeptVolume),
    #[wire(4)]
    Build(Build),
    #[wire(5)]
    Release(Release),
    #[wire(6)]
    Environment(Environment),
    /// A release that has been started in an environment.
    #[wire(7)]
    Loaded(#[wire(1)] LoadedKey, #[wire(flatten)] Loaded),
    #[wire(8)]
    Rollout(Rollout),
    #[wire(9)]
    Frontend(Frontend),
    #[wire(1080)]
    Job(Job),
    #[wire(2000)]
    Resource(Resource),
    #[wire(2300)]
    DataSnapshot(Snapshot),
    #[wire(2301)]
    SnapshotHistory(#[wire(1)] EnvironmentKey, #[wire(2)] History),
    #[wire(2302)]
    Restore(Restore),
    #[wire(2500)]
    Move(Move),
    #[wire(5500)]
    Mirror(Mirror),
    #[wire(10)]
    Whitelist(Whitelist),
    #[wire(11)]
    Certificate(Certificate),
    #[wire(12)]
    Event(Arc<Event>),
    /// The cached response to an API request, so that a retry takes effect once.
    #[wire(13)]
    Request(#[wire(1)] RequestId, #[wire(flatten)] Arc<CachedResponse>),
    /// The version of the route table in which an environment's routes last changed.
    #[wire(14)]
    RouteChange(#[wire(1)] EnvironmentKey, #[wire(2)] u64),
    #[wire(3400)]
    AuditSegment(audit::Segment),
    #[wire(3401)]
    Audit(Arc<audit::Record>),
    #[wire(15)]
    End {
        /// The number of records before this one.
        #[wire(1)]
        records: u64,
    },
}

/// The fields of [`State`] that are small enough for one record.
#[derive(Wire)]
pub(in crate::store::codec) struct Header {
    #[wire(1)]
    format: FormatLevel,
    #[wire(2)]
    cluster: Cluster,
    #[wire(3)]
    index: u64,
    #[wire(4)]
    now: Time,
    #[wire(5)]
    route_version: u64,
    #[wire(6)]
    next_id: u64,
    #[wire(7)]
    next_event: u64,
    #[wire(40, with = with::or_default)]
    trust: Trust,
    #[wire(60, with = with::or_default)]
    balance: Balance,
    #[wire(100, with = with::omit_default)]
    backups: Backups,
    #[wire(400, with = with::omit_default)]
    tls: Tls,
    #[wire(420)]
    accounts: Vec<Account>,
    #[wire(600)]
    registries: Vec<Registry>,
    #[wire(700)]
    format_since: u64,
    #[wire(1100)]
    timers: Vec<(EnvironmentKey, Timers)>,
    #[wire(1120)]
    ssh_keys: Vec<SshKey>,
    #[wire(3400, with = with::omit_default)]
    team: Arc<Team>,
}

impl Header {
    pub(in crate::store::codec) fn from_state(state: &State) -> Self {
        Self {
            format: state.format,
            cluster: state.cluster.clone(),
            index: state.index,
            now: state.now,
            route_version: state.route_version,
            next_id: state.next_id,
            next_event: state.next_event,
            trust: state.trust.clone(),
            balance: state.balance.clone(),
            backups: state.backups.clone(),
            tls: state.tls.clone(),
            accounts: state.acme_accounts.values().cloned().collect(),
            registries: state.registries.values().cloned().collect(),
            format_since: state.format_since,
            timers: state.timers.clone().into_iter().collect(),
            team: state.team.clone(),
            ssh_keys: state.ssh_keys.values().cloned().collect(),
        }
    }

    pub(super) fn into_state(self) -> State {
        let mut state = State::default();
        state.format = self.format;
        state.cluster = self.cluster;
        state.index = self.index;
        state.now = self.now;
        state.route_version = self.route_version;
        state.next_id = self.next_id;
        state.next_event = self.next_event;
        state.trust = self.trust;
        state.balance = self.balance;
        state.backups = self.backups;
        state.tls = self.tls;
        state.team = self.team;
        state.acme_accounts = by_key(self.accounts, |account| account.directory.clone());
        state.registries = by_key(self.registries, |registry| registry.server.clone());
        state.format_since = self.format_since;
        state.timers = self.timers.into_iter().collect();
        state.ssh_keys = by_key(self.ssh_keys, |key| key.fingerprint.clone());
        state
    }
}

fn by_key<K: Ord + Clone, V: Clone>(values: Vec<V>, key: fn(&V) -> K) -> OrdMap<K, V> {
    values
        .into_iter()
        .map(|value| (key(&value), value))
        .collect()
}

/// Returns all records of a state except the end marker.
pub(super) fn split(state: &State) -> impl Iterator<Item = Record> {
    fn each<K: Ord, V: Clone>(
        map: &OrdMap<K, V>,
        record: fn(V) -> Record,
    ) -> impl Iterator<Item = Record> {
        map.values().cloned().map(record)
    }
    fn keyed<K: Ord + Clone, V: Clone>(
        map: &OrdMap<K, V>,
        record: fn(K, V) -> Record,
    ) -> impl Iterator<Item = Record> {
        map.iter()
            .map(move |(key, value)| record(key.clone(), value.clone()))
    }
    std::iter::once(Record::Header(Header::from_state(state)))
        .chain(each(&state.nodes, Record::Node))
        .chain(each(&state.apps, Record::App))
        .chain(keyed(&state.repositories, Record::Repository))
        .chain(each(&state.volumes, Record::Volume))
        .chain(keyed(&state.discarded_volumes, Record::DiscardedVolume))
        .chain(each(&state.kept_volumes, Record::KeptVolume))
        .chain(each(&state.builds, Record::Build))
        .chain(each(&state.releases, Record::Release))
        .chain(each(&state.environments, Record::Environment))
        .chain(keyed(&state.loaded, Record::Loaded))
        .chain(each(&state.rollouts, Record::Rollout))
        .chain(each(&state.frontends, Record::Frontend))
        .chain(state.jobs.all().cloned().map(Record::Job))
        .chain(each(&state.resources, Record::Resource))
        .chain(each(&state.snapshots, Record::DataSnapshot))
        .chain(keyed(&state.snapshot_histories, Record::SnapshotHistory))
        .chain(each(&state.restores, Record::Restore))
        .chain(each(&state.moves, Record::Move))
        .chain(each(&state.mirrors, Record::Mirror))
        .chain(each(&state.whitelists, Record::Whitelist))
        .chain(each(&state.certificates, Record::Certificate))
        .chain(each(&state.events, Record::Event))
        .chain(keyed(&state.cached_responses, Record::Request))
        .chain(keyed(&state.route_changes, Record::RouteChange))
        .chain(each(&state.audit.segments, Record::AuditSegment))
        .chain(each(&state.audit.tail, Record::Audit))
}

impl Record {
    /// The section of a Raft snapshot or backup for this kind of record. Sections must be in
    /// ascending order; the kinds within one section may be mixed.
    pub(super) fn section(&self) -> u8 {
        match self {
            Self::Header(_) => 0,
            Self::Node(_) => 1,
            Self::App(_) | Self::Repository(..) => 2,
            Self::Volume(_) | Self::DiscardedVolume(..) | Self::KeptVolume(_) => 2,
            Self::Build(_) => 3,
            Self::Release(_) => 4,
            Self::Environment(_) => 5,
            Self::Loaded(..) => 6,
            Self::Rollout(_) => 7,
            Self::Frontend(_) | Self::Job(_) | Self::Resource(_) => 8,
            Self::DataSnapshot(_) | Self::SnapshotHistory(..) | Self::Restore(_) => 8,
            Self::Move(_) | Self::Mirror(_) => 8,
            Self::Whitelist(_) => 9,
            Self::Certificate(_) => 10,
            Self::Event(_) => 11,
            Self::Request(..) => 12,
            Self::RouteChange(..) => 13,
            Self::AuditSegment(_) | Self::Audit(_) => 14,
            Self::End { .. } => 15,
        }
    }

    /// Adds the record to `state`. Returns `false` if its key is a duplicate or out of order, and
    /// for the header and the end marker. Jobs may be in any order.
    pub(super) fn add_to(self, state: &mut State) -> bool {
        match self {
            Self::Header(_) | Self::End { .. } => false,
            Self::Node(node) => append(&mut state.nodes, node.id, node),
            Self::App(app) => append(&mut state.apps, app.name.clone(), app),
            Self::Repository(app, repository) => append(&mut state.repositories, app, repository),
            Self::Volume(volume) => append(&mut state.volumes, volume.id, volume),
            Self::DiscardedVolume(id, node) => append(&mut state.discarded_volumes, id, node),
            Self::KeptVolume(kept) => append(&mut state.kept_volumes, kept.volume.id, kept),
            Self::Build(build) => append(&mut state.builds, build.id.clone(), build),
            Self::Release(release) => append(&mut state.releases, release.id.clone(), release),
            Self::Environment(env) => append(&mut state.environments, env.key.clone(), env),
            Self::Loaded(key, mut loaded) => {
                // Share one `Arc` of the manifest with the build, as the state did before it was
                // written.
                let build = state.builds.get(&loaded.build);
                if let Some(build) = build.filter(|build| build.manifest == loaded.manifest) {
                    loaded.manifest = build.manifest.clone();
                }
                append(&mut state.loaded, key, loaded)
            }
            Self::Rollout(rollout) => {
                append(&mut state.rollouts, rollout.environment.clone(), rollout)
            }
            Self::Frontend(frontend) => {
                let sorts_last = sorts_last(&state.frontends, &frontend.id);
                state.put_frontend(frontend);
                sorts_last
            }
            Self::Job(job) => {
                let is_new = state.jobs.get(job.id).is_none();
                state.jobs.put(job);
                is_new
            }
            Self::Resource(new) => append(&mut state.resources, new.key.clone(), new),
            Self::DataSnapshot(snapshot) => append(&mut state.snapshots, snapshot.id, snapshot),
            Self::SnapshotHistory(key, history) => {
                append(&mut state.snapshot_histories, key, history)
            }
            Self::Restore(restore) => append(&mut state.restores, restore.id, restore),
            Self::Move(new) => append(&mut state.moves, new.id, new),
            Self::Mirror(new) => append(&mut state.mirrors, new.id, new),
            Self::Whitelist(list) => append(&mut state.whitelists, list.name.as_str().into(), list),
            Self::Certificate(cert) => append(&mut state.certificates, cert.name.clone(), cert),
            Self::Event(event) => append(&mut state.events, event.sequence, event),
            Self::Request(request, result) => {
                let duplicate = state.request_order.insert(result.index, request.clone());
                duplicate.is_none() && append(&mut state.cached_responses, request, result)
            }
            Self::AuditSegment(new) => append(&mut state.audit.segments, new.last, new),
            Self::Audit(new) => append(&mut state.audit.tail, new.sequence, new),
            Self::RouteChange(key, version) => append(&mut state.route_changes, key, version),
        }
    }
}

/// Inserts the value, and returns whether its key is greater than all earlier ones.
fn append<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, key: K, value: V) -> bool {
    let sorts_last = sorts_last(map, &key);
    map.insert(key, value);
    sorts_last
}

fn sorts_last<K: Ord, V>(map: &OrdMap<K, V>, key: &K) -> bool {
    map.get_max().is_none_or(|(last, _)| last < key)
}
