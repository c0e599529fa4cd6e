//! `Exports.Import`: checks an export, stores its blobs, and then commits one command.
//!
//! An export has parsed manifests and settings, which are trusted like those of a backup. So only an
//! admin of the cluster may import.

use std::{io, sync::Arc};

use fleet_model::{
    Command, Detail, Entry, State,
    builtin::DEFAULT_ENVIRONMENT,
    command::Import,
    data::resource::Password,
    ids::{AppName, EnvironmentName},
    team::Scope,
};
use fleet_proto::v1::{self, ExportKind, import_request::Part};
use futures::StreamExt as _;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tonic::{Code, Status, Streaming};

use crate::{
    api::{Api, or_empty, receipt, request_id, resolve},
    context::fingerprint,
    errors::{invalid, rejected, with_causes, with_reason},
    store::export::{Error, Reader},
};

pub(super) async fn run(
    api: &Api,
    mut parts: Streaming<v1::ImportRequest>,
) -> Result<v1::ImportResponse, Status> {
    let Some(Part::Header(request)) = parts.message().await?.and_then(|it| it.part) else {
        return Err(invalid("an import must begin with its header", ""));
    };
    fingerprint::record(&request);
    let id = request_id(&request.request_id)?;
    let chunks = parts.map(|message| match message.map(|message| message.part) {
        Ok(Some(Part::Chunk(chunk))) => Ok(chunk),
        Ok(_) => Err(io::Error::other("only chunks may follow the header")),
        Err(status) => Err(io::Error::other(status.message().to_owned())),
    });
    let chunks = SyncIoBridge::new(StreamReader::new(chunks));
    let reader = blocking(move || Reader::open(chunks)).await?;
    let (header, state) = (reader.header.clone(), api.quorum_read().await?);
    let import = with_target(api, &state, &request, reader.import.clone())?;
    let (app, environment) = (import.build.app.clone(), import.build.environment.clone());
    api.set_scope(Scope {
        app: Some(app.clone()),
        environment: environment.clone(),
    });
    let taken = api.take_name(app.as_str(), None)?;
    let command = Command::Import(Box::new(import));
    if !state.cached_responses.contains_key(&id) {
        try_on(state, api, &command)?;
    }
    // The first blobs of a slow import would be older than the grace period before it ends.
    let (_pause, store) = (api.blobs().pause_collection(), api.blobs().clone());
    blocking(move || reader.store_blobs(&store)).await?;
    let outcome = api.commit(&id, command).await?;
    let Detail::Build { id, name, release } = &outcome.detail else {
        return Err(Status::internal("unexpected result of an import"));
    };
    let mut receipt = v1::Receipt {
        environment: environment.map_or(DEFAULT_ENVIRONMENT.to_owned(), |it| it.to_string()),
        release: name.clone(),
        release_id: or_empty(release.as_ref()),
        wait: Some(receipt::wait_for_build(&outcome, &app, id)),
        ..receipt::of_app(&outcome, &app)
    };
    let omitted = (!header.omitted.is_empty())
        .then(|| format!("set these up again: {}", header.omitted.join(", ")));
    receipt::warn(&mut receipt, taken.into_iter().chain(omitted));
    Ok(v1::ImportResponse {
        receipt: Some(receipt),
        build_id: id.to_string(),
        hold: header.hold,
    })
}

/// Sets the names, and all else that depends on this cluster.
fn with_target(
    api: &Api,
    state: &State,
    request: &v1::ImportHeader,
    mut import: Import,
) -> Result<Import, Status> {
    let build = &mut import.build;
    match (request.kind(), &mut import.environment) {
        (ExportKind::Build, None) => {
            let key = resolve::environment_or_default(state, &request.app, &request.environment)?;
            (build.app, build.environment) = (key.app, Some(key.name));
        }
        (ExportKind::App, Some(environment)) => {
            if !request.app.is_empty() {
                let app = AppName::parse(&request.app);
                build.app = app.map_err(|error| invalid(error.to_string(), ""))?;
            }
            let name = Some(request.environment.as_str()).filter(|it| !it.is_empty());
            let name = name.map(EnvironmentName::parse).transpose();
            build.environment = name.map_err(|error| invalid(error.to_string(), ""))?;
            if let Some(secret) = &mut environment.settings.sign_in {
                *secret = Password::from_random(rand::random());
            }
        }
        (_, None) => {
            return Err(invalid(
                "this is the export of a build",
                "use fleet builds import",
            ));
        }
        (_, Some(_)) => {
            return Err(invalid(
                "this is the export of an app",
                "use fleet apps import",
            ));
        }
    }
    build.stored_on = api.id();
    if !build.manifest.addresses.by_name.is_empty() {
        let base = |https| crate::urls::base("*", https, &api.config().settings);
        Arc::make_mut(&mut build.manifest).addresses.base_urls = (base(false), base(true));
    }
    Ok(import)
}

/// Finds a rejection before the blobs are transferred.
fn try_on(mut state: State, api: &Api, command: &Command) -> Result<(), Status> {
    let entry = Entry {
        index: state.index + 1,
        time: api.now(),
        request: None,
        actor: api.actor.clone(),
        command: command.clone(),
    };
    state.apply(entry).map(drop).map_err(rejected)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Status> {
    let result = crate::api::blocking("the import", work).await?;
    result.map_err(|error| {
        let (code, reason, remedy) = match &error {
            Error::Newer { .. } => (Code::FailedPrecondition, "NEWER_EXPORT", "upgrade it first"),
            Error::Store(error) if error.is_disk_full() => (
                Code::ResourceExhausted,
                "DISK_FULL",
                "see what uses the space: fleet node disk",
            ),
            _ => (Code::InvalidArgument, "INVALID_EXPORT", "export it again"),
        };
        let hint = format!("nothing was created; {remedy}");
        with_reason(code, reason, with_causes(&error), &hint)
    })
}
