//! The key and certificate files in `trust/` of the data directory. The directory has mode 0700,
//! and the files are created with mode 0600.
//!
//! An authority is a certificate authority (CA) of the cluster. The cluster key is the symmetric
//! key that encrypts ("seals") the secrets in the replicated state.

use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fleet_trust::{
    CertificateDer, CredentialsError, NodeKey, SealError, certificates_from_pem,
    certificates_to_pem, key_from_pem, key_to_pem,
};
use serde::{Deserialize, Serialize};

use crate::clock::to_unix_ms;
use crate::{disk::write_atomic, paths::Paths};

#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    #[error("could not read {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("could not write {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("{path} does not contain {what}")]
    Malformed { path: PathBuf, what: &'static str },
    #[error(
        "{path} is encrypted with the systemd credential cluster-key, which is missing or has changed"
    )]
    Credential { path: PathBuf },
    #[error("{path} does not contain a cluster key")]
    ClusterKey { path: PathBuf, source: SealError },
}

/// The certificate of the node cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error(transparent)]
    Files(#[from] FilesError),
    #[error("the certificate of this node cannot be used")]
    Credentials(#[from] CredentialsError),
}

/// A certificate with its key, in one file, so that one is never replaced without the other.
#[derive(Debug)]
pub struct CertificateWithKey {
    pub certificate: CertificateDer<'static>,
    pub key: NodeKey,
    pub begins: SystemTime,
    pub expires: SystemTime,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CertificateFile {
    begins_unix_ms: u64,
    expires_unix_ms: u64,
    certificate: String,
    key: String,
}

impl CertificateWithKey {
    pub fn read(paths: &Paths) -> Result<Self, FilesError> {
        let path = paths.certificate();
        let format_error = || FilesError::Malformed {
            path: path.clone(),
            what: "a certificate with its key",
        };
        let file: CertificateFile = toml::from_str(&read(&path)?).map_err(|_| format_error())?;
        let certificates = certificates_from_pem(&file.certificate).map_err(|_| format_error())?;
        Ok(Self {
            certificate: certificates.into_iter().next().ok_or_else(format_error)?,
            key: key_from_pem(&file.key).ok_or_else(format_error)?,
            begins: UNIX_EPOCH + Duration::from_millis(file.begins_unix_ms),
            expires: UNIX_EPOCH + Duration::from_millis(file.expires_unix_ms),
        })
    }

    pub fn write(&self, paths: &Paths) -> Result<(), FilesError> {
        let file = CertificateFile {
            begins_unix_ms: to_unix_ms(self.begins),
            expires_unix_ms: to_unix_ms(self.expires),
            certificate: certificates_to_pem([&self.certificate]),
            key: key_to_pem(&self.key),
        };
        write_toml(&paths.certificate(), &file, paths)
    }
}

/// The authority of a new cluster, until it is part of the replicated state.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialAuthority {
    certificate: String,
    /// The private key, encrypted with the cluster key, in hexadecimal. It is never stored
    /// unencrypted.
    sealed_key: String,
}

impl InitialAuthority {
    #[must_use]
    pub fn new(certificate: &CertificateDer<'static>, sealed_key: &[u8]) -> Self {
        Self {
            certificate: certificates_to_pem([certificate]),
            sealed_key: fleet_trust::hex(sealed_key),
        }
    }

    pub fn write(&self, paths: &Paths) -> Result<(), FilesError> {
        write_toml(&paths.initial_authority(), self, paths)
    }

    /// Returns the certificate and the sealed key, or `None` if no cluster is being created.
    pub fn read(paths: &Paths) -> Result<Option<(CertificateDer<'static>, Vec<u8>)>, FilesError> {
        let path = paths.initial_authority();
        let format_error = || FilesError::Malformed {
            path: path.clone(),
            what: "an authority",
        };
        let text = match read(&path) {
            Err(FilesError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                return Ok(None);
            }
            text => text?,
        };
        let file: Self = toml::from_str(&text).map_err(|_| format_error())?;
        let certificates = certificates_from_pem(&file.certificate).map_err(|_| format_error())?;
        let certificate = certificates.into_iter().next().ok_or_else(format_error)?;
        let sealed_key = fleet_trust::from_hex(&file.sealed_key).ok_or_else(format_error)?;
        Ok(Some((certificate, sealed_key)))
    }
}

pub fn write_authorities(
    paths: &Paths,
    authorities: &[CertificateDer<'static>],
) -> Result<(), FilesError> {
    write(
        &paths.authorities(),
        &certificates_to_pem(authorities),
        paths,
    )
}

pub(super) fn read_authorities(paths: &Paths) -> Result<Vec<CertificateDer<'static>>, FilesError> {
    let path = paths.authorities();
    certificates_from_pem(&read(&path)?).map_err(|_| FilesError::Malformed {
        path,
        what: "certificates",
    })
}

pub fn write_operator_token(paths: &Paths, token: &str) -> Result<(), FilesError> {
    write(&paths.operator_token(), &format!("{token}\n"), paths)
}

/// Returns the token that authenticates operators, or `None` if it cannot be read. Only control
/// nodes have it.
#[must_use]
pub fn read_operator_token(paths: &Paths) -> Option<String> {
    let token = std::fs::read_to_string(paths.operator_token()).ok()?;
    Some(token.trim().to_owned())
}

/// Returns the key of an earlier join attempt, or creates one. That attempt may have succeeded
/// without a response, and the cluster answers a repeated request only if it has the same key.
pub fn read_or_create_joining_key(paths: &Paths) -> Result<NodeKey, FilesError> {
    read_or_create_key(paths.joining_key(), paths)
}

pub(crate) fn read_or_create_key(path: PathBuf, paths: &Paths) -> Result<NodeKey, FilesError> {
    match read(&path) {
        Err(FilesError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            let failed = |error| FilesError::Write {
                path: path.clone(),
                source: io::Error::other(error),
            };
            let key = NodeKey::generate().map_err(failed)?;
            write(&path, &key_to_pem(&key), paths)?;
            Ok(key)
        }
        text => key_from_pem(&text?).ok_or(FilesError::Malformed {
            path,
            what: "a key",
        }),
    }
}

/// The inode and the modification time (seconds, nanoseconds) of the certificate file and of the
/// authorities file. The value changes whenever one of these files is replaced.
pub(super) type FileVersions = [Option<(u64, i64, i64)>; 2];

pub(super) fn file_versions(paths: &Paths) -> FileVersions {
    let version = |path: PathBuf| {
        let file = std::fs::metadata(path).ok()?;
        Some((file.ino(), file.mtime(), file.mtime_nsec()))
    };
    [version(paths.certificate()), version(paths.authorities())]
}

fn write_toml(path: &Path, file: &impl Serialize, paths: &Paths) -> Result<(), FilesError> {
    let text = toml::to_string(file).map_err(|error| FilesError::Write {
        path: path.to_owned(),
        source: io::Error::other(error),
    })?;
    write(path, &text, paths)
}

pub(super) fn write(path: &Path, text: &str, paths: &Paths) -> Result<(), FilesError> {
    let mut directory = std::fs::DirBuilder::new();
    let created = directory.recursive(true).mode(0o700).create(paths.trust());
    created
        .and_then(|()| write_atomic(path, text.as_bytes(), 0o600))
        .map_err(|source| FilesError::Write {
            path: path.to_owned(),
            source,
        })
}

pub(super) fn read(path: &Path) -> Result<String, FilesError> {
    std::fs::read_to_string(path).map_err(|source| FilesError::Read {
        path: path.to_owned(),
        source,
    })
}
