//! Branches, trackers and their commands.

use std::collections::BTreeMap;

use fleet_model::{
    Command,
    command::GitChange,
    git::{Action, Attempt, Branch, BranchName, Commit, Push, Remote, Repository, Tracker},
    ids::{AppName, EnvironmentName},
};
use fleet_proto::stored::{
    self,
    git_change::{self, Change, Empty},
    git_tracker::{self, attempt::Outcome},
};

use super::{DecodeError, Stored, all, all_stored, optional, plain_enum, present, required};

plain_enum!(Action, GitAction, "git.action", [Build, Load, Deploy]);

fn read<T: Stored>(wire: T::Wire) -> Result<T, DecodeError> {
    T::from_stored(wire)
}

fn write_map<'a, K: Stored<Wire = String> + 'a, V: Stored + 'a>(
    map: impl IntoIterator<Item = (&'a K, &'a V)>,
) -> BTreeMap<String, V::Wire> {
    map.into_iter()
        .map(|(k, v)| (k.to_stored(), v.to_stored()))
        .collect()
}

fn read_map<K: Stored<Wire = String> + Ord, V: Stored>(
    wire: BTreeMap<String, V::Wire>,
) -> Result<BTreeMap<K, V>, DecodeError> {
    wire.into_iter()
        .map(|(k, v)| Ok((read(k)?, read(v)?)))
        .collect()
}

impl Stored for (AppName, Repository) {
    type Wire = stored::GitRepository;

    fn to_stored(&self) -> Self::Wire {
        let (app, repository) = self;
        stored::GitRepository {
            app: app.to_stored(),
            remote: repository.remote.as_ref().map(Stored::to_stored),
            key_version: repository.key_version,
            secret_version: repository.secret_version,
            branches: write_map(&repository.branches),
            trackers: write_map(&repository.trackers),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let repository = Repository {
            remote: optional(wire.remote)?,
            key_version: wire.key_version,
            secret_version: wire.secret_version,
            branches: read_map::<BranchName, Branch>(wire.branches)?
                .into_iter()
                .collect(),
            trackers: read_map::<EnvironmentName, Tracker>(wire.trackers)?
                .into_iter()
                .collect(),
        };
        Ok((read(wire.app)?, repository))
    }
}

impl Stored for Remote {
    type Wire = stored::GitRemote;

    fn to_stored(&self) -> Self::Wire {
        let Self { url, host_key } = self.clone();
        stored::GitRemote { url, host_key }
    }

    fn from_stored(stored::GitRemote { url, host_key }: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self { url, host_key })
    }
}

impl Stored for Branch {
    type Wire = stored::GitBranch;

    fn to_stored(&self) -> Self::Wire {
        stored::GitBranch {
            head: self.head.as_ref().map(Stored::to_stored),
            pending: all_stored(&self.pending),
            fetch_request: self.fetch_request,
            fetched: self.fetched.as_ref().map(Stored::to_stored),
            revision: self.revision,
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            head: optional(wire.head)?,
            pending: all(wire.pending)?,
            fetch_request: wire.fetch_request,
            fetched: optional(wire.fetched)?,
            revision: wire.revision,
        })
    }
}

impl Stored for Commit {
    type Wire = stored::GitCommit;

    fn to_stored(&self) -> Self::Wire {
        stored::GitCommit {
            id: self.id.to_stored(),
            ancestors: all_stored(&self.ancestors),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            id: read(wire.id)?,
            ancestors: all(wire.ancestors)?,
        })
    }
}

impl Stored for Push {
    type Wire = stored::GitPush;

    fn to_stored(&self) -> Self::Wire {
        stored::GitPush {
            commit: Some(self.commit.to_stored()),
            user: self.user.to_stored(),
            builds: write_map(&self.builds),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            commit: required(wire.commit, "git.push.commit")?,
            user: wire.user.into(),
            builds: read_map(wire.builds)?,
        })
    }
}

impl Stored for Tracker {
    type Wire = stored::GitTracker;

    fn to_stored(&self) -> Self::Wire {
        let outcome = |attempt: &Attempt| match attempt {
            Attempt::Loading(release) => Outcome::Loading(release.to_stored()),
            Attempt::Deploying(rollout) => Outcome::Deploying(rollout.0),
            Attempt::Refused(reason) => Outcome::Refused(reason.clone()),
        };
        let (queued, last) = (self.queued.as_ref(), self.last.as_ref());
        stored::GitTracker {
            branch: self.branch.to_stored(),
            action: self.action.to_stored(),
            queued: queued.map(|(build, user)| git_tracker::Queued {
                build: build.to_stored(),
                user: user.to_stored(),
            }),
            last: last.map(|(build, attempt)| git_tracker::Attempt {
                build: build.to_stored(),
                outcome: Some(outcome(attempt)),
            }),
            loaded: self.loaded.as_ref().map(Stored::to_stored),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let queued =
            |wire: git_tracker::Queued| read(wire.build).map(|build| (build, wire.user.into()));
        let last = |wire: git_tracker::Attempt| {
            let attempt = match present(wire.outcome, "git.tracker.outcome")? {
                Outcome::Loading(release) => Attempt::Loading(read(release)?),
                Outcome::Deploying(rollout) => Attempt::Deploying(read(rollout)?),
                Outcome::Refused(reason) => Attempt::Refused(reason),
            };
            read(wire.build).map(|build| (build, attempt))
        };
        Ok(Self {
            branch: read(wire.branch)?,
            action: read(wire.action)?,
            queued: wire.queued.map(queued).transpose()?,
            last: wire.last.map(last).transpose()?,
            loaded: optional(wire.loaded)?,
        })
    }
}

pub(super) fn to_stored(app: &AppName, change: &GitChange) -> stored::GitChange {
    let change = match change {
        GitChange::Track(environment, branch, action) => Change::Track(git_change::Track {
            environment: environment.to_stored(),
            branch: branch.to_stored(),
            action: action.to_stored(),
        }),
        GitChange::Untrack(environment) => Change::Untrack(environment.to_stored()),
        GitChange::SetRemote(Some(remote)) => Change::SetRemote(remote.to_stored()),
        GitChange::SetRemote(None) => Change::UnsetRemote(Empty {}),
        GitChange::PinHostKey(remote) => Change::PinHostKey(remote.to_stored()),
        GitChange::RotateKey => Change::RotateKey(Empty {}),
        GitChange::RotateSecret => Change::RotateSecret(Empty {}),
        GitChange::Update {
            branch,
            expected,
            push,
        } => Change::Update(git_change::Update {
            branch: branch.to_stored(),
            expected: expected.as_ref().map(Stored::to_stored),
            push: push.as_ref().map(Stored::to_stored),
        }),
        GitChange::RequestFetch(branch) => Change::RequestFetch(branch.to_stored()),
        GitChange::Fetched {
            branch,
            request,
            result,
        } => Change::Fetched(git_change::Fetched {
            branch: branch.to_stored(),
            request: *request,
            commit: result.as_ref().ok().map(Stored::to_stored),
            error: result.clone().err().unwrap_or_default(),
        }),
        GitChange::Settle(branch) => Change::Settle(branch.to_stored()),
        GitChange::Start(environment) => Change::Start(environment.to_stored()),
    };
    stored::GitChange {
        app: app.to_stored(),
        change: Some(change),
    }
}

pub(super) fn from_stored(wire: stored::GitChange) -> Result<Command, DecodeError> {
    let change = match present(wire.change, "git.change")? {
        Change::Track(wire) => GitChange::Track(
            read(wire.environment)?,
            read(wire.branch)?,
            read(wire.action)?,
        ),
        Change::Untrack(environment) => GitChange::Untrack(read(environment)?),
        Change::SetRemote(remote) => GitChange::SetRemote(Some(read(remote)?)),
        Change::UnsetRemote(_) => GitChange::SetRemote(None),
        Change::PinHostKey(remote) => GitChange::PinHostKey(read(remote)?),
        Change::RotateKey(_) => GitChange::RotateKey,
        Change::RotateSecret(_) => GitChange::RotateSecret,
        Change::Update(wire) => GitChange::Update {
            branch: read(wire.branch)?,
            expected: optional(wire.expected)?,
            push: optional(wire.push)?,
        },
        Change::RequestFetch(branch) => GitChange::RequestFetch(read(branch)?),
        Change::Fetched(wire) => GitChange::Fetched {
            branch: read(wire.branch)?,
            request: wire.request,
            result: optional(wire.commit)?.ok_or(wire.error),
        },
        Change::Settle(branch) => GitChange::Settle(read(branch)?),
        Change::Start(environment) => GitChange::Start(read(environment)?),
    };
    Ok(Command::Git(read(wire.app)?, Box::new(change)))
}
