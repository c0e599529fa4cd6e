//! Redirects a process's `bind` of a fixed port, such as the `port` of its manifest, to the port
//! that the node assigned to it.

mod program;

use std::{io, os::fd::AsRawFd as _};

use fleet_model::port::Protocol;

use super::{
    cgroup::{Cgroup, Hierarchy},
    spec::{Limits, PortRedirect},
    sys::bpf::{self, Hook},
};

/// The first Landlock ABI that restricts TCP ports.
pub(super) const LANDLOCK_PORTS_ABI: u32 = 4;

/// Attaches the redirect to a cgroup, for the lifetime of that cgroup. Set `confined` if the
/// process's Landlock rules would refuse `ports.from` without the redirect.
pub(super) fn attach(cgroup: &Cgroup, ports: PortRedirect, confined: bool) -> io::Result<()> {
    let cgroup = cgroup.open_unified()?;
    let flag = bpf::create_flag()?;
    let program = program::assemble(ports, confined, flag.as_raw_fd());
    bpf::attach(&cgroup, Hook::Bind4, &program)?;
    bpf::attach(&cgroup, Hook::Bind6, &program)
}

/// Tries a redirect on an empty cgroup.
pub(super) fn probe(hierarchy: &Hierarchy, landlock_abi: u32) -> io::Result<()> {
    // The name cannot clash with a process id, because those contain no underscore.
    let cgroup = Cgroup::create(hierarchy, "_probe", &Limits::default())?;
    let ports = PortRedirect {
        from: 1,
        to: 2,
        protocol: Protocol::Tcp,
    };
    let attached = attach(&cgroup, ports, landlock_abi >= LANDLOCK_PORTS_ABI);
    attached.and(cgroup.remove())
}
