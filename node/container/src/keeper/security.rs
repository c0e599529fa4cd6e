//! Capabilities, the seccomp filter, and the paths that are hidden or read-only in a container.

use std::collections::BTreeSet;

use fleet_model::manifest::SecurityContext;
use rustix::thread::CapabilitySet;
use serde_json::{Value, json};

/// The default capabilities, which are those of Podman.
const CAPABILITIES: &str = "CHOWN DAC_OVERRIDE FOWNER FSETID KILL NET_BIND_SERVICE SETFCAP SETGID \
    SETPCAP SETUID SYS_CHROOT";

pub(super) const MASKED_PATHS: &[&str] = &[
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

pub(super) const READ_ONLY_PATHS: &[&str] = &[
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];

/// System calls that act on the whole machine or expose much of the kernel.
const DENIED: &str = "acct add_key bpf clock_settime clock_settime64 delete_module finit_module \
    init_module ioperm iopl kexec_file_load kexec_load keyctl open_by_handle_at perf_event_open \
    quotactl quotactl_fd reboot request_key settimeofday swapoff swapon syslog uselib userfaultfd \
    vhangup";

/// Denied unless the container has `SYS_ADMIN`.
const MOUNTS_AND_NAMESPACES: &str = "fsconfig fsmount fsopen fspick mount mount_setattr \
    move_mount open_tree open_tree_attr pivot_root setns umount umount2 unshare";

/// System calls that fail with ENOSYS, because a filter cannot inspect what they do. Programs then
/// fall back to other calls.
const UNIMPLEMENTED: &str = "clone3 io_uring_enter io_uring_register io_uring_setup";

/// The filter kills programs of an ABI that is not listed here and is not the native one.
const ARCHITECTURES: &[&str] = if cfg!(target_arch = "x86_64") {
    &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"]
} else if cfg!(target_arch = "aarch64") {
    &["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"]
} else {
    &[]
};

/// Returns the container's capabilities, without the prefix `CAP_`. As in Kubernetes, `ALL` is
/// applied before the single names.
pub fn capabilities(context: &SecurityContext) -> BTreeSet<&str> {
    let (add, drop) = (&context.add_capabilities, &context.drop_capabilities);
    let mut names = if drop.contains("ALL") {
        BTreeSet::new()
    } else if add.contains("ALL") {
        CapabilitySet::all()
            .iter_names()
            .map(|(name, _)| name)
            .collect()
    } else {
        CAPABILITIES.split(' ').collect()
    };
    names.extend(add.iter().map(String::as_str));
    names.retain(|name| *name != "ALL" && !drop.contains(*name));
    names
}

pub fn seccomp(context: &SecurityContext) -> Value {
    let mut rules = vec![
        fail(DENIED, libc::EPERM),
        fail(UNIMPLEMENTED, libc::ENOSYS),
        // These sockets reach the hypervisor from every network namespace.
        deny_if("socket", -1, libc::AF_VSOCK),
    ];
    if !capabilities(context).contains("SYS_ADMIN") {
        rules.push(fail(MOUNTS_AND_NAMESPACES, libc::EPERM));
        // A nested user namespace would grant every capability.
        rules.push(deny_if("clone", libc::CLONE_NEWUSER, libc::CLONE_NEWUSER));
    }
    json!({"defaultAction": "SCMP_ACT_ALLOW", "architectures": ARCHITECTURES, "syscalls": rules})
}

fn fail(calls: &str, errno: i32) -> Value {
    let names: Vec<_> = calls.split(' ').collect();
    json!({"names": names, "action": "SCMP_ACT_ERRNO", "errnoRet": errno})
}

/// Denies a call whose first argument has `value` in the bits of `mask`. A mask of -1 has all bits.
fn deny_if(call: &str, mask: i32, value: i32) -> Value {
    let mut rule = fail(call, libc::EPERM);
    let mask = mask.cast_unsigned();
    rule["args"] =
        json!([{"index": 0, "op": "SCMP_CMP_MASKED_EQ", "value": mask, "valueTwo": value}]);
    rule
}
