//! `fleet.v1.Environments`.

mod cache;
mod change;

use fleet_model::{
    Command, Detail, State,
    app::autoscaling::Limits,
    builtin::SELF_SIGNED,
    command::{
        AccessChange, CertificateChange, EnvironmentOptions, LimitChange, Setting, SnapshotCommand,
    },
    data::resource::Password,
    data::{snapshot::KEPT_AFTER_DESTRUCTION, volume::NFS_SERVER_CAPABILITY},
    ids::AppName,
    ids::EnvironmentKey,
    rules::permission::{Need, copies},
    rules::{previews, reference},
    status::{notes, remaining_access},
    team::Role,
    time::Millis,
    traffic::access::Rate,
};
use fleet_proto::v1::{
    self,
    WaitGoal::{Active, CountReached, Inactive, Loaded, RolloutOver, Routed, Unloaded},
    environments_server::Environments,
};
use tonic::Request;

use self::change::{EnvironmentReply, Wait, respond};
use super::{Api, Reply, autoscaling, describe, message, non_empty, page, receipt, reply, resolve};
use crate::errors::{failed_precondition, rejected};

impl Api {
    /// A developer can create an environment, but only an admin protects it or chooses its certificate.
    pub(super) fn environment_options(
        &self,
        app: &AppName,
        request: &v1::CreateEnvironmentRequest,
    ) -> Result<EnvironmentOptions, tonic::Status> {
        if request.protected || ![SELF_SIGNED, ""].contains(&request.certificate.as_str()) {
            self.require(Need::All(Role::Admin, app.into()))?;
        }
        Ok(EnvironmentOptions {
            protected: request.protected,
            certificate: request.certificate.clone(),
            whitelist: request.whitelist.clone(),
        })
    }
}

#[tonic::async_trait]
impl Environments for Api {
    async fn create(&self, call: Request<v1::CreateEnvironmentRequest>) -> EnvironmentReply {
        let request = message(call);
        let (state, app) = self.target_app(&request.app).await?;
        // One command, so that the environment never exists without its whitelist and protection.
        let command = Command::CreateEnvironment {
            app: app.clone(),
            name: request.name.clone(),
            options: self.environment_options(&app, &request)?,
        };
        let outcome = self.commit_request(&request.request_id, command).await?;
        let key = resolve::environment(&state, app.as_str(), &request.name)?;
        respond(receipt::of_environment(&outcome, &key))
    }

    async fn list(
        &self,
        call: Request<v1::ListEnvironmentsRequest>,
    ) -> Reply<v1::ListEnvironmentsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let app = resolve::app(&state, &request.app)?;
        let rows = state
            .environments_of(&app)
            .map(|e| (e.key.name.to_string(), describe::environment(&state, e)));
        let (environments, next_page_token) =
            page::paginate(rows, request.page_size, &request.page_token);
        reply(v1::ListEnvironmentsResponse {
            environments,
            next_page_token,
        })
    }

    async fn describe(
        &self,
        call: Request<v1::DescribeEnvironmentRequest>,
    ) -> Reply<v1::DescribeEnvironmentResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let key = resolve::environment(&state, &request.app, &request.environment)?;
        let environment = reference::environment(&state, &key).map_err(rejected)?;
        let waiting = describe::waiting_of(self, &key, request.stale).await;
        let ssh_port = self.ssh_port().copied();
        reply(v1::DescribeEnvironmentResponse {
            description: Some(describe::description(
                self,
                &state,
                environment,
                waiting,
                ssh_port,
            )),
            log_index: state.index,
        })
    }

    async fn destroy(&self, call: Request<v1::EnvironmentRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let command = if request.no_snapshot {
            SnapshotCommand::DestroyEnvironment(environment).into()
        } else {
            Command::DestroyEnvironment { environment }
        };
        let has_data = self.local_state().volumes_of(&change.key).next().is_some();
        let mut receipt = change.receipt(&change.submit(command).await?, Wait::REMOVAL);
        let state = self.read_after_commit().await;
        if state.awaits_final_snapshot(&change.key) {
            let EnvironmentKey { app, name } = &change.key;
            receipt.notices.push(format!(
                "its data is saved in a final snapshot, which is kept for {} days: fleet \
                 snapshot list -e {name} -a {app}",
                KEPT_AFTER_DESTRUCTION.0 / 86_400_000
            ));
        }
        if has_data {
            super::kept::note_later(&mut receipt);
        }
        respond(receipt)
    }

    async fn load(&self, call: Request<v1::LoadRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let command = Command::Load {
            environment,
            reference: request.release,
        };
        let command = super::empty_start::command(command, request.start_empty);
        change.commit(command, Wait::Release(Loaded)).await
    }

    async fn activate(&self, call: Request<v1::ActivateRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let command = Command::Activate {
            environment,
            reference: request.release,
            now: request.now,
        };
        let before = self.local_state();
        let outcome = change.submit(command).await?;
        let (goal, release) = match &outcome.detail {
            Detail::Rollout { release, .. } => (Active, release.as_ref()),
            // The release is already active; the command only stopped the activation of another
            // one.
            _ => (Routed, None),
        };
        let mut receipt = change.receipt(&outcome, Wait::Release(goal));
        receipt::note_switch(&mut receipt, &before, release);
        respond(receipt)
    }

    async fn deactivate(&self, call: Request<v1::EnvironmentRequest>) -> EnvironmentReply {
        let (_, environment, change) = self.begin(call).await?;
        let command = Command::Deactivate { environment };
        change.commit(command, Wait::Release(Inactive)).await
    }

    async fn unload(&self, call: Request<v1::UnloadRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let state = self.quorum_read().await?;
        let offline = offline_warning(&state, &environment, &request.release);
        if let Some(warning) = offline.as_ref().filter(|_| request.refuse_active) {
            let hint = "activate another release first";
            return Err(failed_precondition("ACTIVE_RELEASE", warning, hint));
        }
        let command = Command::Unload {
            environment,
            reference: request.release,
        };
        let outcome = change.submit(command).await?;
        let mut receipt = change.receipt(&outcome, Wait::Release(Unloaded));
        receipt::warn(&mut receipt, offline);
        respond(receipt)
    }

    async fn cancel(&self, call: Request<v1::EnvironmentRequest>) -> EnvironmentReply {
        let (_, environment, change) = self.begin(call).await?;
        let command = Command::CancelRollout { environment };
        let before = self.local_state();
        let outcome = change.submit(command).await?;
        let mut receipt = change.receipt(&outcome, Wait::Release(RolloutOver));
        let outgoing = before.rollouts.get(&change.key);
        let outgoing = outgoing.and_then(|rollout| rollout.outgoing.as_ref());
        receipt::note_switch(&mut receipt, &before, outgoing);
        respond(receipt)
    }

    async fn set_autoscaling_limits(
        &self,
        call: Request<v1::SetAutoscalingLimitsRequest>,
    ) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let (min, max) = (request.min, request.max);
        let command = Command::SetLimits {
            environment,
            limits: Limits { min, max },
        };
        let mut receipt = change.receipt(&change.submit(command).await?, Wait::None);
        let state = self.read_after_commit().await;
        receipt
            .notices
            .extend(notes::own_limits(&state, &change.key));
        receipt::warn_of_sleepless(&mut receipt, &state, &change.key);
        respond(receipt)
    }

    async fn set_autoscaling_desired(
        &self,
        call: Request<v1::SetAutoscalingDesiredRequest>,
    ) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let command = Command::SetDesired {
            environment,
            reference: non_empty(request.release),
            count: request.count,
        };
        let outcome = change.submit(command).await?;
        let mut receipt = change.receipt(&outcome, Wait::Release(CountReached));
        let state = self.local_state();
        receipt
            .notices
            .extend(notes::own_limits(&state, &change.key));
        respond(receipt)
    }

    async fn set_autoscaling(&self, call: Request<v1::SetAutoscalingRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let command = Command::SetAutoscaling {
            environment,
            change: autoscaling::change(request.change)?,
        };
        change.commit(command, Wait::None).await
    }

    async fn describe_autoscaling(
        &self,
        call: Request<v1::DescribeAutoscalingRequest>,
    ) -> Reply<v1::DescribeAutoscalingResponse> {
        autoscaling::describe(self, message(call)).await
    }

    async fn set_protected(&self, call: Request<v1::SwitchRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let links = remaining_access::of_protection(&self.local_state(), &environment);
        let command = Command::Set(Setting::Protected(environment, request.on));
        let mut receipt = change.receipt(&change.submit(command).await?, Wait::None);
        let (state, key) = (self.read_after_commit().await, &change.key);
        let enabled = previews::of_app(&state, &key.app);
        let warning = enabled.and_then(|it| copies::preview_warning(&state, key, &it.settings));
        receipt::warn(&mut receipt, warning);
        receipt::warn(&mut receipt, links.filter(|_| request.on));
        respond(receipt)
    }

    async fn set_recycling(&self, call: Request<v1::SwitchRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        // Recycling replaces unhealthy frontends.
        let command = Command::Set(Setting::Recycling(environment, request.on));
        change.commit(command, Wait::None).await
    }

    async fn set_nfs(&self, call: Request<v1::SwitchRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let command = Command::Set(Setting::Nfs(environment, request.on));
        let mut receipt = change.receipt(&change.submit(command).await?, Wait::None);
        let state = self.read_after_commit().await;
        let no_nfs_reason = state.lacks_capability(NFS_SERVER_CAPABILITY);
        let warning = no_nfs_reason
            .filter(|_| request.on)
            .map(|why| format!("new releases are refused, because no node has an NFS server{why}"));
        receipt::warn(&mut receipt, warning);
        respond(receipt)
    }

    async fn set_certificate(&self, call: Request<v1::SetCertificateRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let name = request.certificate.as_str().into();
        let command =
            Command::Certificate(Box::new(CertificateChange::Choose { environment, name }));
        let mut receipt = change.receipt(&change.submit(command).await?, Wait::ROUTES);
        let state = self.read_after_commit().await;
        let notice = uncovered_hosts_warning(&state, &change.key, &request.certificate);
        receipt.notices.extend(notice);
        respond(receipt)
    }

    async fn set_redirect(&self, call: Request<v1::SwitchRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let on = request.on;
        let command =
            Command::Certificate(Box::new(CertificateChange::Redirect { environment, on }));
        change.commit(command, Wait::ROUTES).await
    }

    async fn set_whitelist(&self, call: Request<v1::SetWhitelistRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let name = request.whitelist.as_str().into();
        let command = Command::Access(Box::new(AccessChange::Choose { environment, name }));
        change.commit(command, Wait::ROUTES).await
    }

    async fn set_request_limits(
        &self,
        call: Request<v1::SetRequestLimitsRequest>,
    ) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let command = Command::Access(Box::new(AccessChange::Limit {
            environment,
            all: limit_change(request.requests),
            per_address: limit_change(request.address_requests),
            max_body_bytes: request.body_bytes,
        }));
        change.commit(command, Wait::ROUTES).await
    }

    async fn set_sleep_after(&self, call: Request<v1::SetSleepAfterRequest>) -> EnvironmentReply {
        let (request, key, change) = self.begin(call).await?;
        let outcome = change
            .submit(Command::Set(Setting::SleepAfter(
                key.clone(),
                Millis::seconds(request.seconds.into()),
            )))
            .await?;
        let (mut receipt, state) = (
            change.receipt(&outcome, Wait::None),
            self.read_after_commit().await,
        );
        if state
            .environments
            .get(&key)
            .is_some_and(|it| fleet_model::rules::sleep::sleepers(&state, it).is_empty())
        {
            receipt.notices.push(format!("no service sleeps yet; give one the minimum 0: fleet scale SERVICE --min 0 -e {} -a {}", key.name, key.app));
        }
        respond(receipt)
    }

    async fn set_sign_in(&self, call: Request<v1::SwitchRequest>) -> EnvironmentReply {
        let (request, key, change) = self.begin(call).await?;
        let secret = request.on.then(|| Password::from_random(rand::random()));
        let mut receipt = change.receipt(
            &change
                .submit(Command::Set(Setting::SignIn(key.clone(), secret)))
                .await?,
            Wait::ROUTES,
        );
        let has_ports = self
            .local_state()
            .environments
            .get(&key)
            .is_some_and(|it| !it.balancer_ports.is_empty());
        receipt::warn(
            &mut receipt,
            (request.on && has_ports).then(|| {
                "the ports of its balancers stay open; only a whitelist protects them".to_owned()
            }),
        );
        respond(receipt)
    }

    async fn set_cache(&self, call: Request<v1::SwitchRequest>) -> EnvironmentReply {
        cache::set(self, call).await
    }

    async fn flush_cache(&self, call: Request<v1::FlushCacheRequest>) -> EnvironmentReply {
        Box::pin(cache::flush(self, call)).await
    }

    async fn set_guard(&self, call: Request<v1::SetGuardRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        // The time after a promotion in which a failure causes a rollback.
        let guard = Millis::seconds(request.seconds.into());
        let command = Command::Set(Setting::Guard(environment, guard));
        change.commit(command, Wait::None).await
    }

    async fn set_drain(&self, call: Request<v1::SetDrainRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let time = Millis::seconds(request.seconds.into());
        let command = Command::Set(Setting::Drain(environment, time));
        change.commit(command, Wait::ROUTES).await
    }

    async fn set_maintenance(&self, call: Request<v1::SwitchRequest>) -> EnvironmentReply {
        let (request, environment, change) = self.begin(call).await?;
        let command = Command::Set(Setting::Maintenance(environment, request.on));
        change.commit(command, Wait::ROUTES).await
    }
}

/// Returns a warning if `release` is the active one and can be unloaded.
fn offline_warning(state: &State, key: &EnvironmentKey, release: &str) -> Option<String> {
    let environment = state.environments.get(key)?;
    let release = reference::loaded(state, environment, release).ok()?.release;
    let active = environment.active.as_ref() == Some(&release);
    (active && !environment.settings.protected).then(|| {
        let label = state.release_label(&release);
        format!("release {label} is active; unloading it takes {key} offline")
    })
}

fn limit_change(limit: Option<v1::RequestLimit>) -> LimitChange {
    let v1::RequestLimit { in_flight, rate } = limit.unwrap_or_default();
    LimitChange {
        in_flight,
        rate: rate.map(|rate| Rate {
            per_second: rate.per_second,
            burst: rate.burst,
        }),
    }
}

/// Returns a warning if the certificate does not cover every host of the environment.
pub(super) fn uncovered_hosts_warning(
    state: &State,
    key: &EnvironmentKey,
    certificate: &str,
) -> Option<String> {
    let missing = fleet_model::route::uncovered_host(state, key, certificate)?;
    let issued = state.certificates.get(certificate)?.issued.as_deref()?;
    let names = issued.names.join(", ");
    Some(format!(
        "the certificate covers {names}, but not {missing} of {key}, which gets the cluster's own certificate"
    ))
}
