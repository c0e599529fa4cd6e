//! The default resource limits of processes.

use fleet_model::process::assignment::Limits;

/// The limit on open files: enough for ten thousand client connections and an outgoing connection
/// for each.
const OPEN_FILES: u32 = 65_536;

/// The default limit on the processes and threads of a frontend, as for a pod in OpenShift. It
/// keeps a fork bomb from exhausting the machine.
const PIDS: u32 = 4096;

/// Sets the defaults for `pids` and `open_files`.
pub(super) fn with_defaults(limits: Limits) -> Limits {
    Limits {
        pids: limits.pids.or(Some(PIDS)),
        open_files: limits.open_files.or(Some(OPEN_FILES)),
        ..limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_processes_is_always_limited() {
        for (requested, expected) in [(None, 4096), (Some(20), 20), (Some(9999), 9999)] {
            let limits = Limits {
                pids: requested,
                ..Limits::default()
            };
            assert_eq!(with_defaults(limits).pids, Some(expected));
        }
    }
}
