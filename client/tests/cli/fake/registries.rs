//! Registries of the fake node.

use fleet_proto::v1::*;
use tonic::{Request, Response};

use super::Fake;
use super::services::RpcResult;

fn registry(added: &AddRegistryRequest) -> Registry {
    Registry {
        server: added.server.clone(),
        username: added.username.clone(),
        mirrors: added.mirrors.clone(),
        insecure: added.insecure(),
    }
}

#[tonic::async_trait]
impl registries_server::Registries for Fake {
    async fn add(&self, request: Request<AddRegistryRequest>) -> RpcResult<AddRegistryResponse> {
        let added = request.into_inner();
        let registry = Some(registry(&added));
        self.script.lock().unwrap().registries.push(added);
        Ok(Response::new(AddRegistryResponse {
            receipt: None,
            registry,
        }))
    }

    async fn list(&self, _: Request<ListRegistriesRequest>) -> RpcResult<ListRegistriesResponse> {
        let script = self.script.lock().unwrap();
        let registries = script.registries.iter().map(registry).collect();
        Ok(Response::new(ListRegistriesResponse { registries }))
    }

    async fn remove(
        &self,
        request: Request<RemoveRegistryRequest>,
    ) -> RpcResult<RemoveRegistryResponse> {
        let server = request.into_inner().server;
        let mut script = self.script.lock().unwrap();
        script.registries.retain(|added| added.server != server);
        Ok(Response::new(RemoveRegistryResponse::default()))
    }
}
