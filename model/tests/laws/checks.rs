//! The laws, in terms of what a user sees and remembers.

use fleet_model::Rejection;

use super::{
    actions::Action,
    cluster::{Code, Faults},
    memory::Memory,
    view::{Process, Stage, View},
    world::{Role, World},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Law {
    /// `rollback`, `cancel`, `scale` and a new deploy are accepted in every state, and take effect.
    WayOut = 1,
    /// A release that ran well stays a place to return to, and a migration runs once.
    WayBack,
    /// Every replacement keeps the bounds.
    Bounds,
    /// What can proceed does.
    Progress,
    /// Only the active release does work.
    OnlyActiveWorks,
    /// The last change of a count wins.
    LastChangeWins,
    /// What fleet reports as live is what serves.
    LiveServes,
}

/// A kind of violation. The search keeps one example of each.
pub type Violation = (Law, String);

/// What the laws know at one moment.
pub struct Scene<'a> {
    pub world: World,
    pub faults: &'a Faults,
    pub view: &'a View,
    pub memory: &'a Memory,
}

impl Scene<'_> {
    pub fn refusal(&self, action: Action, rejection: &Rejection) -> Option<Violation> {
        let (law, command) = match action {
            Action::Rollback => (Law::WayOut, "rollback"),
            Action::Cancel => (Law::WayOut, "cancel"),
            Action::Scale(_) => (Law::WayOut, "scale"),
            // The user must change bounds that allow no step.
            _ if !Role::ALL
                .into_iter()
                .all(|role| self.allows_replacement(role)) =>
            {
                return None;
            }
            Action::Deploy(_) | Action::DeployLarger | Action::SetPassword => {
                (Law::WayOut, "a deploy")
            }
            Action::PromoteOld => (Law::WayBack, "a release that ran well"),
            _ => return None,
        };
        Some((
            law,
            format!("{command} is refused with {}", rejection.code.as_str()),
        ))
    }

    /// Checks the plan that has led here from `before`. A failure can break the bounds, but fleet may not.
    pub fn plan(&self, before: &View, found: &mut Vec<Violation>) {
        let during = before
            .stage()
            .map_or("outside a rollout".to_owned(), |stage| {
                format!("in the stage {stage:?}")
            });
        for role in Role::ALL {
            let is_new =
                |process: &Process| before.processes.iter().all(|old| old.id != process.id);
            let maximum = self.world.maximum(*self.view.counts(role).end());
            if self.view.current(role).any(is_new)
                && self.view.current(role).count() as u32 > maximum
            {
                found.push((Law::Bounds, format!("a start exceeds the maximum {during}")));
            }
            let count = match role {
                Role::Server => self.memory.lowest_servers,
                // Jobs can wait for a good worker, so a rollback may stop the bad ones first.
                Role::Worker if self.view.stage() == Some(Stage::Rollback) => 0,
                Role::Worker => *self.view.counts(role).start(),
            };
            let is_too_few =
                self.view.working(role) < before.working(role).min(self.world.minimum(count));
            if is_too_few && !before.has_unnoticed_death {
                found.push((
                    Law::Bounds,
                    format!("a stop breaks the minimum of the {role:?} {during}"),
                ));
            }
        }
    }

    /// Checks what must hold at every moment.
    pub fn always(&self, found: &mut Vec<Violation>) {
        let migrated = &self.view.migrated;
        if (1..migrated.len()).any(|index| migrated[..index].contains(&migrated[index])) {
            found.push((Law::WayBack, "a migration runs again".to_owned()));
        }
        if self.works_though_inactive(Role::Server) {
            found.push((
                Law::OnlyActiveWorks,
                "an inactive release gets requests".to_owned(),
            ));
        }
    }

    /// Checks a cluster in which nothing new has happened for minutes.
    pub fn rest(&self, found: &mut Vec<Violation>) {
        if self.works_though_inactive(Role::Worker) {
            found.push((
                Law::OnlyActiveWorks,
                "an inactive release takes jobs".to_owned(),
            ));
        }
        if !self.has_room() {
            return;
        }
        found.extend(
            self.view
                .processes
                .iter()
                .filter_map(|process| self.stays(process)),
        );
        match self.view.stage() {
            None => {
                found.extend(self.broken_promise());
                found.extend(
                    Role::ALL
                        .into_iter()
                        .filter_map(|role| self.lacks_frontends(role)),
                );
            }
            Some(Stage::PausedCanary) => {}
            Some(stage) => found.push((
                Law::Progress,
                format!("a rollout stays in the stage {stage:?}"),
            )),
        }
    }

    fn works_though_inactive(&self, role: Role) -> bool {
        let mut working = self
            .view
            .processes
            .iter()
            .filter(|process| process.role == role && process.is_working);
        working.any(|process| !self.view.is_current(&process.release))
    }

    /// Whether a node can take every frontend that the user wants.
    fn has_room(&self) -> bool {
        let nodes = self.view.nodes.iter();
        let nodes = nodes
            .filter(|node| node.has_label && !node.is_draining)
            .count() as u64;
        let servers = self
            .memory
            .min_servers
            .max(*self.view.counts(Role::Server).end());
        let wanted = u64::from(servers + self.view.counts(Role::Worker).end());
        // A second release needs room of its own.
        let releases = 1 + self.view.inactive.len() as u64;
        nodes * self.world.frontends_per_node() >= wanted * releases
    }

    fn allows_replacement(&self, role: Role) -> bool {
        self.world
            .allows_replacement(*self.view.counts(role).start())
    }

    /// Checks whether a process should have been replaced.
    fn stays(&self, process: &Process) -> Option<Violation> {
        if !self.allows_replacement(process.role)
            || !self.faults.lets_run(process.role, process.release.content)
        {
            return None;
        }
        let node = self
            .view
            .nodes
            .iter()
            .find(|node| node.id == process.node)?;
        let what = if node.is_draining {
            "a frontend stays on a drained node"
        } else if !node.has_label {
            "a frontend stays on a node without its label"
        } else if self.memory.outdated.contains(&process.id) {
            "a restart does not end"
        } else {
            return None;
        };
        let during = self
            .view
            .stage()
            .map(|stage| format!(" in the stage {stage:?}"));
        Some((
            Law::Progress,
            format!("{what}{}", during.unwrap_or_default()),
        ))
    }

    fn broken_promise(&self) -> Option<Violation> {
        let active = self.view.active.as_ref()?.content;
        if let Some(promise) = self
            .memory
            .live
            .as_ref()
            .filter(|promise| promise.result != active)
        {
            if !self.faults.lets_run(Role::Server, promise.result) {
                return None;
            }
            let (law, what) = match promise.action {
                Action::Rollback | Action::Cancel => (Law::WayOut, "the way back"),
                Action::PromoteOld => (Law::WayBack, "a release that ran well"),
                _ if self.faults.is_queue_down => (Law::WayOut, "a good release"),
                _ if promise.result.code == Code::Slow => (Law::Progress, "a slow release"),
                _ => (Law::Progress, "a good release"),
            };
            let cause = if self.faults.is_queue_down {
                " while the worker already fails"
            } else {
                ""
            };
            return Some((law, format!("{what} does not go live{cause}")));
        }
        let promise = self.memory.servers.as_ref()?;
        if promise
            .result
            .contains(self.view.counts(Role::Server).start())
        {
            return None;
        }
        let source = if promise.action == Action::DeployLarger {
            "the manifest"
        } else {
            "`scale`"
        };
        Some((
            Law::LastChangeWins,
            format!("the count of {source} does not apply"),
        ))
    }

    fn lacks_frontends(&self, role: Role) -> Option<Violation> {
        let content = self.view.active.as_ref()?.content;
        if role == Role::Server && content.code == Code::Crashing {
            return Some((
                Law::LiveServes,
                "a release that never ran is active".to_owned(),
            ));
        }
        let is_short = self.view.working(role) < *self.view.counts(role).start();
        (is_short && self.faults.lets_run(role, content)).then(|| {
            (
                Law::LiveServes,
                format!("the {role:?} has fewer frontends than its count"),
            )
        })
    }
}
