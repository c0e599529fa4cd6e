//! Chooses the manifest files of a build: those of `--manifest`, or else those of the environment.

use std::path::Path;

use fleet_package::{self as package, Inputs, Options, Source};
use fleet_proto::v1::{
    GetManifestFilesRequest, GetManifestFilesResponse, builds_client::BuildsClient,
};

use super::BuildSource;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// Returns the files of the environment if they replace the default ones.
pub(super) async fn remembered(
    session: &mut Session,
    build: &BuildSource,
) -> Result<Option<GetManifestFilesResponse>> {
    // An archive is uploaded unchanged, so its manifest always has a default name.
    if !build.manifest.is_empty() || matches!(build.source, Source::Archive(_)) {
        return Ok(None);
    }
    // The default manifest can name the app. Packing reports its errors, if it is used.
    let options = Options {
        manifest_only: true,
        ..Options::default()
    };
    match package::pack(&build.source, &options)
        .ok()
        .and_then(|it| it.inputs)
    {
        Some(it) => session.use_manifest(&it.manifest_path, &it.manifest, build.directory()),
        None => session.use_manifest("fleet.yml", "", build.directory()),
    }
    let request = GetManifestFilesRequest {
        app: session.app().await?,
        environment: build.environment.clone().unwrap_or_default(),
    };
    let response = session.read(BuildsClient::get_manifest_files, request);
    Ok(Some(response.await?).filter(|response| !response.files.is_empty()))
}

/// Returns the app of the packed source. Files that were `remembered` for one app do not deploy
/// another.
pub(super) async fn app(
    session: &mut Session,
    remembered: Option<GetManifestFilesResponse>,
    inputs: Option<&Inputs>,
    directory: Option<&Path>,
) -> Result<String> {
    if let Some(it) = inputs {
        session.use_manifest(
            &it.manifest_path,
            &it.manifest,
            directory.filter(|_| remembered.is_none()),
        );
    }
    let app = session.app().await?;
    match remembered.filter(|it| !app.is_empty() && it.app != app) {
        None => Ok(app),
        Some(it) => {
            let message = format!(
                "{} names the app {app}, not {}",
                it.files.join(", "),
                it.app
            );
            Err(Failure::usage(message).hint("choose one with -a"))
        }
    }
}
