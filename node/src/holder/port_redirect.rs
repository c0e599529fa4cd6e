//! Moves a process's listener from a fixed TCP port to its assigned port; see docs/adr/0014.

mod program;

use std::io;

use super::{
    cgroup::{Cgroup, Place},
    spec::{Limits, PortRedirect},
    sys::bpf::{self, Hook, Map},
};

/// The first Landlock ABI that restricts TCP ports.
pub(super) const LANDLOCK_PORTS_ABI: u32 = 4;

/// A redirect that is in effect. It outlives this value and ends with its cgroup.
pub(super) struct AttachedRedirect {
    flags: Map<2>,
}

impl AttachedRedirect {
    /// Set `confined` if Landlock would refuse `ports.from` without the redirect.
    pub(super) fn attach(cgroup: &Cgroup, ports: PortRedirect, confined: bool) -> io::Result<Self> {
        let cgroup = cgroup.open_unified()?;
        let flags = Map::create()?;
        let program = program::assemble(ports, confined, flags.fd());
        bpf::attach(&cgroup, Hook::Bind4, &program)?;
        bpf::attach(&cgroup, Hook::Bind6, &program)?;
        Ok(Self { flags })
    }

    /// Whether the process tried to bind `to` after a redirected socket had taken that port.
    pub(super) fn collided(&self) -> bool {
        self.flags.read().is_ok_and(|flags| flags == [1, 1])
    }
}

/// Tries a redirect on an empty cgroup.
pub(super) fn probe(place: &Place, landlock_abi: u32) -> io::Result<()> {
    // A process id cannot contain an underscore.
    let cgroup = Cgroup::create(place, "_probe", &Limits::default())?;
    let ports = PortRedirect { from: 1, to: 2 };
    let attached = AttachedRedirect::attach(&cgroup, ports, landlock_abi >= LANDLOCK_PORTS_ABI);
    attached.and(cgroup.remove())
}
