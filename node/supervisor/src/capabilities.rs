//! The limits and isolation features that the supervisor can enforce on this machine.
//!
//! The supervisor probes them at startup, because they depend on its own privileges. It queries the
//! kernel instead of relying on the kernel version.

mod probe;

use fleet_wire::Wire;

pub(super) use probe::probe;

/// Which cgroup hierarchies are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum Cgroups {
    #[default]
    #[wire(0)]
    None,
    /// cgroup v1 controllers enforce the limits, and a v2 hierarchy tracks and kills processes.
    #[wire(1)]
    Hybrid,
    /// cgroup v2 does everything.
    #[wire(2)]
    Unified,
}

/// The features that were detected on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Capabilities {
    #[wire(1)]
    pub root: bool,
    #[wire(2)]
    pub cgroups: Cgroups,
    #[wire(3)]
    pub memory_limit: bool,
    #[wire(4)]
    pub cpu_limit: bool,
    #[wire(5)]
    pub pids_limit: bool,
    /// The whole tree of a process can be killed at once, whatever it forked.
    #[wire(6)]
    pub tree_kill: bool,
    /// ABI version of Landlock; 0 when the kernel has none.
    #[wire(7)]
    pub landlock_abi: u32,
    #[wire(8)]
    pub seccomp: bool,
    /// Each frontend can have its own uid.
    #[wire(9)]
    pub own_uids: bool,
    #[wire(10)]
    pub user_namespaces: bool,
    /// The kernel keeps the exit status of adopted processes, those that a previous supervisor
    /// started (Linux 6.15).
    #[wire(11)]
    pub exit_status_after_adoption: bool,
    /// A [`PortRedirect`](super::PortRedirect) takes effect: a plain process that binds its
    /// manifest port gets `$PORT` instead.
    #[wire(13)]
    pub port_redirect: bool,
    /// Always true. An agent of 0.5.0 would otherwise refuse volumes.
    #[wire(2150)]
    pub claims: bool,
    /// Always true. An agent of 0.5.0 would otherwise refuse mirrors.
    #[wire(5500)]
    pub fences: bool,
    /// Why cgroups are not used. Empty if they are used.
    #[wire(12)]
    pub cgroup_problem: String,
}

/// Whether the kernel enforces a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Enforced,
    /// Not enforced; a weaker fallback is used, if there is one.
    Advisory,
    /// An isolation or port feature is unavailable.
    Absent,
}

/// One feature, as `fleet node describe` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feature {
    /// A short name that does not change between versions.
    pub name: &'static str,
    pub verdict: Verdict,
    pub detail: String,
}

impl Capabilities {
    /// Returns all features in a fixed order.
    #[must_use]
    pub fn features(&self) -> Vec<Feature> {
        let controller = match self.cgroups {
            Cgroups::Unified => "cgroup v2 controller",
            _ => "cgroup v1 controller of a hybrid hierarchy",
        };
        let limit = |name, is_present, fallback: &str| {
            let missing = match self.cgroup_problem.as_str() {
                "" => format!("{fallback}; the cgroup controller is missing"),
                problem => format!("{fallback}; {problem}"),
            };
            feature(name, is_present, Verdict::Advisory, controller, &missing)
        };
        vec![
            limit(
                "memory limit",
                self.memory_limit,
                "RLIMIT_DATA for each process",
            ),
            limit("cpu limit", self.cpu_limit, "not limited"),
            limit(
                "process limit",
                self.pids_limit,
                "RLIMIT_NPROC for each user",
            ),
            limit(
                "whole tree stops",
                self.tree_kill,
                "descendants are searched in /proc",
            ),
            feature(
                "own uid",
                self.own_uids,
                Verdict::Absent,
                "each frontend has its own uid",
                "every frontend has the uid of fleetd; separate uids need root",
            ),
            self.landlock(),
            feature(
                "seccomp",
                self.seccomp,
                Verdict::Absent,
                "dangerous system calls are refused",
                "the kernel has no seccomp filters",
            ),
            feature(
                "user namespaces",
                self.user_namespaces,
                Verdict::Absent,
                "available",
                "the kernel refuses to create them",
            ),
            feature(
                "exit status after adoption",
                self.exit_status_after_adoption,
                Verdict::Advisory,
                "the kernel keeps it",
                "lost if the process exits while the supervisor is down; needs kernel 6.15",
            ),
            feature(
                "fixed ports",
                self.port_redirect,
                Verdict::Absent,
                "a plain process may listen on its manifest port instead of $PORT",
                "a plain process must listen on $PORT; needs root, cgroup v2 and BPF",
            ),
        ]
    }

    fn landlock(&self) -> Feature {
        let gaps = match self.landlock_abi {
            0 => {
                return Feature {
                    name: "landlock",
                    verdict: Verdict::Absent,
                    detail: "the kernel has no Landlock; files are protected by uid alone".into(),
                };
            }
            1..=3 => ", without restricting ports, signals and abstract sockets",
            4..=5 => ", without restricting signals and abstract sockets",
            _ => "",
        };
        Feature {
            name: "landlock",
            verdict: Verdict::Enforced,
            detail: format!("ABI {}{gaps}", self.landlock_abi),
        }
    }
}

fn feature(
    name: &'static str,
    is_present: bool,
    verdict_if_missing: Verdict,
    detail_if_present: &str,
    detail_if_missing: &str,
) -> Feature {
    let (verdict, detail) = if is_present {
        (Verdict::Enforced, detail_if_present)
    } else {
        (verdict_if_missing, detail_if_missing)
    };
    Feature {
        name,
        verdict,
        detail: detail.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts on memory, CPU and processes.
    fn limits(capabilities: &Capabilities) -> [Verdict; 3] {
        let features = capabilities.features();
        [0, 1, 2].map(|index| features[index].verdict)
    }

    #[test]
    fn nothing_is_enforced_without_kernel_support() {
        let none = Capabilities {
            cgroup_problem: "not root".into(),
            ..Capabilities::default()
        };
        assert_eq!(limits(&none), [Verdict::Advisory; 3]);
        assert!(
            none.features()
                .iter()
                .all(|feature| feature.verdict != Verdict::Enforced)
        );
        assert!(none.features()[0].detail.ends_with("not root"));
    }

    #[test]
    fn a_missing_controller_makes_its_limit_advisory() {
        let mut found = Capabilities {
            memory_limit: true,
            cpu_limit: true,
            pids_limit: true,
            ..Capabilities::default()
        };
        assert_eq!(limits(&found), [Verdict::Enforced; 3]);
        found.pids_limit = false;
        assert_eq!(
            limits(&found),
            [Verdict::Enforced, Verdict::Enforced, Verdict::Advisory]
        );
    }

    #[test]
    fn limitations_of_old_landlock_versions_are_listed() {
        let detail = |abi| {
            Capabilities {
                landlock_abi: abi,
                ..Capabilities::default()
            }
            .landlock()
            .detail
        };
        assert!(detail(2).contains("ports"));
        assert!(!detail(4).contains("ports") && detail(4).contains("signals"));
        assert_eq!(detail(6), "ABI 6");
    }
}
