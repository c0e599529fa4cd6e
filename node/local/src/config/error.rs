//! Invalid settings.

use std::path::PathBuf;

use super::{AccessLogModeError, EndpointError, NetworkError, RangeError, RolesError};

#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("could not read the settings file {path}")]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("the settings file {path} is not valid")]
    Parse {
        path: PathBuf,
        source: Box<toml::de::Error>,
    },
    /// The other processes get the settings as TOML, which cannot hold the value.
    #[error("a setting has a path that is not UTF-8, or a number that is too large")]
    NotToml(#[source] anyhow::Error),
    #[error("{path:?} cannot be a data directory")]
    DataDir {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{setting} is not an IP address and a port, such as 0.0.0.0:80 or [::]:80: {value:?}")]
    Address {
        setting: &'static str,
        value: String,
    },
    #[error("public_addresses has {0:?}, which is not an IP address such as 192.0.2.7")]
    PublicAddress(String),
    #[error("{setting} needs a fixed port, because its clients must know it")]
    PortZero { setting: &'static str },
    #[error(
        "the advertised address is not usable (set `advertise` when the API listens on every address)"
    )]
    Advertise(#[source] EndpointError),
    #[error(transparent)]
    Roles(#[from] RolesError),
    #[error("{setting} is not usable")]
    Range {
        setting: &'static str,
        source: RangeError,
    },
    #[error("{setting} is not usable")]
    Networks {
        setting: &'static str,
        source: NetworkError,
    },
    #[error("{setting} must be between {min} and {max} seconds")]
    Seconds {
        setting: &'static str,
        min: u32,
        max: u32,
    },
    #[error(
        "metrics_listen needs a fixed port below 65535: the control process uses the next port"
    )]
    MetricsPort,
    #[error("access_log is not usable")]
    AccessLog(#[from] AccessLogModeError),
    #[error("frontend_ports must be within 1024-65535")]
    PortRange,
    #[error("frontend_uids must not include 0, which is root, or numbers above 4294967293")]
    UidRange,
    #[error(
        "resource_packages has {0:?}; it takes postgres, postgis, mariadb, redis, valkey and memcached, or off"
    )]
    ResourcePackages(String),
    #[error(
        "container_ids {0:?} must be FIRST-LAST with at least 65536 ids, start at a multiple of \
         65536 above 0, and end below 2147483648"
    )]
    ContainerIds(String),
    #[error("container_network {0:?} must be an IPv4 network of size /8 to /24")]
    ContainerNetwork(String),
    #[error("label {0:?} is not of the form key=value")]
    Label(String),
    #[error(
        "{0:?} is not a node name: use at most 63 lowercase letters, digits and dashes, and no leading dash"
    )]
    Name(String),
    #[error("raft timers must satisfy heartbeat x 2 <= election_min < election_max")]
    Timers,
}
