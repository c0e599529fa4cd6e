//! Who may call, and the keys and passwords that the cluster keeps.

pub(crate) mod access_control;
pub(crate) mod authority;
pub(crate) mod call;
pub(crate) mod caller;
pub(crate) mod git_credentials;
pub(crate) mod join_rate_limit;
pub(crate) mod registries;
pub(crate) mod rotation;
pub(crate) mod self_renewal;
pub(crate) mod ssh_host_key;
pub(crate) mod tokens;
pub(crate) mod visitors;
