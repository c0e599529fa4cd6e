//! The paths of `--manifest`, which are stored with a build.

use fleet_model::{State, status::manifest_files};
use fleet_proto::v1;
use tonic::Status;

use crate::{api::resolve, errors::invalid_field};

const MAX_FILES: usize = 16;
const MAX_PATH_BYTES: usize = 1024;

pub(super) fn get(
    state: &State,
    request: &v1::GetManifestFilesRequest,
) -> Result<v1::GetManifestFilesResponse, Status> {
    let key = &resolve::existing_environment(state, &request.app, &request.environment)?.key;
    Ok(v1::GetManifestFilesResponse {
        app: key.app.to_string(),
        environment: key.name.to_string(),
        files: manifest_files::of(state, key).to_vec(),
    })
}

pub(in crate::api) fn check(files: &[String]) -> Result<(), Status> {
    let is_malformed =
        |it: &String| !(1..=MAX_PATH_BYTES).contains(&it.len()) || it.contains(char::is_control);
    if files.len() > MAX_FILES || files.iter().any(is_malformed) {
        let limits = format!(
            "give at most {MAX_FILES} paths of 1 to {MAX_PATH_BYTES} bytes, without control characters"
        );
        return Err(invalid_field(
            "manifest_files",
            "invalid paths of the manifest",
            &limits,
        ));
    }
    Ok(())
}

/// Returns the paths to store, or else a note that the next deploy will not use them.
pub(super) fn accept(files: Vec<String>) -> Result<(Vec<String>, Vec<String>), Status> {
    check(&files)?;
    // The clients of other users will read and upload these files.
    let is_outside =
        |path: &String| path.starts_with('/') || path.split('/').any(|part| part == "..");
    if !files.iter().any(is_outside) {
        return Ok((files, Vec::new()));
    }
    let note = "repeat --manifest in each deploy: it is not remembered, because the path is absolute or contains ..";
    Ok((Vec::new(), vec![note.to_owned()]))
}
