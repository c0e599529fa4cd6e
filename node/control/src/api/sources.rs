//! `fleet.v1.Sources`: does for a client without files what `fleet deploy` does before it creates
//! a build.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use fleet_blobs::Store;
use fleet_model::{
    State,
    app::environment::Environment,
    build::git::{BranchName, CommitId},
    builtin::SYSTEM_VARIABLES,
    ids::EnvironmentKey,
    manifest::Variables,
    rules::{permission::Need, previews::remote_branch, reference},
    status::manifest_files,
    team::Role,
};
use fleet_package::{Inputs, Options, PackOutput, Source, resources::Resource};
use fleet_proto::v1::{
    self, builds_server::Builds, pack_source_request::Source as Requested, sources_server::Sources,
};
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::{sync::Semaphore, time::timeout};
use tonic::{Request, Status};

use super::{Api, Reply, blocking, builds::added, message, non_empty, reply, resolve};
use crate::{
    errors::{failed_precondition, invalid_field, rejected},
    sources::{self, TRANSFER_TIMEOUT, repo::Repo},
};

/// Each call can need a gigabyte of disk space, so further ones wait.
static TURNS: Semaphore = Semaphore::const_new(4);

/// What is packed.
enum Content {
    Compose(String),
    Fetched(Repo, CommitId),
}

#[tonic::async_trait]
impl Sources for Api {
    type PackStream = BoxStream<'static, Result<v1::PackSourceResponse, Status>>;

    async fn pack(&self, call: Request<v1::PackSourceRequest>) -> Reply<Self::PackStream> {
        let request = message(call);
        let state = self.quorum_read().await?;
        let key = resolve::environment_or_default(&state, &request.app, &request.environment)?;
        let source = request.source.ok_or_else(|| {
            invalid_field("source", "the source is missing", "set compose or remote")
        })?;
        let (api, add) = (self.clone(), request.add_resources);
        let response = async move { Box::pin(api.pack_source(&state, &key, source, add)).await };
        reply(stream::once(response).boxed())
    }
}

impl Api {
    async fn pack_source(
        &self,
        state: &State,
        key: &EnvironmentKey,
        source: Requested,
        add_resources: Vec<String>,
    ) -> Result<v1::PackSourceResponse, Status> {
        let environment = reference::environment(state, key).map_err(rejected)?;
        let mut options = Options {
            variables: Some(self.readable_variables(environment)),
            generates: true,
            ..Options::default()
        };
        // Until a deploy succeeds, the form asks for the database again, and the new answer applies.
        let earlier = added::of_failed_first_deploy(state, key);
        let drop_resources = Vec::from_iter(earlier.into_iter().map(|it| it.kind));
        let added = added::select(state, key, &add_resources, &drop_resources)?;
        let turn = TURNS.acquire().await;
        let (content, branch) = match source {
            Requested::Compose(text) => (Content::Compose(text), String::new()),
            Requested::Remote(remote) => {
                // Already here, because each file is read with a run of `git`.
                super::builds::manifest_files::check(&remote.manifest_files)?;
                options.manifests = match remote.manifest_files {
                    named if named.is_empty() => manifest_files::of(state, key).to_vec(),
                    named => named,
                };
                self.fetch_branch(state, key, remote.branch).await?
            }
        };
        let (store, variables) = (self.blobs().clone(), environment.variables.clone());
        let packed = blocking("packing the source", move || {
            let _turn = turn;
            pack(&store, &content, options, &variables, &added)
        });
        let (mut response, inputs) = packed
            .await?
            .map_err(|error| failed_precondition("PACK_FAILED", format!("{error:#}"), ""))?;
        if let Some(inputs) = inputs {
            response.manifest.clone_from(&inputs.manifest);
            let checked = Builds::check(self, Request::new(check_request(key, inputs))).await?;
            let checked = checked.into_inner();
            response.problems.extend(checked.problems);
            response.removals = checked.removals;
        }
        let build = response
            .build
            .take()
            .filter(|_| response.problems.is_empty());
        Ok(v1::PackSourceResponse {
            build: build.map(|build| v1::CreateBuildRequest {
                app: key.app.to_string(),
                environment: Some(key.name.to_string()),
                add_resources,
                drop_resources,
                ..build
            }),
            branch,
            ..response
        })
    }

    /// A translation can quote the values that it gets.
    fn readable_variables(&self, environment: &Environment) -> BTreeMap<String, Option<String>> {
        let may_read = self.allows(&Need::All(Role::Developer, (&environment.key).into()));
        let variables = environment.variables.iter().map(|(name, value)| {
            let is_readable = may_read && !environment.write_only.contains(name);
            (name.to_string(), is_readable.then(|| value.to_string()))
        });
        variables.collect()
    }

    async fn fetch_branch(
        &self,
        state: &State,
        key: &EnvironmentKey,
        branch: String,
    ) -> Result<(Content, String), Status> {
        let named = non_empty(branch).map(|it| BranchName::parse(&it));
        let named = named.transpose().map_err(rejected)?;
        let repository = state.repository(&key.app);
        let tracked = repository.trackers.get(&key.name);
        let tracked = tracked.map(|it| remote_branch(state, &key.app, &it.branch).clone());
        let branch = named.or_else(|| tracked.clone());
        // The deploy key reads all branches, and an admin has chosen only one for this environment.
        if tracked.is_none() || branch != tracked {
            self.require(Need::All(Role::Admin, (&key.app).into()))?;
        }
        if repository.remote.is_none() {
            let message = format!("app {} has no remote repository", key.app);
            let hint = format!("fleet config repo URL -a {}", key.app);
            return Err(failed_precondition("NOT_READY", message, &hint));
        }
        let fetch = async {
            let (repo, branch) = self.download(state, &key.app, branch).await?;
            let commit = repo.commit("FETCH_HEAD").await?.id;
            repo.check_size(&commit).await?;
            anyhow::Ok((Content::Fetched(repo, commit), branch.to_string()))
        };
        timeout(TRANSFER_TIMEOUT, Box::pin(fetch))
            .await
            .context("the fetch timed out")
            .and_then(|it| it)
            .map_err(|error| failed_precondition("FETCH_FAILED", format!("{error:#}"), ""))
    }
}

/// Returns the response as far as the source decides it, and what the cluster must check.
fn pack(
    store: &Store,
    content: &Content,
    mut options: Options,
    variables: &Variables,
    added: &[Resource],
) -> anyhow::Result<(v1::PackSourceResponse, Option<Inputs>)> {
    let (packed, revision) = match content {
        Content::Compose(text) => (fleet_package::pack_compose(text, &options)?, None),
        Content::Fetched(repo, commit) => {
            let source = Source::find(commit.as_str(), repo.path())?;
            let revision = sources::revision(&source)?;
            options.manifests = fleet_package::locate(&source, &options.manifests).1;
            (fleet_package::pack(&source, &options)?, Some(revision))
        }
    };
    let PackOutput {
        package,
        mut inputs,
        mut report,
        ..
    } = packed;
    if let Some(it) = &mut inputs {
        let (text, notes) =
            fleet_package::resources::with_added(&it.manifest_path, &it.manifest, added)?;
        it.manifest = text;
        report.notes.extend(notes);
    }
    let build = package.map(|it| sources::store(store, &it, revision));
    let problems = report.problems.into_iter().map(|it| v1::BuildProblem {
        message: it.message,
        hint: it.hint.unwrap_or_default(),
        refusal: String::new(),
    });
    let (missing_variables, empty_variables) = inputs
        .as_ref()
        .map(|it| unset_variables(it, variables))
        .unwrap_or_default();
    let response = v1::PackSourceResponse {
        build: build.transpose()?.map(|build| v1::CreateBuildRequest {
            manifest_files: options.manifests,
            ..build
        }),
        problems: problems.collect(),
        warnings: report.warnings,
        notes: report.notes,
        missing_variables,
        empty_variables,
        ..v1::PackSourceResponse::default()
    };
    Ok((response, inputs))
}

/// Returns those that a deploy needs, and those that it would leave empty.
fn unset_variables(inputs: &Inputs, variables: &Variables) -> (Vec<String>, Vec<String>) {
    let manifest =
        fleet_manifest::report(&inputs.manifest_path, &inputs.manifest).checkable_manifest();
    let missing = manifest.missing_variables(variables);
    let mut empty = BTreeSet::new();
    for (name, service) in &manifest.services {
        let provided = manifest.provided_variables(name);
        let unset = manifest.program(service, variables).unset.into_iter();
        empty.extend(unset.filter(|it| {
            !provided.contains(it)
                && !missing.contains(it)
                && !SYSTEM_VARIABLES.contains(&it.as_str())
        }));
    }
    (missing, Vec::from_iter(empty))
}

fn check_request(key: &EnvironmentKey, inputs: Inputs) -> v1::CheckBuildRequest {
    v1::CheckBuildRequest {
        app: key.app.to_string(),
        environment: key.name.to_string(),
        manifest_path: inputs.manifest_path,
        manifest: inputs.manifest,
        files: inputs.dockerfiles,
        directories: inputs.contexts,
        deploy: true,
        ..v1::CheckBuildRequest::default()
    }
}
