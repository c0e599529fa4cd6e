//! Why building or pulling an image fails. Users read these messages.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot pull {image}: {cause}")]
    Pull { image: String, cause: Box<Error> },
    #[error("{0}; write it as [HOST/]NAME[:TAG][@sha256:DIGEST]")]
    Reference(#[from] oci_spec::distribution::ParseError),
    #[error(
        "the rate limit of {server} is reached{details}; try again later, log in with `fleet \
         registries add {server} --username USER`, or use a mirror with `fleet registries add \
         {server} --mirror HOST`"
    )]
    RateLimited {
        server: String,
        details: String,
        retry_after: Option<Duration>,
    },
    #[error(
        "{server} refused the login; a password of ECR expires after 12 hours, so store a new one \
         with `{command}`"
    )]
    EcrLoginRefused { server: String, command: String },
    #[error(
        "{server} refused the login of {user}; enter a valid password with `fleet registries add \
         {server} --username {user}`"
    )]
    LoginRefused { server: String, user: String },
    #[error(
        "{server} denied access: the image is private or does not exist; check the name, or log \
         in as a user with access: `fleet registries add {server} --username USER`"
    )]
    Denied { server: String },
    #[error("{server} does not have this image; check the name and the tag")]
    NotFound { server: String },
    #[error(
        "cannot reach {server}: {cause}; check the name and the network of this node, or use a \
         mirror with `fleet registries add {server} --mirror HOST`"
    )]
    Unreachable { server: String, cause: String },
    #[error(
        "TLS with {server} failed: {cause}; install its CA certificate on the workers, or allow \
         plain HTTP and unverified certificates with `fleet registries add {server} --insecure`"
    )]
    Tls { server: String, cause: String },
    #[error("{server} sent an invalid response: {cause}; check the registry and the image in it")]
    InvalidResponse { server: String, cause: String },
    #[error(
        "the image is for {found}, but this node runs linux/{}; use an image for that platform",
        fleet_images::host_architecture()
    )]
    Platform { found: String },
    /// This node cannot build Dockerfiles. The text gives the reason.
    #[error("{0}")]
    NoBuilder(String),
    #[error(
        "{0}; the Docker engine of this node is used only with the setting `allow_privileged`, \
         because its builds are not confined"
    )]
    DockerNotAllowed(String),
    #[error(
        "cannot create the namespaces of the build: {0}; check the sysctls \
         user.max_user_namespaces and user.max_net_namespaces"
    )]
    Namespaces(io::Error),
    #[error("cannot connect the build to the network: {0}")]
    Network(#[from] fleet_container::network::Error),
    #[error("{0}")]
    InvalidInput(String),
    #[error("{file}, line {line}: {problem}")]
    Dockerfile {
        file: String,
        line: usize,
        problem: String,
    },
    #[error("{file}, line {line}: {step:.200} failed: {cause}")]
    Step {
        file: String,
        line: usize,
        step: String,
        cause: String,
    },
    #[error("{program} failed: {message}")]
    Program {
        program: &'static str,
        message: String,
    },
    #[error("{0}; the build cache was removed, build again")]
    DamagedCache(Box<Error>),
    #[error("disk is full: cannot write {0}; free some space on this node")]
    DiskFull(PathBuf),
    #[error("{path}: {cause}")]
    Io { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Config(#[from] fleet_images::ConfigError),
    #[error(transparent)]
    Image(#[from] fleet_images::Error),
}

impl Error {
    pub(crate) fn is_login_refused(&self) -> bool {
        matches!(
            self,
            Self::LoginRefused { .. } | Self::EcrLoginRefused { .. }
        )
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        match self {
            Self::DiskFull(_) => true,
            Self::Image(error) => error.is_disk_full(),
            _ => false,
        }
    }
}

impl From<String> for Error {
    fn from(problem: String) -> Self {
        Self::InvalidInput(problem)
    }
}

impl From<&str> for Error {
    fn from(problem: &str) -> Self {
        Self::InvalidInput(problem.to_owned())
    }
}

/// Adds the path to an I/O error.
pub(crate) trait WithPath<T> {
    fn with_path(self, path: impl AsRef<Path>) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> WithPath<T> for Result<T, E> {
    fn with_path(self, path: impl AsRef<Path>) -> Result<T, Error> {
        self.map_err(|cause| {
            let (path, cause) = (path.as_ref().to_owned(), cause.into());
            match cause.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::DiskFull(path),
                _ => Error::Io { path, cause },
            }
        })
    }
}
