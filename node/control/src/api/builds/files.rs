//! The files of an uploaded source that services mount.

use std::fs::File;

use fleet_blobs::archive::{self, Listing};
use fleet_model::{manifest::Manifest, rules::images::SourceTree as _};
use tonic::Status;

use crate::errors::invalid;

/// Checks that the source has the entries of `files`, and records their content.
pub(super) fn set_fingerprints(
    manifest: &mut Manifest,
    listing: &Listing,
    open: impl FnOnce() -> Result<File, Status>,
) -> Result<(), Status> {
    let mut files = Vec::new();
    for (name, service) in &mut manifest.services {
        for file in &mut service.runtime.container.files {
            let is_directory = file.source.is_empty() || listing.is_directory(&file.source);
            let fills_volume = service.runtime.mounts.iter().any(|it| it.path == file.path);
            let path = match is_directory {
                true => listing.resolve(&file.source),
                false => listing.content_path(&file.source).filter(|_| !fills_volume),
            };
            let kind = if fills_volume {
                "directory"
            } else {
                "file or directory"
            };
            let message = format!(
                "service {name} mounts ./{}, but the source has no such {kind}",
                file.source
            );
            files.push((
                path.ok_or_else(|| invalid(message, "correct `files`, and check .gitignore"))?,
                file,
            ));
        }
    }
    if files.is_empty() {
        return Ok(());
    }
    let all = archive::fingerprints(open()?, files.iter().map(|(path, _)| path.clone()))
        .map_err(|error| Status::internal(format!("cannot read the source: {error}")))?;
    for (path, file) in files {
        file.fingerprint.clone_from(&all[&path]);
    }
    Ok(())
}
