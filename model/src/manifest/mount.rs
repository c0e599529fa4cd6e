//! The volumes, temporary directories and configuration files of a service.

use fleet_wire::Wire;

/// The maximum number of mounts of a service.
pub const MAX_MOUNTS: usize = 32;

/// The maximum size of a config: a named text that a service mounts as a file. The text is sent to
/// the node with every frontend that mounts it.
pub const MAX_CONFIG_BYTES: usize = 256 * 1024;

/// An entry of `volumes`, `volumeOptions` or `configMounts`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ServiceMount {
    #[wire(1)]
    pub storage: Storage,
    /// Absolute, without `.`, `..` or a trailing slash.
    #[wire(2)]
    pub path: String,
    #[wire(3)]
    pub read_only: bool,
}

/// What a service mounts.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Storage {
    /// The name of a volume in the service's environment.
    #[wire(1)]
    Volume(String),
    /// The name of a volume that frontends on several nodes may use at once.
    #[wire(2)]
    Shared(String),
    /// `emptyDir`: a temporary directory that is deleted with the frontend.
    #[wire(3)]
    Empty {
        #[wire(1)]
        name: String,
        /// It is a tmpfs.
        #[wire(2)]
        memory: bool,
        /// In bytes.
        #[wire(3)]
        size_limit: Option<u64>,
    },
    /// The config with this id.
    #[wire(4)]
    Config(String),
    /// A path of the node.
    #[wire(5)]
    Host(String),
}

/// Whether `id` can name a config or an entry of `volumeOptions`.
#[must_use]
pub fn is_storage_id(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    id.len() <= 63
        && id.starts_with(|first: char| first.is_ascii_alphanumeric())
        && id.bytes().all(is_allowed)
}
