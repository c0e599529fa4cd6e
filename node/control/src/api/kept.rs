//! `fleet.v1.Kept`, and what the receipts of other calls report about kept data.

use std::collections::BTreeSet;

use fleet_model::{
    Command, State,
    command::KeptCommand,
    data::kept::{KEPT_FOR, Kept, MAX_IDS, Reason},
    data::volume::Kind,
    ids::{EnvironmentKey, EnvironmentName, VolumeId},
    rules::permission::{Need, copies},
    team::Role,
};
use fleet_proto::v1::{self, KeptReason, KeptType, Receipt, WaitGoal, kept_server};
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use tonic::{Request, Status};

use super::{Api, Reply, instant, message, page, receipt, reply, request_id};
use crate::errors::{failed_precondition, invalid_field, not_found};

const DAYS: u64 = KEPT_FOR.0 / 86_400_000;

#[tonic::async_trait]
impl kept_server::Kept for Api {
    async fn list(&self, call: Request<v1::ListKeptRequest>) -> Reply<v1::ListKeptResponse> {
        let request = message(call);
        let state = Api::read(self, request.stale).await?;
        let matches = |kept: &Kept<'_>| {
            let EnvironmentKey { app, name } = kept.environment();
            ["", app.as_str()].contains(&request.app.as_str())
                && ["", name.as_str()].contains(&request.environment.as_str())
        };
        let rows = state.kept().filter(matches);
        let rows = page::sorted(rows.map(|kept| (page::key(kept.id()), kept)));
        let (kept, next_page_token) = page::paginate(rows, request.page_size, &request.page_token);
        reply(v1::ListKeptResponse {
            kept: kept.into_iter().map(|kept| to_api(&state, kept)).collect(),
            next_page_token,
            days: DAYS as u32,
        })
    }

    async fn restore(
        &self,
        call: Request<v1::RestoreKeptRequest>,
    ) -> Reply<v1::RestoreKeptResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let to = (!request.to.is_empty()).then(|| EnvironmentName::parse(&request.to));
        let hint = "lowercase letters, digits and dashes, beginning with a letter";
        let to = (to.transpose()).map_err(|error| invalid_field("to", error.to_string(), hint))?;
        let ids = self.checked_ids(&request.ids).await?;
        let before = self.local_state();
        let command = KeptCommand::Restore {
            ids: ids.clone(),
            to,
        };
        let outcome = self.commit(&id, Command::Kept(command)).await?;
        let state = self.read_after_commit().await;
        let mut receipt = receipt::new(&outcome);
        let types = [
            "app.created",
            "environment.created",
            "kept.added",
            "kept.restored",
        ];
        note_events(&mut receipt, &state, &types);
        let volumes = ids
            .iter()
            .filter_map(|id| state.volumes.get(&VolumeId(*id)));
        let moves = volumes.clone().filter_map(|it| {
            Some((
                &before.kept_volumes.get(&it.id)?.volume.environment,
                &it.environment,
            ))
        });
        for (source, target) in BTreeSet::from_iter(moves) {
            receipt::warn(&mut receipt, copies::warning(&state, source, target));
        }
        let waits = volumes
            .filter(|volume| volume.kind == Kind::Resource)
            .map(|volume| {
                let (goal, key) = (WaitGoal::ResourceReady, &volume.environment);
                v1::WaitTarget {
                    resource: volume.name.clone(),
                    ..receipt::wait(goal, key, "", 0, outcome.index)
                }
            });
        reply(v1::RestoreKeptResponse {
            waits: waits.collect(),
            receipt: Some(receipt),
        })
    }

    type ReadStream = BoxStream<'static, Result<v1::ExportResponse, Status>>;

    async fn read(&self, call: Request<v1::ReadKeptRequest>) -> Reply<Self::ReadStream> {
        let request = message(call);
        self.checked_ids(&[request.id]).await?;
        let (state, id) = (self.local_state(), request.id);
        let kept = state.kept_volumes.get(&VolumeId(id));
        let Some((kept, node)) = kept.and_then(|it| Some((it, it.volume.node?))) else {
            let hint = "list them: fleet kept; a snapshot opens with fleet kept restore";
            return Err(not_found(
                "UNKNOWN_VOLUME",
                format!("no kept volume has the id {id}"),
                hint,
            ));
        };
        if let Some(outage) = state.volume_outage(&kept.volume) {
            let message = format!("kept {} {outage}", kept.source());
            return Err(failed_precondition(
                "NO_DATA",
                message,
                "bring that node back first",
            ));
        }
        let chunks = self.read_kept(node, request).await?;
        let last = v1::ExportResponse {
            last: true,
            ..Default::default()
        };
        let chunks = chunks.map_ok(|chunk| v1::ExportResponse { chunk, last: false });
        reply(chunks.chain(stream::iter([Ok(last)])).boxed())
    }

    async fn purge(&self, call: Request<v1::PurgeKeptRequest>) -> Reply<v1::PurgeKeptResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let ids = self.checked_ids(&request.ids).await?;
        let command = Command::Kept(KeptCommand::Purge { ids });
        let receipt = Some(receipt::new(&self.commit(&id, command).await?));
        reply(v1::PurgeKeptResponse { receipt })
    }
}

impl Api {
    async fn checked_ids(&self, ids: &[u64]) -> Result<BTreeSet<u64>, Status> {
        let hint = "list them: fleet kept";
        if !(1..=MAX_IDS).contains(&ids.len()) {
            let message = format!("name from 1 to {MAX_IDS} ids");
            return Err(invalid_field("ids", message, hint));
        }
        let state = self.quorum_read().await?;
        for id in ids.iter().filter(|_| !self.is_cluster_admin()) {
            let unknown = || {
                not_found(
                    "UNKNOWN_VOLUME",
                    format!("there is no kept data {id}"),
                    hint,
                )
            };
            let kept = state
                .kept()
                .find(|kept| kept.id() == *id)
                .ok_or_else(unknown)?;
            self.require(Need::All(Role::Admin, (&kept.environment().app).into()))?;
        }
        Ok(ids.iter().copied().collect())
    }
}

/// Returns the kept volumes of an environment.
pub(super) fn of_environment(state: &State, key: &EnvironmentKey) -> Vec<v1::KeptData> {
    let all = state.kept_volumes_of(key);
    all.map(|kept| to_api(state, Kept::Volume(kept))).collect()
}

fn to_api(state: &State, kept: Kept<'_>) -> v1::KeptData {
    let common = v1::KeptData {
        id: kept.id(),
        name: kept.name().to_owned(),
        app: kept.environment().app.to_string(),
        environment: kept.environment().name.to_string(),
        size_bytes: kept.size(),
        ..v1::KeptData::default()
    };
    match kept {
        Kept::Snapshot(snapshot) => {
            let replicas: BTreeSet<_> = snapshot.blobs().flat_map(|b| &b.replicas).collect();
            let nodes = replicas.into_iter().filter_map(|id| state.nodes.get(id));
            v1::KeptData {
                r#type: KeptType::Snapshot.into(),
                reason: KeptReason::Destroyed.into(),
                nodes: nodes.map(|node| node.name.clone()).collect(),
                since: snapshot.kept_until.map(|at| instant(at.minus(KEPT_FOR))),
                until: snapshot.kept_until.map(instant),
                ..common
            }
        }
        Kept::Volume(volume) => {
            let kind = match volume.volume.kind {
                Kind::Resource => KeptType::Resource,
                _ => KeptType::Volume,
            };
            let outage = state.volume_outage(&volume.volume);
            let outage = outage.map(|outage| format!("{kept} {outage}"));
            let note = outage
                .or(volume.missed_writes(state))
                .or(volume.found_problem())
                .or(volume.written_files(state));
            v1::KeptData {
                r#type: kind.into(),
                reason: reason(volume.reason).into(),
                nodes: vec![volume.volume.node_name.clone()],
                since: Some(instant(volume.since)),
                until: volume.expires(state).map(instant),
                writes_from: volume.snapshot_taken.map(instant),
                writes_until: volume.released.map(|it| instant(it.last_write)),
                note: note.unwrap_or_default(),
                ..common
            }
        }
    }
}

fn reason(reason: Reason) -> KeptReason {
    match reason {
        Reason::Destroyed => KeptReason::Destroyed,
        Reason::EnvironmentDestroyed => KeptReason::EnvironmentDestroyed,
        Reason::Replaced => KeptReason::Replaced,
        Reason::Moved => KeptReason::Moved,
        Reason::Standby => KeptReason::Standby,
        Reason::Upgraded => KeptReason::Upgraded,
        Reason::FailedOver => KeptReason::FailedOver,
        Reason::Found => KeptReason::Found,
        Reason::Written => KeptReason::Written,
    }
}

/// Adds how to get back what the receipt's command has kept. `state` is from after the command.
pub(super) fn note_kept(receipt: &mut Receipt, state: &State) {
    note_events(receipt, state, &["kept.added"]);
}

/// Adds the messages of those events of the receipt's command that have one of `types`.
fn note_events(receipt: &mut Receipt, state: &State, types: &[&str]) {
    let events = state.events.values().rev();
    let events = events.take_while(|event| event.index >= receipt.log_index);
    let own = events.filter(|e| e.index == receipt.log_index && types.contains(&&*e.type_name));
    let messages: Vec<_> = own.map(|event| event.message.clone()).collect();
    receipt.notices.extend(messages.into_iter().rev());
}

/// Adds what happens to the data of a command that deletes or replaces it only at its end.
pub(super) fn note_later(receipt: &mut Receipt) {
    let app = &receipt.app;
    let notice = format!("the old data is kept for {DAYS} days: fleet kept -a {app}");
    receipt.notices.push(notice);
}
