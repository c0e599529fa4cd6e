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
    // The BPF program sets this flag when the process binds `ports.to` itself, and then stops
    // redirecting.
    let flag = bpf::create_flag()?;
    let program = program::assemble(ports, confined, flag.as_raw_fd());
    bpf::attach(&cgroup, Hook::Bind4, &program)?;
    bpf::attach(&cgroup, Hook::Bind6, &program)
}

/// Checks that this machine supports redirects, by attaching one to a temporary, empty cgroup.
pub(super) fn probe(hierarchy: &Hierarchy, landlock_abi: u32) -> io::Result<()> {
    // No collision: the names of processes' cgroups, such as `f-17`, never contain an underscore.
    let cgroup = Cgroup::create(hierarchy, "_probe", &Limits::default())?;
    let ports = PortRedirect {
        from: 1,
        to: 2,
        protocol: Protocol::Tcp,
    };
    let attached = attach(&cgroup, ports, landlock_abi >= LANDLOCK_PORTS_ABI);
    attached.and(cgroup.remove())
}
