//! Who may use a build that [belongs to an environment](Build::owner).

use super::{Need, Principal};
use crate::{
    Rejection,
    build::Build,
    ids::{EnvironmentKey, ReleaseId},
    rejection::Code,
    rules::{reference, write_only},
    team::Role,
};

/// What reading the log or the image of a build requires.
#[must_use]
pub fn need_to_read(build: &Build) -> Need {
    match build.owner() {
        Some(owner) => Need::All(Role::Deployer, (&owner).into()),
        None => Need::Part(Role::Deployer, (&build.app).into()),
    }
}

impl Principal<'_> {
    /// Running a build reveals its content, because the caller can start any command in it.
    ///
    /// # Errors
    /// If `requested` names a build with values that are new to the environment `key`, and the
    /// caller may not read that build.
    pub fn check_run(&self, key: &EnvironmentKey, requested: &str) -> Result<(), Rejection> {
        let state = self.state;
        let Some(environment) = state.environments.get(key) else {
            return Ok(());
        };
        let build = match ReleaseId::parse(requested) {
            Some(id) => {
                (state.releases.get(&id)).and_then(|it| state.builds.get(it.build.as_ref()?))
            }
            None => reference::build_for(state, environment, requested).ok(),
        };
        let Some((build, owner)) = build.and_then(|it| Some((it, it.owner()?))) else {
            return Ok(());
        };
        let mut releases = state.releases_of(key);
        // `apply` rejects the release of another app as unknown, which reveals nothing about it.
        if build.app != key.app
            || self.allows(&need_to_read(build))
            || build.has_only_values_of(&environment.variables)
            || releases.any(|it| it.build.as_ref() == Some(&build.id))
        {
            return Ok(());
        }
        let message = format!(
            "build {} has used variables of {owner}, in which {} needs the role deployer",
            build.name, self.name
        );
        Err(
            Rejection::new(Code::PermissionDenied, message).hint(format!(
                "build its source again: fleet deploy {}",
                key.flags()
            )),
        )
    }

    /// # Errors
    /// If the image can contain a write-only value. An admin of the cluster can read those in any
    /// backup.
    pub fn check_export(&self, build: &Build) -> Result<(), Rejection> {
        let names = Vec::from_iter(write_only::arguments(self.state, build)).join(", ");
        if names.is_empty() || self.allows(&Need::CLUSTER_ADMIN) {
            return Ok(());
        }
        let message = format!(
            "build {} got write-only variables as arguments, so only an admin of the cluster can export it: {names}",
            build.name
        );
        Err(Rejection::new(Code::PermissionDenied, message)
            .hint("list them in build.secrets instead, and build again"))
    }
}
