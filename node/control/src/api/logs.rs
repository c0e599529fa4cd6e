//! `fleet.v1.Logs`. Workers store the output of their processes; any control node merges it.

mod autoscaling;
mod builds;
mod filter;
mod groups;
mod merge;
mod read;
mod settings;
mod source;
mod workers;

use fleet_proto::v1::{self, logs_server::Logs};
use tonic::Request;

use super::{Api, Reply, message, reply};

#[tonic::async_trait]
impl Logs for Api {
    type ReadLogsStream = read::Responses;

    async fn list_logs(&self, call: Request<v1::ListLogsRequest>) -> Reply<v1::ListLogsResponse> {
        reply(groups::list(self, message(call)).await?)
    }

    /// Returns only the log of autoscaling decisions. `read_logs` returns the output of processes.
    async fn view_log(&self, call: Request<v1::ViewLogRequest>) -> Reply<v1::ViewLogResponse> {
        reply(autoscaling::view(self, message(call)).await?)
    }

    async fn read_logs(&self, call: Request<v1::ReadLogsRequest>) -> Reply<read::Responses> {
        reply(read::open(self, message(call)).await?)
    }

    async fn get_log_settings(
        &self,
        call: Request<v1::GetLogSettingsRequest>,
    ) -> Reply<v1::GetLogSettingsResponse> {
        reply(settings::get(self, message(call)).await?)
    }

    async fn set_log_settings(
        &self,
        call: Request<v1::SetLogSettingsRequest>,
    ) -> Reply<v1::SetLogSettingsResponse> {
        reply(settings::set(self, message(call)).await?)
    }
}
