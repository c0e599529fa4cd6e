//! The parts of bpf(2) that attach a program to the `bind` calls of a cgroup.
//!
//! Each `Attributes` struct is the start of one variant of `union bpf_attr` in `linux/bpf.h`.

use std::{
    io,
    os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd},
};

const MAP_CREATE: u32 = 0;
const PROG_LOAD: u32 = 5;
const PROG_ATTACH: u32 = 8;

const MAP_TYPE_ARRAY: u32 = 2;
const PROG_TYPE_CGROUP_SOCK_ADDR: u32 = 18;
const F_ALLOW_MULTI: u32 = 2;

/// An encoded `struct bpf_insn`.
pub(crate) type Instruction = [u8; 8];

/// Values of `enum bpf_attach_type`.
#[derive(Clone, Copy)]
pub(crate) enum Hook {
    Bind4 = 8,
    Bind6 = 9,
}

/// Creates an array map with one value of one byte, initially zero.
pub(crate) fn create_flag() -> io::Result<OwnedFd> {
    let (key_size, value_size, entries) = (4, 1, 1);
    let attributes = [MAP_TYPE_ARRAY, key_size, value_size, entries];
    // SAFETY: the attributes contain no pointer, and the result is a new descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(bpf(MAP_CREATE, attributes)?) })
}

/// Loads a program and attaches it to a v2 cgroup. It stays attached until the cgroup is removed.
pub(crate) fn attach(cgroup: &OwnedFd, hook: Hook, program: &[Instruction]) -> io::Result<()> {
    #[repr(C)]
    struct Attributes {
        program_type: u32,
        instruction_count: u32,
        instructions: u64,
        license: u64,
        log_version_and_flags: [u32; 6],
        name: [u8; 16],
        interface: u32,
        attach_type: u32,
    }
    let attributes = Attributes {
        program_type: PROG_TYPE_CGROUP_SOCK_ADDR,
        instruction_count: program.len() as u32,
        instructions: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
        log_version_and_flags: [0; 6],
        name: *b"fleet_bind\0\0\0\0\0\0",
        interface: 0,
        attach_type: hook as u32,
    };
    // SAFETY: both pointers are valid during the call, and the result is a new descriptor.
    let program = unsafe { OwnedFd::from_raw_fd(bpf(PROG_LOAD, attributes)?) };
    let fd = |fd: &OwnedFd| fd.as_raw_fd().cast_unsigned();
    let attributes = [fd(cgroup), fd(&program), hook as u32, F_ALLOW_MULTI];
    // SAFETY: the attributes contain no pointer.
    unsafe { bpf(PROG_ATTACH, attributes) }.map(drop)
}

/// # Safety
/// `T` must have the layout that `command` expects, and the pointers in it must be valid.
unsafe fn bpf<T>(command: u32, mut attributes: T) -> io::Result<libc::c_int> {
    // SAFETY: guaranteed by the caller. The kernel treats fields beyond the given size as zero.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, &raw mut attributes, size_of::<T>()) };
    super::check(result as libc::c_int)
}
