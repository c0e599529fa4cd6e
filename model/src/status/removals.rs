//! What an environment stops using when another release becomes active.

use std::collections::BTreeSet;

use super::notes::live_build;
use crate::{
    State,
    app::release::Release,
    build::Build,
    data::snapshot::{SourceKind, SourceName},
    ids::EnvironmentKey,
    manifest::{Manifest, Variables},
};

/// What the live release has and its successor lacks, each with its kind: `service mailer`.
#[derive(Debug, Default)]
pub struct Removals {
    /// Services, timers and balancers.
    pub parts: Vec<String>,
    /// Resources and volumes, by their present names.
    pub data: Vec<String>,
}

impl Removals {
    /// `manifest` and `variables` are those of the successor. `before` is the state before its
    /// rollout.
    #[must_use]
    pub fn new(
        before: &State,
        key: &EnvironmentKey,
        manifest: &Manifest,
        variables: &Variables,
    ) -> Self {
        let Some((live, build)) = live_build(before, key) else {
            return Self::default();
        };
        let data = |manifest: &Manifest, variables| {
            let mut names = manifest.data_names(variables);
            for (_, resource) in before.converted(key, manifest) {
                names.insert(SourceName::resource(&resource.key.name));
                if let Some(former) = &resource.definition.former_service {
                    names.remove(&SourceName::new(SourceKind::Volume, &former.volume));
                }
            }
            let names = names.into_iter();
            BTreeSet::from_iter(names.map(|it| before.current_source(key, &it).to_string()))
        };
        Self {
            parts: Vec::from_iter(&parts(&build.manifest) - &parts(manifest)),
            data: Vec::from_iter(
                &data(&build.manifest, &live.variables) - &data(manifest, variables),
            ),
        }
    }

    /// For a manifest whose images are not known yet. It assumes that each service keeps the
    /// volumes of its image.
    #[must_use]
    pub fn before_build(
        before: &State,
        key: &EnvironmentKey,
        manifest: &Manifest,
        variables: &Variables,
    ) -> Self {
        let Some((_, live)) = live_build(before, key) else {
            return Self::default();
        };
        let mut expected = Build {
            manifest: manifest.clone().into(),
            ..live.clone()
        };
        expected.keep_image_volumes();
        Self::new(before, key, &expected.manifest, variables)
    }

    #[must_use]
    pub fn of_release(before: &State, to: &Release) -> Self {
        let build = to.build.as_ref().and_then(|id| before.builds.get(id));
        build
            .map(|it| Self::new(before, &to.environment, &it.manifest, &to.variables))
            .unwrap_or_default()
    }

    /// Returns `None` if nothing is removed.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let parts = format!("removes {}", self.parts.join(", "));
        let data = format!("stops using {}, whose data is kept", self.data.join(", "));
        match (self.parts.is_empty(), self.data.is_empty()) {
            (true, true) => None,
            (false, true) => Some(format!("this release {parts}")),
            (true, false) => Some(format!("this release {data}")),
            (false, false) => Some(format!("this release {parts}, and {data}")),
        }
    }
}

pub(super) fn parts(manifest: &Manifest) -> BTreeSet<String> {
    let services = manifest.services.keys().map(|it| format!("service {it}"));
    services
        .chain(manifest.timers.keys().map(|it| format!("timer {it}")))
        .chain(manifest.balancers.keys().map(|it| format!("balancer {it}")))
        .collect()
}
