//! Queries the kernel for its features.

use std::fs;

use super::{
    super::{
        cgroup::{CgroupError, Hierarchy, Kind},
        port_redirect, sys,
    },
    Capabilities, Cgroups,
};

/// Returns what this process can enforce with the given cgroup hierarchy.
pub(in super::super) fn probe(hierarchy: &Result<Hierarchy, CgroupError>) -> Capabilities {
    let root = rustix::process::geteuid().is_root();
    let has = |kind| {
        hierarchy
            .as_ref()
            .is_ok_and(|hierarchy| hierarchy.has(kind))
    };
    Capabilities {
        root,
        cgroups: match hierarchy {
            Ok(hierarchy) if hierarchy.is_unified() => Cgroups::Unified,
            Ok(_) => Cgroups::Hybrid,
            Err(_) => Cgroups::None,
        },
        memory_limit: has(Kind::Memory),
        cpu_limit: has(Kind::Cpu),
        pids_limit: has(Kind::Pids),
        tree_kill: hierarchy.is_ok(),
        landlock_abi: sys::landlock_abi(),
        seccomp: sys::has_seccomp(),
        own_uids: root
            && maps_a_million_uids(&fs::read_to_string("/proc/self/uid_map").unwrap_or_default()),
        user_namespaces: sys::may_create_user_namespace(),
        // Adoption: a restarted supervisor takes over processes that are not its children.
        exit_status_after_adoption: sys::keeps_exit_status(),
        port_redirect: hierarchy.as_ref().is_ok_and(|hierarchy| {
            port_redirect::probe(hierarchy, sys::landlock_abi())
                .inspect_err(|error| tracing::info!(%error, "port redirects are not supported"))
                .is_ok()
        }),
        // Recording which volumes and GPUs a process uses needs no kernel feature.
        claims: true,
        fences: true,
        cgroup_problem: hierarchy
            .as_ref()
            .err()
            .map_or_else(String::new, ToString::to_string),
    }
}

/// Returns whether uids up to one million exist. In a user namespace, root has only the mapped
/// uids, usually 65,536.
fn maps_a_million_uids(uid_map: &str) -> bool {
    uid_map.lines().any(|line| {
        let fields: Vec<u64> = line
            .split_whitespace()
            .filter_map(|field| field.parse().ok())
            .collect();
        matches!(fields[..], [inside, _, count] if inside == 0 && count >= 1_000_000)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_uid_map_from_0_is_enough() {
        assert!(maps_a_million_uids("         0          0 4294967295\n"));
        assert!(!maps_a_million_uids("         0     100000      65536\n"));
        assert!(!maps_a_million_uids("      1000       1000          1\n"));
    }
}
