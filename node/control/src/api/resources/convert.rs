//! `Resources.Convert`.

use fleet_model::{
    Detail, State, command::SnapshotCommand, data::resource::ResourceKey, rules::conversion,
};
use fleet_proto::v1;
use tonic::Status;

use super::{Api, key, receipt, rejected};
use crate::api::kept;

const NOT_COPIED: &str = "changes by ALTER SYSTEM or in postgresql.conf and pg_hba.conf, mounted files \
                          and replication slots are not copied, and subscriptions are disabled";

pub(super) async fn run(
    api: &Api,
    request: v1::ConvertServiceRequest,
) -> Result<v1::ConvertServiceResponse, Status> {
    let state = api.quorum_read().await?;
    // The name in a Compose file can have underscores.
    let name = request.service.replace('_', "-");
    let key = key(&state, &request.app, &request.environment, &name)?;
    if request.dry_run {
        return Ok(v1::ConvertServiceResponse {
            receipt: None,
            effects: effects(&state, &key)?,
        });
    }
    let command = SnapshotCommand::Convert(key.clone());
    let outcome = api.commit_request(&request.request_id, command).await?;
    let mut receipt = receipt::with_goal(&outcome, &key.environment, v1::WaitGoal::Restored);
    if let (Some(wait), Detail::Restore(restore)) = (&mut receipt.wait, &outcome.detail) {
        wait.restore = restore.0;
        kept::note_later(&mut receipt);
        receipt.notices.push(NOT_COPIED.to_owned());
        if conversion::plan(&state, &key).is_ok_and(|it| !it.definition.durable) {
            receipt.notices.push("a standby needs PostgreSQL 13, the private network and a second worker; then run: fleet cluster protect".to_owned());
        }
        if state.backups.offsite.is_none() {
            receipt.notices.push(
                "a point-in-time restore needs a bucket; see fleet cluster backup --help"
                    .to_owned(),
            );
        }
    } else {
        (receipt.wait, receipt.unchanged) = (None, true);
    }
    Ok(v1::ConvertServiceResponse {
        receipt: Some(receipt),
        effects: Vec::new(),
    })
}

fn effects(state: &State, key: &ResourceKey) -> Result<Vec<String>, Status> {
    if conversion::earlier(state, key).is_some() {
        return Ok(Vec::new());
    }
    let definition = conversion::plan(state, key).map_err(rejected)?.definition;
    let (name, software) = (&key.name, definition.software());
    let standby = if definition.durable { "a" } else { "no" };
    Ok(vec![
        format!(
            "Service {name} of {} becomes a resource with {software} and {standby} standby.",
            key.environment
        ),
        "It admits no clients while its data is copied. Its volume is kept.".to_owned(),
        format!("Its host names, roles and databases stay, but {NOT_COPIED}."),
    ])
}

pub(super) fn rotation_warning(state: &State, key: &ResourceKey) -> Option<String> {
    let resource = state.resources.get(key)?;
    let service = &resource.definition.former_service.as_ref()?.name;
    Some(match conversion::password::of_app(state, resource) {
        Some(_) => format!(
            "the role app gets the POSTGRES_PASSWORD of service {service} again; for a new \
             password, change that value and deploy"
        ),
        None => format!(
            "only the role app gets a new password; change those of the other roles from service \
             {service} with ALTER ROLE"
        ),
    })
}
