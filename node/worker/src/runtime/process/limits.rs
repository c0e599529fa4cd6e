//! The resource limits that the holder gives a process.

use crate::runtime::Limits;

/// Descriptors a frontend may open: enough for ten thousand connections and their upstreams.
const OPEN_FILES: u32 = 65_536;

/// Default limit for the processes and threads of a tree, as for a pod in OpenShift. It keeps a fork bomb from
/// exhausting the machine.
const PIDS: u32 = 4096;

pub(super) fn held_to(limits: Limits, cpu_weight: Option<u32>) -> fleet_supervisor::Limits {
    fleet_supervisor::Limits {
        memory_bytes: limits.memory_bytes,
        cpu_millicores: limits.cpu_millicores,
        cpu_weight,
        pids: limits.pids.or(Some(PIDS)),
        open_files: Some(OPEN_FILES),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_has_processes_without_end() {
        for (asked, given) in [(None, 4096), (Some(20), 20), (Some(9999), 9999)] {
            let limits = Limits {
                pids: asked,
                ..Limits::default()
            };
            assert_eq!(held_to(limits, None).pids, Some(given));
        }
    }
}
