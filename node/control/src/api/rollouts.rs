//! `fleet.v1.Rollouts`.

mod plan;

use fleet_model::{
    Command, Detail,
    command::{CanaryStep, PreviewCommand},
    rules::permission::Need,
    team::Role,
};
use fleet_proto::v1::{self, WaitGoal, rollouts_server::Rollouts};
use tonic::{Request, Status};

use super::{Api, Reply, message, receipt, reply, resolve};
use crate::errors::{invalid_field, rejected};

#[tonic::async_trait]
impl Rollouts for Api {
    async fn plan(&self, call: Request<v1::PlanRequest>) -> Reply<v1::PlanResponse> {
        let request = message(call);
        let state = self.quorum_read().await?;
        let environment =
            resolve::existing_environment(&state, &request.app, &request.environment)?;
        let key = environment.key.clone();
        let source = Some(&request.source_environment)
            .filter(|it| !it.is_empty())
            .map(|it| resolve::environment(&state, key.app.as_str(), it))
            .transpose()?;
        source
            .iter()
            .try_for_each(|it| self.require(Need::All(Role::Viewer, it.into())))?;
        reply(
            self.with_whole_cluster(move |state, observed| {
                plan::plan(state, observed, &key, source.as_ref(), request).map_err(rejected)
            })
            .await?,
        )
    }

    async fn rehearse(&self, call: Request<v1::RehearseRequest>) -> Reply<v1::RolloutResponse> {
        let request = message(call);
        let (state, key) = self.target_environment(&request).await?;
        let command = PreviewCommand::Rehearse {
            source: key.name,
            reference: request.release,
        };
        let command = Command::Preview(key.app.clone(), command.into());
        let outcome = self.commit_request(&request.request_id, command).await?;
        let Detail::Loaded { release, name } = &outcome.detail else {
            return Err(Status::internal("unexpected result of a rehearsal"));
        };
        let copy = resolve::environment(&state, key.app.as_str(), name)?;
        let receipt = v1::Receipt {
            release_id: release.to_string(),
            notices: Vec::from_iter(fleet_model::status::notes::rehearsed_services(
                &self.read_after_commit().await,
                release,
            )),
            ..receipt::with_goal(&outcome, &copy, WaitGoal::EnvironmentRunning)
        };
        reply(v1::RolloutResponse {
            receipt: Some(receipt),
        })
    }

    async fn set_canary(&self, call: Request<v1::SetCanaryRequest>) -> Reply<v1::RolloutResponse> {
        let request = message(call);
        let (_, key) = self.target_environment(&request).await?;
        let (step, goal) = match request.action.as_str() {
            "pause" => (CanaryStep::Pause, WaitGoal::Routed),
            "resume" => (CanaryStep::Resume, WaitGoal::Promoted),
            "complete" => (CanaryStep::Complete, WaitGoal::Promoted),
            _ => {
                return Err(invalid_field(
                    "action",
                    "unknown action",
                    "use pause, resume or complete",
                ));
            }
        };
        let command = Command::Canary(key.clone(), step);
        let outcome = self.commit_request(&request.request_id, command).await?;
        reply(v1::RolloutResponse {
            receipt: Some(receipt::of_release(&outcome, &key, goal)),
        })
    }
}
