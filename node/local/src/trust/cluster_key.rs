//! The file `trust/cluster-key`, and the systemd credential of that name.
//!
//! A credential is read-only, but a rotation adds keys. So the file always has the keys, encrypted
//! with the credential if there is one.

use std::path::Path;

use fleet_trust::ClusterKey;

use super::files::{FilesError, read, write};
use crate::paths::Paths;

const PURPOSE: &str = "cluster key file";
const ENCRYPTED: &str = "encrypted ";

/// # Errors
/// If the file cannot be written, or would lose its encryption because the credential is missing.
pub fn write_cluster_key(paths: &Paths, key: &ClusterKey) -> Result<(), FilesError> {
    let (path, text) = (paths.cluster_key(), key.reveal());
    let text = match credential()? {
        Some(credential) => {
            ENCRYPTED.to_owned() + &fleet_trust::hex(&credential.seal(PURPOSE, text.as_bytes()))
        }
        None if is_encrypted(&path) => return Err(FilesError::Credential { path }),
        None => text,
    };
    write(&path, &(text + "\n"), paths)
}

/// Without the file, the credential is the key.
///
/// # Errors
/// If the file is invalid or unreadable. Only control nodes have it.
pub fn read_cluster_key(paths: &Paths) -> Result<ClusterKey, FilesError> {
    let path = paths.cluster_key();
    let text = match read(&path) {
        Err(error) if !path.exists() => return credential()?.ok_or(error),
        text => text?,
    };
    let Some(digits) = text.trim().strip_prefix(ENCRYPTED) else {
        return parse(&text, &path);
    };
    match credential()?.and_then(|key| key.open(PURPOSE, &fleet_trust::from_hex(digits)?).ok()) {
        Some(plain) => parse(&String::from_utf8_lossy(&plain), &path),
        None => Err(FilesError::Credential { path }),
    }
}

/// Returns the key for a new cluster: the one that the operator has provided, or a random one.
pub fn read_or_generate_cluster_key(paths: &Paths) -> Result<ClusterKey, FilesError> {
    match paths.cluster_key().exists() {
        true => read_cluster_key(paths),
        false => Ok(credential()?.unwrap_or_else(ClusterKey::generate)),
    }
}

/// Encrypts the file if a credential was added since it was written.
pub fn protect_cluster_key(paths: &Paths, key: &ClusterKey) -> Result<(), FilesError> {
    match credential()?.is_some() && !is_encrypted(&paths.cluster_key()) {
        true => write_cluster_key(paths, key),
        false => Ok(()),
    }
}

fn is_encrypted(path: &Path) -> bool {
    read(path).is_ok_and(|text| text.starts_with(ENCRYPTED))
}

/// See "Credentials" in systemd.exec(5).
fn credential() -> Result<Option<ClusterKey>, FilesError> {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY");
    let path = directory.map(|directory| Path::new(&directory).join("cluster-key"));
    let path = path.filter(|path| path.exists());
    path.map(|path| parse(&read(&path)?, &path)).transpose()
}

fn parse(text: &str, path: &Path) -> Result<ClusterKey, FilesError> {
    let path = path.to_owned();
    // The operator may have saved the key with an editor.
    let (text, _) = encoding_rs::UTF_8.decode_with_bom_removal(text.as_bytes());
    ClusterKey::parse(&text).map_err(|source| FilesError::ClusterKey { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_an_editor_has_saved_is_read() -> Result<(), FilesError> {
        let key = ClusterKey::generate();
        let saved = format!("\u{feff}{}\r\n", key.reveal());
        assert_eq!(parse(&saved, Path::new("key"))?.reveal(), key.reveal());
        Ok(())
    }
}
