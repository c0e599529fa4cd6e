//! `securityContext` of a service. It applies to containers only.

use std::collections::BTreeSet;

/// The default value is that of a service without the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityContext {
    /// The frontend fails if its user is root.
    pub run_as_non_root: bool,
    /// Overrides USER of the image.
    pub run_as_user: Option<u32>,
    pub run_as_group: Option<u32>,
    pub read_only_root: bool,
    /// `allowPrivilegeEscalation: false`.
    pub no_new_privileges: bool,
    /// Upper case, without `CAP_`; `ALL` stands for every capability.
    pub add_capabilities: BTreeSet<String>,
    pub drop_capabilities: BTreeSet<String>,
    /// `seccompProfile: Unconfined`.
    pub unconfined: bool,
}
