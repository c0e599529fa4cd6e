//! Moves a process's listener from a fixed TCP port to its assigned port.

mod program;

use std::{io, os::fd::AsRawFd as _};

use super::{
    cgroup::{Cgroup, Hierarchy},
    spec::{Limits, PortRedirect},
    sys::bpf::{self, Hook},
};

/// The first Landlock ABI that restricts TCP ports.
pub(super) const LANDLOCK_PORTS_ABI: u32 = 4;

/// The redirect ends with the cgroup. Set `confined` if Landlock would refuse `ports.from` without it.
pub(super) fn attach(cgroup: &Cgroup, ports: PortRedirect, confined: bool) -> io::Result<()> {
    let cgroup = cgroup.open_unified()?;
    let flag = bpf::create_flag()?;
    let program = program::assemble(ports, confined, flag.as_raw_fd());
    bpf::attach(&cgroup, Hook::Bind4, &program)?;
    bpf::attach(&cgroup, Hook::Bind6, &program)
}

/// Tries a redirect on an empty cgroup.
pub(super) fn probe(hierarchy: &Hierarchy, landlock_abi: u32) -> io::Result<()> {
    // A process id cannot contain an underscore.
    let cgroup = Cgroup::create(hierarchy, "_probe", &Limits::default())?;
    let ports = PortRedirect { from: 1, to: 2 };
    let attached = attach(&cgroup, ports, landlock_abi >= LANDLOCK_PORTS_ABI);
    attached.and(cgroup.remove())
}
