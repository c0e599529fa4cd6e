//! `fleet.v1.Builds`: the release library.

mod check;
mod images;
mod logs;

use std::{collections::BTreeSet, sync::Arc};

use fleet_model::{
    Command, Detail, State,
    build::{Build, BuildStatus},
    command::NewBuild,
    ids::Digest,
    image::BuildInput,
    manifest::Manifest,
    reference,
};
use fleet_proto::v1::{self, WaitGoal, builds_server::Builds};
use tonic::{Request, Response, Status};

use super::{actor, instant, message, page, request_id, resolve};
use crate::{
    Context, copies,
    refusal::{detail, invalid, refused, rejected, unread, with_detail},
};
use fleet_blobs::archive::{self, Listing};

pub(crate) struct Api(pub(crate) Arc<Context>);

#[tonic::async_trait]
impl Builds for Api {
    async fn create(
        &self,
        request: Request<v1::CreateBuildRequest>,
    ) -> Result<Response<v1::CreateBuildResponse>, Status> {
        let asked = message(request);
        let id = request_id(&asked.request_id)?;
        let state = self.0.read(false).await.map_err(unread)?;
        let app = resolve::app(&state, &asked.app)?;
        let digest = super::blobs::parse(&asked.sha256)?;
        let named = asked.environment.as_deref();
        let key = resolve::environment_or_default(&state, app.as_str(), named.unwrap_or_default())?;
        let environment = named.map(|_| key.clone());
        let size = self.obtain(&state, &digest).await?;
        let source = self.inspect(&digest, &asked.manifest_path).await?;
        let options = images::options(asked.options)?;
        let selection = images::accept(
            &state,
            &BuildInput {
                environment: &key,
                manifest: &source.manifest,
                tree: &source.listing,
                options: &options,
            },
        )?;
        let mut layers = Vec::new();
        for layer in images::new_layers(&self.0, &state, &options) {
            layers.push((layer.clone(), self.obtain(&state, layer).await?));
        }
        let command = Command::CreateBuild(NewBuild {
            app: app.clone(),
            name: asked.name,
            message: asked.message,
            digest,
            size,
            manifest: Arc::new(selection.manifest),
            holder: self.0.id(),
            environment: environment.as_ref().map(|key| key.name.clone()),
            description: asked.description,
            images: selection.images,
            layers,
        });
        let outcome = self.0.ask(&id, &actor(), &command).await.map_err(refused)?;
        let state = self.0.read(false).await.map_err(unread)?;
        let Detail::Build { id, name, release } = outcome.detail else {
            return Err(Status::internal("a build was answered with something else"));
        };
        let wait = v1::WaitTarget {
            goal: WaitGoal::BuildAvailable.into(),
            app: app.to_string(),
            release: id.to_string(),
            since_index: outcome.index.saturating_sub(1),
            ..v1::WaitTarget::default()
        };
        Ok(Response::new(v1::CreateBuildResponse {
            receipt: Some(v1::Receipt {
                log_index: outcome.index,
                repeated_request: outcome.repeated,
                app: app.to_string(),
                environment: environment.map_or_else(String::new, |key| key.name.to_string()),
                release: name,
                release_id: release
                    .as_ref()
                    .map(ToString::to_string)
                    .unwrap_or_default(),
                wait: Some(wait),
                notices: [source.warnings, selection.notices].concat(),
                ..v1::Receipt::default()
            }),
            build: state.builds.get(&id).map(|found| build(&state, found)),
            release_id: release.map(|id| id.to_string()).unwrap_or_default(),
        }))
    }

    async fn check(
        &self,
        request: Request<v1::CheckBuildRequest>,
    ) -> Result<Response<v1::CheckBuildResponse>, Status> {
        let state = self.0.read(false).await.map_err(unread)?;
        let context = self.0.clone();
        let checked =
            tokio::task::spawn_blocking(move || check::check(&context, &state, message(request)));
        let checked = checked
            .await
            .map_err(|_| Status::internal("checking the build panicked"))?;
        checked.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<v1::ListBuildsRequest>,
    ) -> Result<Response<v1::ListBuildsResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(asked.stale).await.map_err(unread)?;
        let app = resolve::app(&state, &asked.app)?;
        let mut builds: Vec<&Build> = state.builds.values().filter(|b| b.app == app).collect();
        builds.sort_by(|a, b| (b.created, &b.id).cmp(&(a.created, &a.id)));
        // Newest first, so the key counts down.
        let rows = builds.into_iter().map(|found| {
            let key = page::key(u64::MAX - found.created.0);
            (format!("{key}{}", found.id), build(&state, found))
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_by(|(a, _), (b, _)| a.cmp(b));
        let (builds, next_page_token) =
            page::cut(rows.into_iter(), asked.page_size, &asked.page_token);
        Ok(Response::new(v1::ListBuildsResponse {
            builds,
            next_page_token,
        }))
    }

    async fn get(
        &self,
        request: Request<v1::GetBuildRequest>,
    ) -> Result<Response<v1::GetBuildResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(asked.stale).await.map_err(unread)?;
        let app = resolve::app(&state, &asked.app)?;
        let found = reference::build(&state, &app, &asked.build).map_err(|r| rejected(&r))?;
        Ok(Response::new(v1::GetBuildResponse {
            build: Some(build(&state, found)),
        }))
    }

    type LogsStream = logs::Lines;

    async fn logs(
        &self,
        request: Request<v1::BuildLogsRequest>,
    ) -> Result<Response<Self::LogsStream>, Status> {
        let lines = logs::follow(&self.0, message(request)).await?;
        Ok(Response::new(lines))
    }

    async fn destroy(
        &self,
        request: Request<v1::DestroyBuildRequest>,
    ) -> Result<Response<v1::DestroyBuildResponse>, Status> {
        let asked = message(request);
        let id = request_id(&asked.request_id)?;
        let state = self.0.read(false).await.map_err(unread)?;
        let app = resolve::app(&state, &asked.app)?;
        let command = Command::DestroyBuild {
            app: app.clone(),
            reference: asked.build,
        };
        let outcome = self.0.ask(&id, &actor(), &command).await.map_err(refused)?;
        let (build_id, name) = match outcome.detail {
            Detail::Build { id, name, .. } => (id.to_string(), name),
            _ => Default::default(),
        };
        Ok(Response::new(v1::DestroyBuildResponse {
            receipt: Some(v1::Receipt {
                log_index: outcome.index,
                repeated_request: outcome.repeated,
                app: app.to_string(),
                release: name.clone(),
                ..v1::Receipt::default()
            }),
            build_id,
            name,
        }))
    }
}

impl Api {
    /// Returns the size of an uploaded object. It is fetched first if the upload went to another
    /// control node.
    async fn obtain(&self, state: &State, digest: &Digest) -> Result<u64, Status> {
        // Its grace begins anew: it must be here when the command that refers to it is committed.
        let (store, asked) = (self.0.blobs.clone(), digest.clone());
        let here = fleet_blobs::receive::blocking(move || store.confirm(&asked)).await;
        if !here.map_err(|error| unreadable(digest, &error))? {
            // In a task of its own: a large layer takes longer than the client waits before it retries.
            let (context, state, wanted) = (self.0.clone(), state.clone(), digest.clone());
            tokio::spawn(async move { copies::fetch(&context, &state, &wanted).await })
                .await
                .map_err(|_| Status::internal("fetching the artefact panicked"))?
                .map_err(|error| {
                    let hint = "upload it again: fleet release create does both";
                    let detail = detail("BLOB_MISSING", hint);
                    let message = format!("the artefact {digest} is not here: {error}");
                    with_detail(tonic::Code::FailedPrecondition, &message, &detail)
                })?;
        }
        let size = self.0.blobs.size(digest);
        size.map_err(|error| unreadable(digest, &error))?
            .ok_or_else(|| missing(digest))
    }

    /// Reads the artefact without trusting it.
    async fn inspect(&self, digest: &Digest, manifest: &str) -> Result<Source, Status> {
        let (store, digest) = (self.0.blobs.clone(), digest.clone());
        let manifest = manifest.trim_start_matches("./").to_owned();
        let inspected =
            tokio::task::spawn_blocking(move || inspect(&store, &digest, &manifest)).await;
        inspected.map_err(|_| Status::internal("inspecting the artefact panicked"))?
    }
}

struct Source {
    manifest: Manifest,
    listing: Listing,
    warnings: Vec<String>,
}

fn inspect(store: &fleet_blobs::Store, digest: &Digest, wanted: &str) -> Result<Source, Status> {
    let file = store
        .open_verified(digest)
        .map_err(|error| unreadable(digest, &error))?
        .ok_or_else(|| missing(digest))?;
    let inspection = archive::inspect(file, &archive::Limits::default()).map_err(|error| {
        invalid(
            error.to_string(),
            "make the archive anew without that entry",
        )
    })?;
    let name = inspection.manifest_name;
    if !wanted.is_empty() && wanted != name {
        let text = format!("the manifest would be {name}, not {wanted}");
        let hint = "it is fleet.yml at the top of the archive, or convox.yml where there is none";
        return Err(invalid(text, hint));
    }
    let report = fleet_manifest::report(&inspection.manifest);
    if let Some(problem) = check::combine(&check::manifest_problems(&name, &report)) {
        return Err(invalid(problem.message, &problem.hint.unwrap_or_default()));
    }
    let mut manifest = report.manifest;
    let mut warnings = Vec::new();
    for (file, bytes) in &inspection.crontabs {
        match bytes {
            Some(bytes) => warnings.extend(fleet_manifest::add_crontab(&mut manifest, file, bytes)),
            None => warnings.push(format!("{file} is ignored: it is not a regular file")),
        }
    }
    Ok(Source {
        manifest,
        listing: inspection.listing,
        warnings,
    })
}

fn missing(digest: &Digest) -> Status {
    Status::failed_precondition(format!("the artefact {digest} is not here"))
}

fn unreadable(digest: &Digest, error: &fleet_blobs::store::Error) -> Status {
    tracing::error!(%error, %digest, "an artefact cannot be read");
    Status::internal(error.to_string())
}

fn build(state: &State, build: &Build) -> v1::Build {
    // The one made with the build; those made of it later are younger.
    let release = state
        .releases
        .values()
        .filter(|release| release.build.as_ref() == Some(&build.id))
        .min_by_key(|release| (release.created, &release.id));
    let described = release.and_then(|release| release.description.strip_prefix("build "));
    let (status, reason) = match &build.status {
        BuildStatus::Running => (v1::BuildStatus::Creating, ""),
        BuildStatus::Complete => (v1::BuildStatus::Available, ""),
        BuildStatus::Failed { reason } => (v1::BuildStatus::Failed, reason.as_str()),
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
        reason: reason.to_owned(),
        message: build.message.clone(),
        created: Some(instant(build.created)),
        updated: Some(instant(build.updated)),
        sha256: build.digest.to_string(),
        size: build.size,
        loaded_in: loaded_in.into_iter().collect(),
        commit: String::new(),
        images: images::shown(build),
        manifest: build.manifest.text.clone(),
        release_id: release
            .map(|release| release.id.to_string())
            .unwrap_or_default(),
        description: described.unwrap_or(&build.message).to_owned(),
    }
}
