//! The `SqlScripts` API of the fake node. `Fake::script` is not an SQL script: it holds the fake's
//! prepared responses and recorded requests.

use fleet_proto::v1::*;
use tonic::{Request, Response, Status};

use super::Fake;
use super::services::RpcResult;

#[tonic::async_trait]
impl sql_scripts_server::SqlScripts for Fake {
    async fn add(&self, request: Request<AddSqlScriptRequest>) -> RpcResult<SqlScriptResponse> {
        let added = request.into_inner().script;
        self.script.lock().unwrap().sql_scripts.extend(added);
        Ok(Response::new(SqlScriptResponse::default()))
    }

    async fn list(&self, _: Request<ListSqlScriptsRequest>) -> RpcResult<ListSqlScriptsResponse> {
        let scripts = self.script.lock().unwrap().sql_scripts.clone();
        Ok(Response::new(ListSqlScriptsResponse { scripts }))
    }

    async fn get(&self, request: Request<GetSqlScriptRequest>) -> RpcResult<SqlScript> {
        let name = request.into_inner().name;
        let scripts = self.script.lock().unwrap().sql_scripts.clone();
        let found = scripts.into_iter().find(|script| script.name == name);
        found
            .map(Response::new)
            .ok_or_else(|| Status::not_found(name))
    }

    async fn remove(
        &self,
        request: Request<RemoveSqlScriptRequest>,
    ) -> RpcResult<SqlScriptResponse> {
        let name = request.into_inner().name;
        let mut script = self.script.lock().unwrap();
        script.sql_scripts.retain(|added| added.name != name);
        Ok(Response::new(SqlScriptResponse::default()))
    }
}
