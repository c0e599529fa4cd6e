//! `config sql`: the SQL scripts that run in the database of a new environment that starts with a
//! copy of another's data.

mod input;

use fleet_proto::v1::sql_scripts_client::SqlScriptsClient;
use fleet_proto::v1::{
    AddSqlScriptRequest, GetSqlScriptRequest, ListSqlScriptsRequest, RemoveSqlScriptRequest,
    SqlScript,
};

use super::receipt;
use crate::args::SqlVerb;
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::{SqlScriptList, SqlScriptView};

pub(super) async fn run(session: &mut Session, verb: Option<SqlVerb>) -> Result {
    let (app, stale) = (session.app().await?, session.globals.stale);
    match verb.unwrap_or(SqlVerb::List) {
        SqlVerb::List => {
            let request = ListSqlScriptsRequest { app, stale };
            let response = session.read(SqlScriptsClient::list, request).await?;
            let list = SqlScriptList::new(&response.scripts);
            session.console.print_columns(&list, SqlScriptList::text)
        }
        SqlVerb::Add {
            name,
            source,
            resource,
        } => {
            let message = format!("Saved script as {name}");
            let script = SqlScript {
                name,
                resource: resource.unwrap_or_default(),
                text: input::read(session, source.as_deref()).await?,
            };
            let request = AddSqlScriptRequest {
                request_id: request_id(),
                app,
                script: Some(script),
            };
            let response = session.write(SqlScriptsClient::add, request).await?;
            receipt::report(session, response.receipt, &message).await
        }
        SqlVerb::Show { name } => {
            let request = GetSqlScriptRequest { app, name, stale };
            let script = session.read(SqlScriptsClient::get, request).await?;
            match session.console.is_json() {
                true => session.console.print_json(&SqlScriptView::from(&script)),
                false => session.console.write_file(&script.text),
            }
        }
        SqlVerb::Remove { name } => {
            let message = format!("Deleted script {name}");
            let request = RemoveSqlScriptRequest {
                request_id: request_id(),
                app,
                name,
            };
            let response = session.write(SqlScriptsClient::remove, request).await?;
            receipt::report(session, response.receipt, &message).await
        }
    }
}
