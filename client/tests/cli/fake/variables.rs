//! The API for an app's environment variables, as implemented by the fake node that the CLI tests
//! talk to. It records each call and returns fixed data, plus what the test has put in `script`.

use fleet_proto::v1::*;
use tonic::{Request, Response};

use super::Fake;
use super::services::{RpcResult, new_call};

#[tonic::async_trait]
impl variables_server::Variables for Fake {
    async fn parse(
        &self,
        _: Request<ParseVariablesRequest>,
    ) -> Result<Response<ParseVariablesResponse>, tonic::Status> {
        Err(tonic::Status::unimplemented("no command uses it"))
    }

    async fn list(
        &self,
        request: Request<ListVariablesRequest>,
    ) -> RpcResult<ListVariablesResponse> {
        let message = request.get_ref();
        self.record(
            &request,
            new_call("list_variables", "", &message.app, &message.environment),
        )?;
        let script = self.script.lock().unwrap();
        Ok(Response::new(ListVariablesResponse {
            app: "shop".to_owned(),
            environment: "prod".to_owned(),
            release_id: "RCDEFGHIJK".to_owned(),
            variables: [("FOO", "bar"), ("KEY", "a\x1b\nb")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into_iter()
                .chain(script.variables.clone())
                .collect(),
            masked: script.masked.clone(),
            ..ListVariablesResponse::default()
        }))
    }

    async fn set(
        &self,
        request: Request<SetVariablesRequest>,
    ) -> RpcResult<ChangeVariablesResponse> {
        let message = request.get_ref();
        let set = message.variables.iter().map(|(k, v)| format!("{k}={v}"));
        let unset = message.unset.iter().map(|name| format!("-{name}"));
        let pairs: Vec<String> = set.chain(unset).collect();
        let mut call = new_call(
            "set",
            &message.request_id,
            &message.app,
            &message.environment,
        );
        call.argument = pairs.join(" ");
        self.record(&request, call.clone())?;
        let mut receipt = self.receipt(&call, WaitGoal::Unspecified);
        receipt.notices = vec!["the newest release was never active".to_owned()];
        Ok(Response::new(ChangeVariablesResponse {
            receipt: Some(receipt),
            description: "env add:FOO".to_owned(),
            ..ChangeVariablesResponse::default()
        }))
    }

    async fn unset(
        &self,
        request: Request<UnsetVariablesRequest>,
    ) -> RpcResult<ChangeVariablesResponse> {
        let message = request.get_ref();
        self.record(
            &request,
            new_call(
                "unset",
                &message.request_id,
                &message.app,
                &message.environment,
            ),
        )?;
        Ok(Response::new(ChangeVariablesResponse::default()))
    }

    async fn mask(
        &self,
        request: Request<MaskVariablesRequest>,
    ) -> RpcResult<MaskVariablesResponse> {
        let message = request.get_ref();
        let mut call = new_call(
            "mask",
            &message.request_id,
            &message.app,
            &message.environment,
        );
        call.argument = format!("+{} -{}", message.mask.join(","), message.unmask.join(","));
        self.record(&request, call)?;
        Ok(Response::new(MaskVariablesResponse::default()))
    }
}
