//! `fleet.v1.Resources`.

mod convert;
mod credentials;
pub(super) mod postgres;

use fleet_model::{
    Command, Detail, State,
    app::environment::Loaded,
    command::{Rename, ResourceCommand, SnapshotCommand},
    data::{
        resource::{
            Process, Resource, ResourceKey,
            credentials::Credentials,
            engine::{Engine, Tool},
        },
        snapshot::{SourceKind, SourceName},
    },
    ids::{EnvironmentKey, ResourceName},
    manifest::ResourceSpec,
    placement::Placer,
    process::{
        frontend::Phase,
        replication::{Member, Mode, driver::MAX_GRACE},
    },
    rules::{major_upgrade, permission::Need, report::Reason},
    state::resource_status::Status as Condition,
    status::durability,
    team::Role,
};
use fleet_proto::v1::{self, ProcessStatus, ResourceStatus, resources_server::Resources};
use tonic::{Request, Status};

use self::credentials::{credentials, credentials_to_api, is_write_only};
use super::{
    Api, Reply, instant, message, or_empty, receipt, reply, request::EnvironmentRequest,
    request_id, resolve,
};
use crate::errors::{invalid_field, rejected};

#[tonic::async_trait]
impl Resources for Api {
    async fn list(
        &self,
        call: Request<v1::ListResourcesRequest>,
    ) -> Reply<v1::ListResourcesResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let key = resolve::environment_or_default(&state, &request.app, &request.environment)?;
        let resources = list(self, &state, &key);
        reply(v1::ListResourcesResponse { resources })
    }

    async fn get(&self, call: Request<v1::GetResourceRequest>) -> Reply<v1::GetResourceResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let key = key(&state, &request.app, &request.environment, &request.name)?;
        let external = externals(self, &state, &key.environment).find(|e| *e.name == key.name);
        if let Some(external) = external {
            return reply(v1::GetResourceResponse {
                resource: Some(external.to_api()),
                credentials: external
                    .url
                    .filter(|_| self.reveals())
                    .map(Credentials::from_url)
                    .map(credentials_to_api),
            });
        }
        let resource = state.resource(&key).map_err(rejected)?;
        reply(v1::GetResourceResponse {
            resource: Some(to_api(self, &state, resource)),
            credentials: credentials(&state, resource)
                .filter(|_| self.reveals() && !is_write_only(&state, resource))
                .map(credentials_to_api),
        })
    }

    async fn restart(
        &self,
        call: Request<v1::RestartResourceRequest>,
    ) -> Reply<v1::RestartResourceResponse> {
        let request = message(call);
        let (command, goal) = (ResourceCommand::Restart, v1::WaitGoal::ResourceReady);
        let (_, _, receipt) = self
            .change_resource(&request, &request.name, command, Some(goal))
            .await?;
        reply(v1::RestartResourceResponse {
            receipt: Some(receipt),
        })
    }

    async fn rotate(
        &self,
        call: Request<v1::RotateResourceRequest>,
    ) -> Reply<v1::RotateResourceResponse> {
        let request = message(call);
        let (command, goal) = (ResourceCommand::Rotate, v1::WaitGoal::Rotated);
        let (state, key, mut receipt) = self
            .change_resource(&request, &request.name, command, Some(goal))
            .await?;
        let jobs = state.jobs.active_in(&key.environment).map(|job| job.name());
        let jobs = Some(Vec::from_iter(jobs).join(", ")).filter(|it| !it.is_empty());
        receipt::warn(
            &mut receipt,
            jobs.map(|it| format!("running jobs keep the old password: {it}")),
        );
        receipt::warn(&mut receipt, convert::rotation_warning(&state, &key));
        reply(v1::RotateResourceResponse {
            receipt: Some(receipt),
        })
    }

    async fn switch_over(
        &self,
        call: Request<v1::SwitchOverRequest>,
    ) -> Reply<v1::SwitchOverResponse> {
        let request = message(call);
        let (force, goal) = (request.force, v1::WaitGoal::SwitchedOver);
        let command = ResourceCommand::SwitchOver { force };
        let (state, key, mut receipt) = self
            .change_resource(&request, &request.name, command, Some(goal))
            .await?;
        receipt.notices.extend([
            format!("connections that are still open after {MAX_GRACE} are closed"),
            "a change of the primary empties unlogged tables and loses logical replication slots"
                .to_owned(),
        ]);
        let forced = state
            .resources
            .get(&key)
            .filter(|it| request.force && !it.is_ready(&state));
        receipt::warn(
            &mut receipt,
            forced.map(|it| {
                format!(
                    "{}; the other copy is in fleet kept",
                    it.loss_by_force(&state)
                )
            }),
        );
        reply(v1::SwitchOverResponse {
            receipt: Some(receipt),
        })
    }

    async fn upgrade(
        &self,
        call: Request<v1::UpgradeResourceRequest>,
    ) -> Reply<v1::UpgradeResourceResponse> {
        let request = message(call);
        let state = self.quorum_read().await?;
        let key = key(&state, &request.app, &request.environment, &request.name)?;
        if request.dry_run {
            let item = major_upgrade::item(&state, &key).map_err(rejected)?;
            return reply(v1::UpgradeResourceResponse {
                receipt: None,
                from: state
                    .resource(&key)
                    .map_err(rejected)?
                    .definition
                    .software(),
                to: or_empty(item.definition().map(|it| it.software())),
            });
        }
        let command = SnapshotCommand::Upgrade(key.clone());
        let outcome = self.commit_request(&request.request_id, command).await?;
        let mut receipt = receipt::with_goal(&outcome, &key.environment, v1::WaitGoal::Restored);
        if let (Some(wait), Detail::Restore(restore)) = (&mut receipt.wait, &outcome.detail) {
            wait.restore = restore.0;
        }
        super::kept::note_later(&mut receipt);
        reply(v1::UpgradeResourceResponse {
            receipt: Some(receipt),
            ..Default::default()
        })
    }

    async fn convert(
        &self,
        call: Request<v1::ConvertServiceRequest>,
    ) -> Reply<v1::ConvertServiceResponse> {
        reply(convert::run(self, message(call)).await?)
    }

    async fn rename(
        &self,
        call: Request<v1::RenameResourceRequest>,
    ) -> Reply<v1::RenameResourceResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let command = Command::Rename(Rename {
            environment: key.clone(),
            from: SourceName::new(SourceKind::Resource, &request.name),
            to: request.new_name,
            replace: request.replace,
        });
        let outcome = self.commit(&id, command).await?;
        let mut receipt = receipt::of_environment(&outcome, &key);
        receipt.notices.push(format!(
            "until its next restart, its output is in: fleet logs resource-{}",
            request.name.replace('_', "-")
        ));
        reply(v1::RenameResourceResponse {
            receipt: Some(receipt),
        })
    }

    async fn destroy(
        &self,
        call: Request<v1::DestroyResourceRequest>,
    ) -> Reply<v1::DestroyResourceResponse> {
        let request = message(call);
        let force = request.force;
        let command = ResourceCommand::Destroy { force };
        let (state, key, mut receipt) = self
            .change_resource(&request, &request.name, command, None)
            .await?;
        if let Some(release_or_job) = state.user_of_resource(&key) {
            let notice = format!("{release_or_job} uses it, so an empty instance replaces it");
            receipt.notices.push(notice);
        }
        super::kept::note_kept(&mut receipt, &self.read_after_commit().await);
        reply(v1::DestroyResourceResponse {
            receipt: Some(receipt),
        })
    }
}

impl Api {
    /// Returns the state before the command, the resource, and a receipt that waits for `goal`.
    async fn change_resource(
        &self,
        request: &impl EnvironmentRequest,
        name: &str,
        command: ResourceCommand,
        goal: Option<v1::WaitGoal>,
    ) -> Result<(State, ResourceKey, v1::Receipt), Status> {
        let (id, app, environment) = request.common_fields();
        let (id, state) = (request_id(id)?, self.quorum_read().await?);
        let key = key(&state, app, environment, name)?;
        let command = Command::Resource(key.clone(), command);
        let outcome = self.commit(&id, command).await?;
        let mut receipt = receipt::of_environment(&outcome, &key.environment);
        receipt.wait = goal.map(|goal| v1::WaitTarget {
            resource: name.to_owned(),
            ..receipt::wait(goal, &key.environment, "", 0, outcome.index)
        });
        Ok((state, key, receipt))
    }
}

pub(super) fn key(
    state: &State,
    app: &str,
    environment: &str,
    name: &str,
) -> Result<ResourceKey, Status> {
    Ok(ResourceKey {
        environment: resolve::environment_or_default(state, app, environment)?,
        name: ResourceName::parse(name).map_err(|error| {
            invalid_field("name", error.to_string(), "list them: fleet resources")
        })?,
    })
}

/// Returns the instances and the external resources of an environment, sorted by name.
pub(super) fn list(api: &Api, state: &State, key: &EnvironmentKey) -> Vec<v1::Resource> {
    let instances = state.visible_resources(key).map(|r| to_api(api, state, r));
    let externals = externals(api, state, key).map(|external| external.to_api());
    let mut all: Vec<_> = instances.chain(externals).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

fn to_api(api: &Api, state: &State, resource: &Resource) -> v1::Resource {
    let (definition, condition) = (&resource.definition, resource.status(state));
    let data = resource.data(state).filter(|volume| volume.node.is_some());
    let mirror_node = data.and_then(|it| super::volumes::mirror_node(state, it));
    let node = || {
        resource
            .primary
            .node
            .map(|node| resolve::node_name(state, node))
    };
    let services = state.services_using(&resource.key);
    let mut services: Vec<_> = services.map(|(_, name)| name.to_string()).collect();
    services.sort();
    services.dedup();
    let status = match condition {
        Condition::Pending if state.resources_sleep(&resource.key.environment) => {
            ResourceStatus::Asleep
        }
        Condition::Pending => ResourceStatus::Pending,
        Condition::Starting => ResourceStatus::Starting,
        Condition::Running => ResourceStatus::Running,
        Condition::Unhealthy => ResourceStatus::Unhealthy,
        Condition::Stopping => ResourceStatus::Stopping,
        Condition::Failed => ResourceStatus::Failed,
        Condition::Lost => ResourceStatus::Lost,
    };
    v1::Resource {
        name: resource.key.name.to_string(),
        r#type: definition.kind.clone(),
        status: status.into(),
        reason: or_empty(reason(state, resource)),
        url: or_empty(credentials(state, resource).map(|c| c.masked_url())),
        version: or_empty(definition.version.as_ref()),
        image: or_empty(definition.image.as_ref()),
        storage_bytes: definition.storage_bytes,
        size: resource.data(state).and_then(super::volumes::size),
        node: or_empty(data.map(|volume| volume.node_name.clone()).or_else(node)),
        node_lost: condition == Condition::Lost,
        // There is one copy of its data, or none if it keeps no data.
        copies: u32::from(definition.keeps_data())
            + u32::from(resource.replication.mode == Mode::InSync || mirror_node.is_some()),
        mirror_node: mirror_node.unwrap_or_default(),
        replication: postgres::replication(api, state, resource),
        archive: postgres::archive(state, resource),
        process: or_empty(resource.process_name()),
        address: or_empty(resource.primary.address.as_ref()),
        services,
        created: Some(instant(resource.created)),
        port: definition.port.into(),
        commands: definition.engine().map(commands),
        snapshots: resource
            .data(state)
            .and_then(|volume| super::snapshots::view::summary(state, volume)),
    }
}

fn commands(engine: Engine) -> v1::ResourceCommands {
    let argv = |tool| engine.tool(tool).unwrap_or_default();
    v1::ResourceCommands {
        sql: engine.is_sql(),
        console: argv(Tool::Console),
        export: argv(Tool::Export),
        import: argv(Tool::Import),
    }
}

fn reason(state: &State, resource: &Resource) -> Option<String> {
    let name = &resource.key.name;
    if resource.status(state) == Condition::Pending
        // Try a placement, only to get the reason why each node refuses the resource.
        && let Err(refusals) = Placer::of(state, state.now).place_instance(resource, Member::Primary)
    {
        let resource = name.clone();
        return Some(Reason::NoNodeForResource { resource, refusals }.to_string());
    }
    let replaced_by_url = || {
        let active = active_release(state, &resource.key.environment)?;
        name.external_url(&active.variables)
            .filter(|_| resource.definition.former_service.is_none())?;
        Some(format!(
            "is not used, because {} is set",
            name.url_variable()
        ))
    };
    let damage = || durability::damage(resource).into_iter().flatten().next();
    resource
        .reason(state)
        .or_else(replaced_by_url)
        .or_else(damage)
}

/// A resource of the active release for which the user has set a URL, so fleet runs no instance.
struct External<'a> {
    name: &'a ResourceName,
    spec: &'a ResourceSpec,
    /// `None` if the caller cannot read the variable.
    url: Option<&'a str>,
    services: Vec<String>,
}

fn active_release<'a>(state: &'a State, key: &EnvironmentKey) -> Option<&'a Loaded> {
    resolve::active(state, state.environments.get(key)?)
}

fn externals<'a>(
    api: &Api,
    state: &'a State,
    key: &'a EnvironmentKey,
) -> impl Iterator<Item = External<'a>> + use<'a> {
    let readable = state
        .environments
        .get(key)
        .filter(|_| api.allows(&Need::All(Role::Developer, key.into())));
    let active = active_release(state, key);
    active.into_iter().flat_map(move |loaded| {
        let manifest = &loaded.manifest;
        manifest.resources.iter().filter_map(move |(name, spec)| {
            let url = name.external_url(&loaded.variables)?;
            let services = manifest.services.keys().filter(|s| manifest.binds(s, name));
            let has_instance = state.visible_resources(key).any(|r| r.key.name == *name);
            (!has_instance).then(|| External {
                name,
                spec,
                url: readable
                    .filter(|it| !it.write_only.contains(&*name.url_variable()))
                    .map(|_| url),
                services: super::strings(services),
            })
        })
    })
}

impl External<'_> {
    fn to_api(&self) -> v1::Resource {
        v1::Resource {
            name: self.name.to_string(),
            r#type: self.spec.kind.clone(),
            status: ResourceStatus::External.into(),
            reason: format!("{} is set", self.name.url_variable()),
            url: or_empty(self.url.map(|url| Credentials::from_url(url).masked_url())),
            services: self.services.clone(),
            ..v1::Resource::default()
        }
    }
}

/// Returns the row of a resource's process in `fleet ps`.
pub(super) fn process(state: &State, resource: &Resource, process: &Process) -> v1::Process {
    let (observed, limits) = (&process.observed, resource.definition.limits);
    let member = resource.member_of(process.id);
    let status = match resource.instance(member).status(state) {
        Condition::Starting if observed.phase >= Phase::Starting => ProcessStatus::Starting,
        Condition::Pending | Condition::Starting => ProcessStatus::Pending,
        Condition::Running => ProcessStatus::Running,
        Condition::Unhealthy => ProcessStatus::Unhealthy,
        Condition::Stopping => ProcessStatus::Stopping,
        Condition::Failed => ProcessStatus::Failed,
        Condition::Lost => ProcessStatus::Lost,
    };
    v1::Process {
        id: resource.name_of(process),
        app: resource.key.environment.app.to_string(),
        environment: resource.key.environment.name.to_string(),
        service: resource.service_name(),
        status: status.into(),
        started: observed
            .pid
            .map(|_| instant(observed.restarted_at.unwrap_or(process.placed_at))),
        command: process
            .outdated
            .as_deref()
            .unwrap_or(&resource.definition)
            .software()
            + if member == Member::Standby {
                " (standby)"
            } else {
                ""
            },
        node_id: process.node.0,
        node: resolve::node_name(state, process.node),
        address: or_empty(observed.address.as_ref()),
        reason: observed.reason.to_string(),
        cpu_millicores: limits.cpu_millicores.unwrap_or(0),
        memory_bytes: limits.memory_bytes.unwrap_or(0),
        ..v1::Process::default()
    }
}
