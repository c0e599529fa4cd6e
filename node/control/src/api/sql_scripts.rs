//! `fleet.v1.SqlScripts`. An app's SQL scripts run on the databases of a new environment that is
//! created from a snapshot, for example to remove personal data.

use fleet_model::{
    Command, command::SqlScriptChange, data::sql_script::SqlScript, ids::ResourceName,
    rules::reference,
};
use fleet_proto::v1::{self, sql_scripts_server::SqlScripts};
use tonic::Request;

use super::{Api, Reply, message, non_empty, or_empty, receipt, reply, resolve};
use crate::errors::{invalid, rejected};

#[tonic::async_trait]
impl SqlScripts for Api {
    async fn add(&self, call: Request<v1::AddSqlScriptRequest>) -> Reply<v1::SqlScriptResponse> {
        let request = message(call);
        let (state, app) = self.target_app(&request.app).await?;
        let v1::SqlScript {
            name,
            resource,
            text,
        } = request.script.unwrap_or_default();
        let replaces = reference::sql_script(&state, &app, &name).is_ok();
        let notice = replaces.then(|| format!("it replaces the earlier script {name}"));
        let resource = non_empty(resource).map(|name| ResourceName::parse(&name));
        let script = SqlScript {
            name,
            resource: resource
                .transpose()
                .map_err(|error| invalid(error.to_string(), "list the names: fleet resources"))?,
            text: text.into(),
        };
        // The Raft state machine also checks the script, but a script that is too large for a log
        // entry never reaches it.
        script.check().map_err(rejected)?;
        let command = Command::SqlScript(app.clone(), SqlScriptChange::Save(script));
        let outcome = self.commit_request(&request.request_id, command).await?;
        let mut receipt = receipt::of_app(&outcome, &app);
        receipt.notices.extend(notice.filter(|_| !outcome.repeated));
        let receipt = Some(receipt);
        reply(v1::SqlScriptResponse { receipt })
    }

    async fn list(
        &self,
        call: Request<v1::ListSqlScriptsRequest>,
    ) -> Reply<v1::ListSqlScriptsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let app = state.apps.get(&resolve::app(&state, &request.app)?);
        let scripts = app.iter().flat_map(|app| app.sql_scripts.values());
        let scripts = scripts.map(|script| to_api(script, "")).collect();
        reply(v1::ListSqlScriptsResponse { scripts })
    }

    async fn get(&self, call: Request<v1::GetSqlScriptRequest>) -> Reply<v1::SqlScript> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let app = resolve::app(&state, &request.app)?;
        let script = reference::sql_script(&state, &app, &request.name).map_err(rejected)?;
        reply(to_api(script, &script.text))
    }

    async fn remove(
        &self,
        call: Request<v1::RemoveSqlScriptRequest>,
    ) -> Reply<v1::SqlScriptResponse> {
        let request = message(call);
        let (_, app) = self.target_app(&request.app).await?;
        let change = SqlScriptChange::Remove { name: request.name };
        let command = Command::SqlScript(app.clone(), change);
        let outcome = self.commit_request(&request.request_id, command).await?;
        let receipt = Some(receipt::of_app(&outcome, &app));
        reply(v1::SqlScriptResponse { receipt })
    }
}

fn to_api(script: &SqlScript, text: &str) -> v1::SqlScript {
    v1::SqlScript {
        name: script.name.clone(),
        resource: or_empty(script.resource.as_ref()),
        text: text.to_owned(),
    }
}
