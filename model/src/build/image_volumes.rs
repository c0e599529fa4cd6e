//! What the model reads from the configuration of an image.

use std::sync::Arc;

use super::{Build, image::Image};
use crate::{
    manifest::{Completion, MAX_MOUNTS, Service, ServiceMount, Storage},
    written::is_within,
};

/// Images declare these only so that they work with a read-only root.
const TEMPORARY: [&str; 5] = ["/run", "/tmp", "/var/cache", "/var/run", "/var/tmp"];

impl Image {
    /// Returns the paths of its VOLUME that keep data and that no mount of the service covers.
    #[must_use]
    pub fn unmounted_volumes(&self, service: &Service) -> Vec<String> {
        let volumes = self.setting("Volumes");
        let mounts = service.runtime.mounts.iter().map(|it| &*it.path);
        let files = service.runtime.container.files.iter().map(|it| &*it.path);
        let covered: Vec<_> = mounts.chain(files).chain(TEMPORARY).collect();
        let declared = volumes.as_object().into_iter().flatten();
        let mut paths: Vec<_> = declared
            .map(|(path, _)| format!("/{}", path.trim_matches('/')))
            .collect();
        paths.retain(|path| !covered.iter().any(|parent| is_within(path, parent)));
        paths.sort();
        paths.dedup();
        paths
    }

    pub(crate) fn has_healthcheck(&self) -> bool {
        !self.setting("Healthcheck").is_null()
    }

    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let all = self.setting("Env");
        let mut lines = all
            .as_array()?
            .iter()
            .filter_map(|it| it.as_str()?.split_once('='));
        lines
            .rfind(|(key, _)| *key == name)
            .map(|(_, value)| value.to_owned())
    }

    /// Returns its CMD.
    pub(crate) fn command(&self) -> Vec<String> {
        serde_json::from_value(self.setting("Cmd")).unwrap_or_default()
    }

    fn setting(&self, name: &str) -> serde_json::Value {
        let all: serde_json::Value = serde_json::from_str(&self.config).unwrap_or_default();
        all["config"][name].clone()
    }
}

impl Build {
    /// Gives the services with `dockerDefaults` a volume for each VOLUME, which makes them stateful.
    /// Frontends that run side by side would share it, unlike in Docker, so they get none.
    pub(crate) fn keep_image_volumes(&mut self) {
        for (name, service) in &self.manifest.clone().services {
            let lifetime = &service.runtime.lifetime;
            let keeps = service.runtime.container.docker_defaults
                && !service.agent
                && service.scale.is_some_and(|scale| scale.max <= 1)
                && lifetime.stateful != Some(false)
                && lifetime.completion != Completion::Required;
            let image = self.image_of(name).filter(|_| keeps);
            let paths = image.map(|it| it.unmounted_volumes(service));
            for path in paths.into_iter().flatten().take(MAX_MOUNTS) {
                if let Some(service) = Arc::make_mut(&mut self.manifest).services.get_mut(name) {
                    service.make_stateful();
                    service
                        .runtime
                        .container
                        .filled_volumes
                        .insert(path.clone());
                    let storage = Storage::Volume(format!("{name}:{path}"));
                    service.runtime.mounts.push(ServiceMount {
                        storage,
                        path,
                        read_only: false,
                    });
                }
            }
        }
    }
}
