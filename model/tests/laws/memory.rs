//! What the user remembers of earlier commands, and so expects.

use std::{collections::BTreeSet, ops::RangeInclusive};

use fleet_model::{Detail, ids::FrontendId};

use super::{
    actions::{Action, LARGER},
    cluster::{Cluster, Content},
    view::{Release, Stage, View},
    world::{MAX_COUNT, Role},
};

/// The result that the last accepted command has promised.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Promise<T> {
    pub action: Action,
    pub result: T,
}

#[derive(Clone, Debug)]
pub struct Memory {
    /// The last value that the user has set.
    pub password: u32,
    /// The minimum in the manifest of the user's checkout.
    pub min_servers: u32,
    /// The releases that were active with a working server after their rollout, oldest first.
    pub ran_well: Vec<Release>,
    /// What the user has rolled back or cancelled.
    pub rejected: BTreeSet<Content>,
    pub live: Option<Promise<Content>>,
    pub servers: Option<Promise<RangeInclusive<u32>>>,
    /// The processes that a restart has yet to replace.
    pub outdated: BTreeSet<FrontendId>,
    /// The lowest count of the server since the rollout began. A rollout need not wait for more.
    pub lowest_servers: u32,
}

impl Memory {
    pub fn new() -> Self {
        Self {
            password: 0,
            min_servers: 1,
            ran_well: Vec::new(),
            rejected: BTreeSet::new(),
            live: None,
            servers: None,
            outdated: BTreeSet::new(),
            lowest_servers: 0,
        }
    }

    /// Returns the releases that ran well and differ from the active one.
    pub fn earlier<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a Release> {
        let active = view.active.as_ref().map(|active| active.content);
        self.ran_well
            .iter()
            .filter(move |release| Some(release.content) != active)
    }

    pub fn has_way_back(&self, view: &View) -> bool {
        view.change.is_some()
            || self
                .earlier(view)
                .any(|release| !self.rejected.contains(&release.content))
    }

    pub fn watch(&mut self, view: &View) {
        self.outdated
            .retain(|id| view.processes.iter().any(|process| process.id == *id));
        let servers = *view.counts(Role::Server).start();
        if view.change.is_some() {
            self.lowest_servers = self.lowest_servers.min(servers);
            return;
        }
        self.lowest_servers = servers;
        if let Some(active) = &view.active
            && view.working(Role::Server) > 0
            && !self.ran_well.contains(active)
        {
            self.ran_well.push(active.clone());
        }
    }

    /// Records an action that was accepted in the state `before`.
    pub fn record(&mut self, action: Action, before: &View, reply: &Detail, cluster: &Cluster) {
        let promised = match (action, reply) {
            (Action::Cancel, _) => before
                .change
                .as_ref()
                .and_then(|change| Some(&change.from.as_ref()?.id)),
            (_, Detail::RolledBack { source, .. }) => Some(source),
            (_, Detail::Rollout { release, .. }) => release.as_ref(),
            _ => None,
        };
        if let Some(release) = promised {
            self.live = Some(Promise {
                action,
                result: cluster.content(release),
            });
            self.servers = None;
        }
        let servers = |result| Some(Promise { action, result });
        match action {
            Action::Rollback | Action::Cancel => {
                let incoming = before.change.as_ref().and_then(|change| change.to.as_ref());
                self.rejected.extend(
                    incoming
                        .or(before.active.as_ref())
                        .map(|release| release.content),
                );
            }
            Action::DeployLarger => {
                (self.min_servers, self.servers) = (LARGER, servers(LARGER..=MAX_COUNT))
            }
            Action::Scale(count) => self.servers = servers(count..=count),
            Action::AutoscalerAdds | Action::AutoscalerRemoves => self.servers = None,
            Action::SetPassword => self.password += 1,
            Action::Restart => {
                let current = Role::ALL.into_iter().flat_map(|role| before.current(role));
                self.outdated = current.map(|process| process.id).collect();
            }
            // A new failure may undo a rollout, as may the user who unloads its release.
            Action::QueueFails | Action::PasswordExpires | Action::Unload
                if before.stage().is_some_and(|stage| stage != Stage::Rollback) =>
            {
                (self.live, self.servers) = (None, None);
            }
            _ => {}
        }
    }
}
