//! Logs of the fake node. The responses come from `script`, which the test fills in. After its last
//! page, `view_log` returns the next error of the script, or else an empty page.

use fleet_proto::v1::*;
use tonic::{Request, Response, Status};

use super::Fake;
use super::services::{RpcResult, new_call};

#[tonic::async_trait]
impl logs_server::Logs for Fake {
    type ReadLogsStream = tokio_stream::Once<Result<ReadLogsResponse, Status>>;

    async fn read_logs(
        &self,
        request: Request<ReadLogsRequest>,
    ) -> RpcResult<Self::ReadLogsStream> {
        let mut script = self.script.lock().unwrap();
        script.log_reads.push(request.into_inner());
        let response = script.log_responses.pop_front().unwrap();
        Ok(Response::new(tokio_stream::once(Ok(response))))
    }

    async fn get_log_settings(
        &self,
        _: Request<GetLogSettingsRequest>,
    ) -> RpcResult<GetLogSettingsResponse> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn set_log_settings(
        &self,
        _: Request<SetLogSettingsRequest>,
    ) -> RpcResult<SetLogSettingsResponse> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn list_logs(&self, request: Request<ListLogsRequest>) -> RpcResult<ListLogsResponse> {
        let message = request.get_ref();
        let mut call = new_call("list_logs", "", &message.app, &message.environment);
        call.argument = message.release.clone();
        self.record(&request, call)?;
        Ok(Response::new(ListLogsResponse {
            groups: vec![LogGroup {
                environment: "prod".to_owned(),
                release: "8ef9d2f".to_owned(),
                group: "autoscaling-logs".to_owned(),
                ..Default::default()
            }],
            ..Default::default()
        }))
    }

    async fn view_log(&self, request: Request<ViewLogRequest>) -> RpcResult<ViewLogResponse> {
        let message = request.get_ref().clone();
        let (page, token) = {
            let mut script = self.script.lock().unwrap();
            script.view_log_requests.push(message.clone());
            (
                script.view_log_pages.pop_front(),
                script.view_log_requests.len().to_string(),
            )
        };
        let lines = match page {
            Some(lines) => lines,
            None => {
                let call = new_call("view_log", "", &message.app, &message.environment);
                self.record(&request, call)?;
                Vec::new()
            }
        };
        Ok(Response::new(ViewLogResponse {
            lines,
            next_page_token: token,
        }))
    }
}
