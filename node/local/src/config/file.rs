//! The settings file. Its keys are the names of the flags with underscores, plus a few settings
//! without a flag. Unknown keys are refused, because a misspelt one would silently have no effect.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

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
