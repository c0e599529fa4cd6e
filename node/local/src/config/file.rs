//! The settings file. Its keys are the names of the flags with underscores, plus a few settings
//! without a flag. Unknown keys are refused, because a misspelt one would silently have no effect.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Flags, SettingsError};

/// The values as written; docs/reference/settings.md describes each. Timeouts and delays are in
/// seconds unless their name ends in `_ms`. `Settings::resolve` validates them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct File {
    pub data_dir: Option<PathBuf>,
    pub name: Option<String>,
    pub api_listen: Option<String>,
    pub advertise: Option<String>,
    pub http_listen: Option<String>,
    pub ipv6: Option<bool>,
    pub public_addresses: Option<Vec<String>>,
    pub proxy_protocol_from: Option<Vec<String>>,
    pub trusted_proxies: Option<Vec<String>>,
    pub connections_per_address: Option<u32>,
    pub handshakes_per_address: Option<u32>,
    pub cache_memory: Option<u32>,
    pub client_idle_timeout: Option<u32>,
    pub proxy_idle_timeout: Option<u32>,
    pub ingress_stop_delay: Option<u32>,
    pub https_listen: Option<String>,
    pub https_port: Option<NonZeroU16>,
    pub metrics_listen: Option<String>,
    pub dns_listen: Option<String>,
    pub ssh_listen: Option<String>,
    pub access_log: Option<String>,
    pub access_log_file: Option<PathBuf>,
    pub domain: Option<String>,
    pub cluster_name: Option<String>,
    pub roles: Option<Vec<String>>,
    /// The types of resources, such as `postgres`, that run from this machine's installed packages
    /// instead of images.
    pub resource_packages: Option<String>,
    pub frontend_ports: Option<String>,
    pub gateway_port: Option<NonZeroU16>,
    pub frontend_uids: Option<String>,
    /// The range of the host's user and group ids that containers use.
    pub container_ids: Option<String>,
    pub container_network: Option<String>,
    pub allow_privileged: Option<bool>,
    pub allow_link_local: Option<bool>,
    pub cdi_dirs: Option<Vec<PathBuf>>,
    pub dev: Option<bool>,
    pub labels: BTreeMap<String, String>,
    pub raft: RaftFile,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RaftFile {
    pub heartbeat_ms: Option<u64>,
    pub election_min_ms: Option<u64>,
    pub election_max_ms: Option<u64>,
}

impl File {
    /// Reads the file that `flags` name, if any, and overrides its keys with the flags that are set.
    pub(super) fn with_flags(flags: &Flags) -> Result<Self, SettingsError> {
        let file = flags.config.as_deref().map(Self::read).transpose()?;
        let merged = file.unwrap_or_default().overridden_by(flags);
        let mut merged = merged.map_err(SettingsError::NotToml)?;
        for label in &flags.labels {
            let pair = label.split_once('=').filter(|(key, _)| !key.is_empty());
            let (key, value) = pair.ok_or_else(|| SettingsError::Label(label.clone()))?;
            merged.labels.insert(key.to_owned(), value.to_owned());
        }
        Ok(merged)
    }

    fn read(path: &Path) -> Result<Self, SettingsError> {
        let text = std::fs::read_to_string(path).map_err(|source| SettingsError::Read {
            path: path.to_owned(),
            source,
        })?;
        toml::from_str(&text).map_err(|source| SettingsError::Parse {
            path: path.to_owned(),
            source: Box::new(source),
        })
    }

    fn overridden_by(self, flags: &Flags) -> anyhow::Result<Self> {
        let mut keys = toml::Table::try_from(self)?;
        keys.extend(toml::Table::try_from(flags)?);
        Ok(keys.try_into()?)
    }
}
