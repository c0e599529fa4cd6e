//! `fleet.v1.Builds`: creates, lists and destroys the builds of an app.

pub(super) mod added;
mod blind;
mod check;
mod files;
mod generate;
mod images;
mod logs;
pub(super) mod manifest_files;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fleet_blobs::archive::{self, Listing};
use fleet_manifest::RandomValue;
use fleet_model::{
    Command, Detail, Rejection, State,
    build::{Build, BuildStatus, git::CommitId},
    command::NewBuild,
    ids::{Digest, EnvironmentKey},
    manifest::Manifest,
    plan::builds::queue_reason,
    rules::images::{BuildInput, BuildOptions, Selection},
    rules::privileges,
    rules::reference,
    status::variables,
};
use fleet_package::resources::{self, Resource};
use fleet_proto::v1::{self, builds_server::Builds};
use tonic::{Request, Response, Status};

use super::{
    Api, Reply, blocking, instant, message, or_empty, page, receipt, reply, request_id, resolve,
};
use crate::context::CommandOutcome;
use crate::errors::{failed_precondition, invalid, rejected};

#[tonic::async_trait]
impl Builds for Api {
    async fn create(
        &self,
        call: Request<v1::CreateBuildRequest>,
    ) -> Reply<v1::CreateBuildResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (mut state, app) = self.target_app(&request.app).await?;
        let digest = super::blobs::parse(&request.sha256)?;
        let (files, forgotten) = manifest_files::accept(request.manifest_files)?;
        let name = request.environment.as_deref();
        let key = resolve::environment_or_default(&state, app.as_str(), name.unwrap_or_default())?;
        let environment = name.map(|_| key.clone());
        let size = self.fetch_blob(&state, &digest).await?;
        let (add, drop) = (&request.add_resources, &request.drop_resources);
        let added = added::select(&state, &key, add, drop)?;
        let source = Arc::new(self.inspect(&digest, &request.manifest_path, added).await?);
        if !self.is_cluster_admin() {
            privileges::check(&state, &app, &source.manifest)
                .map_err(|refusal| self.refuse(refusal))?;
        }
        let generated = self
            .generate(
                &state,
                environment.as_ref().filter(|_| !request.dry_run),
                &source.generated,
            )
            .await?;
        if !generated.is_empty() {
            state = self.quorum_read().await?;
        }
        let mut options = images::options(request.options)?;
        options.commit = CommitId::parse(&request.commit);
        // The first selection finds the Dockerfiles, and the second one passes their arguments.
        let selection = images::accept(self, &state, &source.input(&key, &options))?;
        options.declared = self.declared_arguments(&digest, &source, selection).await?;
        let selection = images::accept(self, &state, &source.input(&key, &options))?;
        let mut layers = Vec::new();
        for layer in images::new_layers(self, &state, &options) {
            layers.push((layer.clone(), self.fetch_blob(&state, layer).await?));
        }
        let command = Command::CreateBuild(NewBuild {
            app: app.clone(),
            name: request.name,
            message: request.message,
            digest,
            size,
            manifest: Arc::new(Manifest {
                files,
                ..selection.manifest
            }),
            stored_on: self.id(),
            environment: environment
                .as_ref()
                .filter(|_| !request.no_release)
                .map(|key| key.name.clone()),
            description: request.description,
            images: selection.images,
            layers,
            commit: options.commit,
        });
        let outcome = self.commit(&id, command).await?;
        let state = self.quorum_read().await?;
        let notices = [
            &source.warnings[..],
            &selection.notices,
            &generated,
            &forgotten,
        ]
        .concat();
        created(&state, &outcome, (&key, environment.is_some()), notices).map(Response::new)
    }

    async fn get_manifest_files(
        &self,
        call: Request<v1::GetManifestFilesRequest>,
    ) -> Reply<v1::GetManifestFilesResponse> {
        reply(manifest_files::get(
            &self.quorum_read().await?,
            &message(call),
        )?)
    }

    async fn check(&self, call: Request<v1::CheckBuildRequest>) -> Reply<v1::CheckBuildResponse> {
        let state = self.quorum_read().await?;
        let api = self.clone();
        let check = move || check::check(&api, &state, message(call));
        reply(blocking("checking the build", check).await??)
    }

    async fn list(&self, call: Request<v1::ListBuildsRequest>) -> Reply<v1::ListBuildsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let app = resolve::app(&state, &request.app)?;
        let builds = state.builds.values().filter(|build| build.app == app);
        // Newest first, so the key counts down.
        let rows = builds.map(|record| {
            let key = page::key(u64::MAX - record.created.0);
            (format!("{key}{}", record.id), build(&state, record))
        });

        let (builds, next_page_token) =
            page::paginate(page::sorted(rows), request.page_size, &request.page_token);
        reply(v1::ListBuildsResponse {
            builds,
            next_page_token,
        })
    }

    async fn get(&self, call: Request<v1::GetBuildRequest>) -> Reply<v1::GetBuildResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let app = resolve::app(&state, &request.app)?;
        let record = reference::build(&state, &app, &request.build).map_err(rejected)?;
        reply(v1::GetBuildResponse {
            build: Some(build(&state, record)),
        })
    }

    type LogsStream = logs::Lines;

    async fn logs(&self, call: Request<v1::BuildLogsRequest>) -> Reply<Self::LogsStream> {
        reply(logs::follow(self, message(call)).await?)
    }

    async fn destroy(
        &self,
        call: Request<v1::DestroyBuildRequest>,
    ) -> Reply<v1::DestroyBuildResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, app) = self.target_app(&request.app).await?;
        let command = Command::DestroyBuild {
            app: app.clone(),
            reference: request.build,
        };
        let outcome = self.commit(&id, command).await?;
        let (build_id, name) = match &outcome.detail {
            Detail::Build { id, name, .. } => (id.to_string(), name.clone()),
            _ => Default::default(),
        };
        reply(v1::DestroyBuildResponse {
            receipt: Some(v1::Receipt {
                release: name.clone(),
                ..receipt::of_app(&outcome, &app)
            }),
            build_id,
            name,
        })
    }
}

impl Api {
    /// Returns the size of an uploaded blob. It is fetched first if the upload went to another
    /// control node.
    async fn fetch_blob(&self, state: &State, digest: &Digest) -> Result<u64, Status> {
        // Resets the blob's age, so that garbage collection does not remove it before the command
        // that refers to it is committed.
        let (store, blob) = (self.blobs().clone(), digest.clone());
        let present = fleet_blobs::receive::blocking(move || store.touch_if_present(&blob)).await;
        if !present.map_err(|error| unreadable(digest, &error))? {
            // Fetch in a separate task, which survives a client retry. A large layer takes longer
            // than the client waits.
            let (api, state, blob) = (self.clone(), state.clone(), digest.clone());
            tokio::spawn(async move { api.copy_blob(&state, &blob).await })
                .await
                .map_err(|_| Status::internal("fetching the artefact panicked"))?
                .map_err(|error| {
                    let hint = "run fleet release create again to upload it";

                    let message = format!("the artefact {digest} is not on this node: {error}");
                    failed_precondition("BLOB_MISSING", message, hint)
                })?;
        }
        let size = self.blobs().size(digest);
        size.map_err(|error| unreadable(digest, &error))?
            .ok_or_else(|| missing(digest))
    }

    /// Reads the manifest and file list of an artefact, which is untrusted input.
    async fn inspect(
        &self,
        digest: &Digest,
        manifest: &str,
        added: Vec<Resource>,
    ) -> Result<InspectedSource, Status> {
        let (store, digest) = (self.blobs().clone(), digest.clone());
        let manifest = manifest.trim_start_matches("./").to_owned();
        let inspect = move || inspect(&store, &digest, &manifest, &added);
        let mut source = blocking("inspecting the artefact", inspect).await??;
        if !source.manifest.addresses.by_name.is_empty() {
            let base = |https| crate::urls::base("*", https, &self.config().settings);
            source.manifest.addresses.base_urls = (base(false), base(true));
        }
        Ok(source)
    }

    async fn declared_arguments(
        &self,
        digest: &Digest,
        source: &Arc<InspectedSource>,
        selection: Selection,
    ) -> Result<BTreeMap<String, BTreeSet<String>>, Status> {
        let (store, digest, source) = (self.blobs().clone(), digest.clone(), source.clone());
        // `inspect` has just verified the artefact.
        let open = move || open(&store, &digest);
        let read = move || images::declared_arguments(open, &source.listing, &selection);
        blocking("reading the Dockerfiles", read).await?
    }
}

/// `key` is the environment that has provided the variables, also if the request named none.
fn created(
    state: &State,
    outcome: &CommandOutcome,
    (key, is_named): (&EnvironmentKey, bool),
    notices: Vec<String>,
) -> Result<v1::CreateBuildResponse, Status> {
    let Detail::Build { id, name, release } = &outcome.detail else {
        return Err(Status::internal("unexpected result of creating a build"));
    };
    let mut receipt = v1::Receipt {
        environment: or_empty(is_named.then_some(&key.name)),
        release: name.clone(),
        release_id: or_empty(release.as_ref()),
        wait: Some(receipt::wait_for_build(outcome, &key.app, id)),
        notices,
        ..receipt::of_app(outcome, &key.app)
    };
    let record = state.builds.get(id);
    receipt::warn(
        &mut receipt,
        record
            .into_iter()
            .flat_map(|it| variables::of_build(state, key, it)),
    );
    Ok(v1::CreateBuildResponse {
        receipt: Some(receipt),
        build: record.map(|record| build(state, record)),
        release_id: or_empty(release.as_ref()),
    })
}

struct InspectedSource {
    manifest: Manifest,
    listing: Listing,
    warnings: Vec<String>,
    generated: BTreeMap<String, RandomValue>,
}

impl InspectedSource {
    fn input<'a>(&'a self, key: &'a EnvironmentKey, options: &'a BuildOptions) -> BuildInput<'a> {
        BuildInput {
            environment: key,
            manifest: &self.manifest,
            tree: &self.listing,
            options,
        }
    }
}

fn inspect(
    store: &fleet_blobs::Store,
    digest: &Digest,
    manifest_path: &str,
    added: &[Resource],
) -> Result<InspectedSource, Status> {
    let file = store
        .open_verified(digest)
        .map_err(|error| unreadable(digest, &error))?
        .ok_or_else(|| missing(digest))?;
    let inspection = archive::inspect(file, &archive::Limits::default()).map_err(|error| {
        invalid(
            error.to_string(),
            "create the archive again without that entry",
        )
    })?;
    let name = inspection.manifest_name;
    if !manifest_path.is_empty() && manifest_path != name {
        let text = format!("the manifest would be {name}, not {manifest_path}");
        let hint = "it is fleet.yml at the top of the archive, or convox.yml where there is none";
        return Err(invalid(text, hint));
    }
    let (text, notes) = added::apply(&name, &inspection.manifest, added)?;
    let report = fleet_manifest::report(&name, &text);
    if let Some(problem) = combine(&report.problems(&name)) {
        return Err(invalid(problem.message, &problem.hint.unwrap_or_default()));
    }
    let mut manifest = report.manifest;
    let warnings = report.warnings.iter();
    let mut warnings: Vec<_> = warnings.map(|one| format!("{name}: {one}")).collect();
    warnings.extend(notes);
    for (file, bytes) in &inspection.crontabs {
        match bytes {
            Some(bytes) => warnings.extend(fleet_manifest::add_crontab(&mut manifest, file, bytes)),
            None => warnings.push(format!("{file} is ignored: it is not a regular file")),
        }
    }
    files::set_fingerprints(&mut manifest, &inspection.listing, || open(store, digest))?;
    Ok(InspectedSource {
        manifest,
        generated: report.generated,
        listing: inspection.listing,
        warnings,
    })
}

fn missing(digest: &Digest) -> Status {
    Status::failed_precondition(format!("the artefact {digest} is not on this node"))
}

fn unreadable(digest: &Digest, error: &fleet_blobs::store::Error) -> Status {
    tracing::error!(%error, %digest, "an artefact cannot be read");
    Status::internal(error.to_string())
}

fn build(state: &State, build: &Build) -> v1::Build {
    // The oldest release is the one that was created with the build.
    let release = state
        .releases
        .values()
        .filter(|release| release.build.as_ref() == Some(&build.id))
        .min_by_key(|release| (release.created, &release.id));
    let release_description =
        release.and_then(|release| release.description.strip_prefix("build "));
    let (status, reason) = match &build.status {
        BuildStatus::Running => (v1::BuildStatus::Creating, None),
        BuildStatus::Complete => (v1::BuildStatus::Available, None),
        BuildStatus::Failed { reason } => (v1::BuildStatus::Failed, Some(reason)),
    };
    let loaded_in: BTreeSet<String> = state
        .loaded
        .iter()
        .filter(|(_, loaded)| loaded.build == build.id)
        .map(|(key, _)| key.environment.name.to_string())
        .collect();
    v1::Build {
        id: build.id.to_string(),
        name: build.name.clone(),
        status: status.into(),
        reason: or_empty(reason),
        message: build.message.clone(),
        created: Some(instant(build.created)),
        updated: Some(instant(build.updated)),
        sha256: build.digest.to_string(),
        size: build.size,
        loaded_in: loaded_in.into_iter().collect(),
        commit: or_empty(build.commit.as_ref()),
        queue_reason: or_empty(queue_reason(state, build)),
        images: images::to_api(build),
        manifest: build.manifest.text.clone(),
        generated_manifest: fleet_package::is_generated(&build.manifest.text),
        added_resources: Vec::from_iter(
            resources::added_in(&build.manifest.text)
                .into_iter()
                .map(|it| it.kind),
        ),
        release_id: or_empty(release.map(|release| &release.id)),
        description: release_description.unwrap_or(&build.message).to_owned(),
    }
}

/// The maximum number of problems in one error status, because a status is sent in a header of
/// limited size.
const MAX_COMBINED_PROBLEMS: usize = 10;

/// Combines problems into one rejection, for calls that cannot return a list.
fn combine(problems: &[Rejection]) -> Option<Rejection> {
    let [first, _, ..] = problems else {
        return problems.first().cloned();
    };
    let mut message = format!("found {} problems", problems.len());
    for problem in problems.iter().take(MAX_COMBINED_PROBLEMS) {
        message += &format!("\n- {}", problem.message);
        message.extend(problem.hint.iter().flat_map(|hint| ["\n  hint: ", hint]));
    }
    if problems.len() > MAX_COMBINED_PROBLEMS {
        message += &format!("\nand {} more", problems.len() - MAX_COMBINED_PROBLEMS);
    }
    Some(Rejection::new(first.code, message))
}

/// Opens a source that has been inspected.
fn open(store: &fleet_blobs::Store, digest: &Digest) -> Result<std::fs::File, Status> {
    store
        .open_unverified(digest)
        .map_err(|error| unreadable(digest, &error))?
        .ok_or_else(|| missing(digest))
}
