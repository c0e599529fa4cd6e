//! Denies system calls that frontends do not need. Most have been used for sandbox escapes.
//!
//! This is a deny-list because frontends are arbitrary programs, and an allow-list would break some
//! of them with each new kernel and libc. It complements the other parts of the sandbox: an
//! unprivileged uid, `no_new_privs` and Landlock.

use std::collections::BTreeMap;

use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition,
    SeccompFilter, SeccompRule, TargetArch,
};

/// These fail with EPERM, as if a capability were missing.
const DENIED: &[libc::c_long] = &[
    // Mounts and namespaces.
    libc::SYS_mount,
    libc::SYS_umount2,
    libc::SYS_pivot_root,
    libc::SYS_chroot,
    libc::SYS_move_mount,
    libc::SYS_open_tree,
    libc::SYS_fsopen,
    libc::SYS_fsconfig,
    libc::SYS_fsmount,
    libc::SYS_fspick,
    libc::SYS_mount_setattr,
    libc::SYS_unshare,
    libc::SYS_setns,
    // The kernel itself.
    libc::SYS_init_module,
    libc::SYS_finit_module,
    libc::SYS_delete_module,
    libc::SYS_kexec_load,
    libc::SYS_reboot,
    libc::SYS_swapon,
    libc::SYS_swapoff,
    libc::SYS_acct,
    libc::SYS_quotactl,
    libc::SYS_syslog,
    libc::SYS_bpf,
    libc::SYS_perf_event_open,
    libc::SYS_userfaultfd,
    // The system clock.
    libc::SYS_settimeofday,
    libc::SYS_clock_settime,
    libc::SYS_clock_adjtime,
    libc::SYS_adjtimex,
    // Access to other processes, which share the uid if fleetd is not root.
    libc::SYS_ptrace,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    libc::SYS_pidfd_getfd,
    libc::SYS_kcmp,
    // Kernel keyrings are shared between processes, and opening by file handle bypasses the rules
    // on paths.
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_keyctl,
    libc::SYS_open_by_handle_at,
    // Hangs up the terminal.
    libc::SYS_vhangup,
];

/// These fail with ENOSYS, so that callers fall back to calls that a filter can inspect. `clone3`
/// passes its flags in memory, and io_uring operations bypass seccomp.
const UNIMPLEMENTED: &[libc::c_long] = &[
    libc::SYS_clone3,
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
];

/// The programs to install, in order.
pub(super) fn filters() -> Result<Vec<BpfProgram>, BackendError> {
    let new_user = SeccompCondition::new(
        0,
        SeccompCmpArgLen::Qword,
        SeccompCmpOp::MaskedEq(libc::CLONE_NEWUSER as u64),
        libc::CLONE_NEWUSER as u64,
    )?;
    let mut denied: BTreeMap<_, _> = DENIED.iter().map(|call| (*call, Vec::new())).collect();
    denied.insert(libc::SYS_clone, vec![SeccompRule::new(vec![new_user])?]);
    let unimplemented = UNIMPLEMENTED
        .iter()
        .map(|call| (*call, Vec::new()))
        .collect();
    Ok(vec![
        filter(denied, libc::EPERM)?,
        filter(unimplemented, libc::ENOSYS)?,
    ])
}

/// Applies [`filters`] to the calling thread, and denies executing programs and loading libraries.
/// In a container, glibc would otherwise load the image's NSS modules to resolve a name.
pub fn deny_exec_and_library_loading() -> Result<(), seccompiler::Error> {
    let bit = libc::PROT_EXEC as u64;
    let executable =
        SeccompCondition::new(2, SeccompCmpArgLen::Dword, SeccompCmpOp::MaskedEq(bit), bit)?;
    let executable = vec![SeccompRule::new(vec![executable])?];
    let denied = [
        (libc::SYS_mmap, executable.clone()),
        (libc::SYS_mprotect, executable),
        (libc::SYS_execve, Vec::new()),
        (libc::SYS_execveat, Vec::new()),
    ];
    for program in filters()? {
        seccompiler::apply_filter(&program)?;
    }
    seccompiler::apply_filter(&filter(denied.into(), libc::EPERM)?)
}

fn filter(rules: BTreeMap<i64, Vec<SeccompRule>>, errno: i32) -> Result<BpfProgram, BackendError> {
    let arch = TargetArch::try_from(std::env::consts::ARCH)?;
    let action = SeccompAction::Errno(errno.cast_unsigned());
    SeccompFilter::new(rules, SeccompAction::Allow, action, arch)?.try_into()
}
