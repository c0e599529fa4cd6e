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

use std::sync::Arc;

use fleet_model::{State, environment::Environment, reference};
use fleet_proto::v1::{self, logs_server::Logs};
use tonic::{Request, Response, Status};

use super::{message, resolve};
use crate::{Context, refusal::rejected};

pub(crate) struct Api(pub(super) Arc<Context>);

#[tonic::async_trait]
impl Logs for Api {
    type ReadLogsStream = read::Responses;

    async fn list_logs(
        &self,
        request: Request<v1::ListLogsRequest>,
    ) -> Result<Response<v1::ListLogsResponse>, Status> {
        Ok(Response::new(
            groups::list(&self.0, message(request)).await?,
        ))
    }

    async fn view_log(
        &self,
        request: Request<v1::ViewLogRequest>,
    ) -> Result<Response<v1::ViewLogResponse>, Status> {
        Ok(Response::new(
            autoscaling::view(&self.0, message(request)).await?,
        ))
    }

    async fn read_logs(
        &self,
        request: Request<v1::ReadLogsRequest>,
    ) -> Result<Response<read::Responses>, Status> {
        Ok(Response::new(read::open(&self.0, message(request)).await?))
    }

    async fn get_log_settings(
        &self,
        request: Request<v1::GetLogSettingsRequest>,
    ) -> Result<Response<v1::GetLogSettingsResponse>, Status> {
        Ok(Response::new(
            settings::get(&self.0, message(request)).await?,
        ))
    }

    async fn set_log_settings(
        &self,
        request: Request<v1::SetLogSettingsRequest>,
    ) -> Result<Response<v1::SetLogSettingsResponse>, Status> {
        Ok(Response::new(
            settings::set(&self.0, message(request)).await?,
        ))
    }
}

fn environment<'a>(state: &'a State, app: &str, name: &str) -> Result<&'a Environment, Status> {
    let key = resolve::environment_or_default(state, app, name)?;
    reference::environment(state, &key).map_err(|rejection| rejected(&rejection))
}
