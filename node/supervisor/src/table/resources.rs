//! Refuses to start a process for which the machine lacks a resource, and names the remedy.

use std::io;

use rustix::process::{Resource, getrlimit};

use super::{
    super::{
        spec::{ProcessId, ProcessSpec, Restart},
        status::Phase,
    },
    Refusal, Refused, Table, refuse,
};

/// Each process needs descriptors for its log, two FIFOs, its pidfd, and the pipe that reports the
/// exec.
const DESCRIPTORS_PER_PROCESS: u64 = 5;

/// Descriptors that stay free for clients, listeners and short-lived files. Without them, the
/// supervisor could neither accept the agent nor restart the ingress.
const RESERVED_DESCRIPTORS: u64 = 128;

const RAISE_NOFILE: &str =
    "raise the hard limit (LimitNOFILE or ulimit -Hn), then stop and start the node";

impl Table {
    /// Refuses a process that would use the reserved descriptors. The control process and the
    /// ingress, which have `Restart::Always`, are exempt.
    pub(super) fn check_descriptors(&self, spec: &ProcessSpec) -> Result<(), Refused> {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let used = self.processes.values().map(|process| match process.phase {
            // The log of an exited process stays open.
            Phase::Exited => 1,
            _ => DESCRIPTORS_PER_PROCESS,
        });
        let needed = used.sum::<u64>() + DESCRIPTORS_PER_PROCESS + RESERVED_DESCRIPTORS;
        if needed <= limit || spec.restart == Restart::Always {
            return Ok(());
        }
        let message = format!(
            "the node's limit of {limit} open files allows no more processes; {RAISE_NOFILE}"
        );
        Err(Refused {
            errno: Some(libc::EMFILE),
            ..refuse(Refusal::Spawn, message)
        })
    }
}

/// Converts an error to a refusal. The worker retries `Refusal::Internal` without reporting it, so
/// that kind is only for transient errors.
pub(super) fn start_error(id: &ProcessId, action: &str, error: &io::Error) -> Refused {
    let errno = error.raw_os_error().unwrap_or(0);
    let kind = match errno {
        // The cgroup of an earlier process with this id is still being emptied.
        libc::EBUSY => Refusal::Internal,
        _ => Refusal::Spawn,
    };
    let remedy = match errno {
        libc::EMFILE => Some(RAISE_NOFILE),
        libc::ENFILE => Some("raise fs.file-max on the node"),
        libc::EAGAIN => Some(
            "raise the node's process limit (TasksMax, ulimit -u, kernel.pid_max or cgroup.max.descendants)",
        ),
        _ => None,
    };
    let remedy = remedy.map(|text| format!("; {text}")).unwrap_or_default();
    Refused {
        errno: error.raw_os_error(),
        ..refuse(
            kind,
            format!("cannot {action} process {id}: {error}{remedy}"),
        )
    }
}
