//! `fleet.v1.Snapshots`: snapshots of the databases and volumes of an environment (not Raft's
//! snapshots).

pub(super) mod view;

use fleet_model::{
    Detail, State,
    command::{ScheduleChange, SnapshotCommand},
    data::snapshot::{Filter, Schedule, Snapshot, SourceKind},
    ids::{AppName, EnvironmentKey, SnapshotName},
    rules::permission::{Need, copies},
    rules::restores::{self, Selection},
    team::Role,
};
use fleet_proto::v1::{self, SnapshotType, WaitGoal, snapshots_server::Snapshots};
use tonic::{Request, Status};

use super::{Api, Reply, message, page, receipt, reply, request_id, resolve};
use crate::errors::{invalid_field, rejected};

/// The maximum number of names in the field `only` of a restore request.
const MAX_NAMES: usize = 100;
const MAX_NAME_BYTES: usize = 255;

#[tonic::async_trait]
impl Snapshots for Api {
    async fn list(
        &self,
        call: Request<v1::ListSnapshotsRequest>,
    ) -> Reply<v1::ListSnapshotsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let (app, kind) = (app(&state, &request.app)?, kind(request.r#type)?);
        let matches = |snapshot: &&Snapshot| {
            let mut kinds = snapshot.parts.iter().map(|part| part.source.name.kind);
            ["", snapshot.environment.name.as_str()].contains(&request.environment.as_str())
                && kind.is_none_or(|kind| kinds.any(|other| other == kind))
        };
        let rows = state.snapshots_of_app(&app).filter(matches);
        // Pages need ascending keys, so the id is inverted to list the newest snapshot first.
        let rows = rows.map(|s| (page::key(u64::MAX - s.id.0), view::snapshot(s)));
        let (snapshots, next_page_token) =
            page::paginate(rows, request.page_size, &request.page_token);
        reply(v1::ListSnapshotsResponse {
            snapshots,
            next_page_token,
        })
    }

    async fn create(
        &self,
        call: Request<v1::CreateSnapshotRequest>,
    ) -> Reply<v1::CreateSnapshotResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let filter = Filter {
            kind: kind(request.r#type)?,
            names: Vec::new(),
        };
        let command = SnapshotCommand::Create {
            environment: key.clone(),
            name: optional_name(&request.name)?,
            filter: filter.clone(),
        };
        let outcome = self.commit(&id, command.into()).await?;
        let state = self.read_after_commit().await;
        let snapshot = match outcome.detail {
            Detail::Snapshot(id) => state.snapshots.get(&id),
            _ => None,
        };
        let mut receipt = receipt::of_environment(&outcome, &key);
        receipt.wait = snapshot.map(|snapshot| v1::WaitTarget {
            snapshot: snapshot.name.to_string(),
            ..receipt::wait_from(&outcome, WaitGoal::SnapshotVerified, &key, "")
        });
        for source in state.snapshot_sources(&key) {
            let outage = state.source_outage(&source);
            let outage = outage.filter(|_| filter.matches(&source.name));
            receipt::warn(
                &mut receipt,
                outage.map(|outage| format!("left out: {outage}")),
            );
        }
        reply(v1::CreateSnapshotResponse {
            receipt: Some(receipt),
            snapshot: snapshot.map(view::snapshot),
        })
    }

    async fn destroy(
        &self,
        call: Request<v1::DestroySnapshotRequest>,
    ) -> Reply<v1::DestroySnapshotResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        // Do not require the app to exist. A deleted app is unknown once its last snapshot is
        // destroyed, but a retry of that request must still get the cached result.
        let app = match AppName::parse(&request.app) {
            Ok(app) => app,
            Err(_) => self.target_app(&request.app).await?.1,
        };
        let command = SnapshotCommand::Destroy {
            app: app.clone(),
            name: name(&request.name)?,
            kind: kind(request.r#type)?,
        };
        let outcome = self.commit(&id, command.into()).await?;
        let mut receipt = receipt::of_app(&outcome, &app);
        let state = self.read_after_commit().await;
        super::kept::note_kept(&mut receipt, &state);
        let receipt = Some(receipt);
        reply(v1::DestroySnapshotResponse { receipt })
    }

    async fn restore(
        &self,
        call: Request<v1::RestoreSnapshotRequest>,
    ) -> Reply<v1::RestoreSnapshotResponse> {
        let request = message(call);
        let (state, mut key) = self.target_environment(&request).await?;
        let selection = selection(self, &request)?;
        if let Some(name) = selection
            .snapshot
            .as_ref()
            .filter(|_| request.environment.is_empty())
        {
            let snapshot = state.snapshot_named(&key.app, name.as_str());
            key = snapshot.map_err(rejected)?.environment.clone();
        }
        self.require(Need::All(Role::Admin, (&key).into()))?;
        // The snapshot can be one of another environment.
        let snapshot = match state.snapshot_named(&key.app, &request.name) {
            Err(unknown) if selection.snapshot.is_some() && !self.is_cluster_admin() => {
                return Err(rejected(unknown));
            }
            found => found.ok(),
        };
        restores::check_nothing_is_returning(&state, &key, &selection).map_err(rejected)?;
        let warnings = [
            snapshot.and_then(|it| copies::warning(&state, &it.environment, &key)),
            skipped_scripts_warning(&state, &key, &request.name),
            // Selected data that stays lost, because no snapshot has it.
            restores::unrestorable_data_warning(&state, &key, &selection),
            restores::initial_snapshot_warning(&state, &key, &selection, self.now()),
        ];
        let lost_nodes = restores::lost_node_warnings(&state, &key, &selection, self.now());
        let warnings = warnings.into_iter().flatten().chain(lost_nodes);
        if request.dry_run {
            let items = restores::replacing(&state, &key, &selection).map_err(rejected)?;
            let mut receipt = v1::Receipt {
                app: key.app.to_string(),
                environment: key.name.to_string(),
                ..v1::Receipt::default()
            };
            receipt::warn(&mut receipt, warnings);
            return reply(v1::RestoreSnapshotResponse {
                receipt: Some(receipt),
                parts: view::items(&state, &items),
            });
        }
        let id = request_id(&request.request_id)?;
        let replaces_data = !restores::replaced_nodes(&state, &key, &selection).is_empty();
        let command = SnapshotCommand::Restore(key.clone(), selection);
        let outcome = self.commit(&id, command.into()).await?;
        let Detail::Restore(restore) = outcome.detail else {
            return Err(Status::internal(
                "the request id belongs to another command",
            ));
        };
        let mut receipt = receipt::of_environment(&outcome, &key);
        receipt::warn(&mut receipt, warnings);
        if replaces_data {
            super::kept::note_later(&mut receipt);
        }
        receipt.wait = Some(v1::WaitTarget {
            restore: restore.0,
            ..receipt::wait_from(&outcome, WaitGoal::Restored, &key, "")
        });
        let state = self.read_after_commit().await;
        let items = state
            .restores
            .get(&restore)
            .map(|restore| &restore.items[..]);
        reply(v1::RestoreSnapshotResponse {
            receipt: Some(receipt),
            parts: view::items(&state, items.unwrap_or_default()),
        })
    }

    async fn cancel_restore(
        &self,
        call: Request<v1::CancelRestoreRequest>,
    ) -> Reply<v1::CancelRestoreResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let command = SnapshotCommand::CancelRestore(key.clone());
        let outcome = self.commit(&id, command.into()).await?;
        let receipt = Some(receipt::of_environment(&outcome, &key));
        reply(v1::CancelRestoreResponse { receipt })
    }

    async fn set_schedule(
        &self,
        call: Request<v1::SetSnapshotScheduleRequest>,
    ) -> Reply<v1::SetSnapshotScheduleResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let minute = request.time.as_deref().map(|time| {
            let hint = "write the time in UTC as HH:MM, such as 13:00";
            Schedule::parse_time(time)
                .ok_or_else(|| invalid_field("time", "invalid time of day", hint))
        });
        let change = ScheduleChange {
            enabled: request.enabled,
            minute: minute.transpose()?,
            keep: request.keep,
        };
        let command = SnapshotCommand::SetSchedule(key.clone(), change);
        let outcome = self.commit(&id, command.into()).await?;
        let state = self.read_after_commit().await;
        let environment = state.environments.get(&key);
        let mut receipt = receipt::of_environment(&outcome, &key);
        super::kept::note_kept(&mut receipt, &state);
        reply(v1::SetSnapshotScheduleResponse {
            receipt: Some(receipt),
            schedule: environment.map(|e| view::schedule(e.settings.snapshots)),
        })
    }
}

/// Resolves an app, or the name of a deleted app that still has snapshots.
fn app(state: &State, name: &str) -> Result<AppName, Status> {
    let mut apps = state.snapshots.values().map(|s| &s.environment.app);
    let found = apps.find(|app| app.as_str() == name).cloned();
    found.map_or_else(|| resolve::app(state, name), Ok)
}

fn name(text: &str) -> Result<SnapshotName, Status> {
    let hint = "up to 63 lowercase letters, digits and dashes, beginning with a letter";
    SnapshotName::parse(text).map_err(|error| {
        let message = format!(
            "snapshot name \"{:.80}\" {}",
            text.escape_debug().to_string(),
            error.problem
        );
        invalid_field("name", message, hint)
    })
}

fn optional_name(text: &str) -> Result<Option<SnapshotName>, Status> {
    (!text.is_empty()).then(|| name(text)).transpose()
}

/// An unknown type is refused, because treating it as "databases and volumes" would restore or
/// destroy too much.
fn kind(number: i32) -> Result<Option<SourceKind>, Status> {
    match SnapshotType::try_from(number) {
        Ok(SnapshotType::Unspecified) => Ok(None),
        Ok(SnapshotType::Database) => Ok(Some(SourceKind::Resource)),
        Ok(SnapshotType::Volume) => Ok(Some(SourceKind::Volume)),
        Err(_) => Err(invalid_field(
            "type",
            "unknown type of snapshot",
            "see fleet/v1/snapshots.proto",
        )),
    }
}

/// Returns a warning if a restore copies the data of another environment. The user may expect the
/// app's SQL scripts to change that data, but a restore does not run them.
fn skipped_scripts_warning(state: &State, key: &EnvironmentKey, snapshot: &str) -> Option<String> {
    let source = &state.snapshot_named(&key.app, snapshot).ok()?.environment;
    (source != key && !state.apps.get(&key.app)?.sql_scripts.is_empty()).then(|| {
        format!(
            "{} gets the data of {} unchanged; SQL scripts run only in fleet env create",
            key.name, source.name
        )
    })
}

fn selection(api: &Api, request: &v1::RestoreSnapshotRequest) -> Result<Selection, Status> {
    let names = request.only.clone();
    if names.len() > MAX_NAMES || names.iter().any(|name| name.len() > MAX_NAME_BYTES) {
        let message = format!("at most {MAX_NAMES} names of {MAX_NAME_BYTES} bytes can be given");
        return Err(invalid_field(
            "only",
            message,
            "omit them to restore everything",
        ));
    }
    let kind = kind(request.r#type)?;
    if request.at.is_some() && !request.name.is_empty() {
        return Err(invalid_field(
            "at",
            "a restore to a time uses no snapshot",
            "omit its name",
        ));
    }
    Ok(Selection {
        snapshot: optional_name(&request.name)?,
        filter: Filter { kind, names },
        // Selects only the databases and volumes whose node is lost or was removed.
        lost: request.lost,
        at: super::resources::postgres::moment(api, request.at)?,
    })
}
