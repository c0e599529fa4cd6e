//! `securityContext` of a service. It applies to containers only.

use std::collections::BTreeSet;

use fleet_wire::Wire;

/// The security settings of a container. The default applies to a service without
/// `securityContext`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct SecurityContext {
    /// The frontend fails if it would run as root.
    #[wire(1)]
    pub run_as_non_root: bool,
    /// Overrides USER of the image.
    #[wire(2)]
    pub run_as_user: Option<u32>,
    #[wire(3)]
    pub run_as_group: Option<u32>,
    #[wire(4)]
    pub read_only_root: bool,
    /// `allowPrivilegeEscalation: false`.
    #[wire(5)]
    pub no_new_privileges: bool,
    /// Linux capabilities, here and in `drop_capabilities`: upper case, without `CAP_`. `ALL`
    /// stands for every capability.
    #[wire(6)]
    pub add_capabilities: BTreeSet<String>,
    #[wire(7)]
    pub drop_capabilities: BTreeSet<String>,
    /// `seccompProfile: Unconfined`.
    #[wire(8)]
    pub unconfined: bool,
}
