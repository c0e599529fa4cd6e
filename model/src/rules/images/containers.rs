//! The parts of a build that depend on whether a service is stateful or a container.

use super::{Selector, invalid};
use crate::{build::image::ImageSource, manifest::ContainerOptions, rules::timers::active_release};

impl Selector<'_> {
    /// A stateful service keeps its image while the reference is the same. Otherwise a deploy of
    /// another service would restart a database whenever its tag has moved.
    pub(super) fn keep_pulled_images(&mut self) {
        let active = active_release(self.state, self.input.environment);
        let Some(active) = active.filter(|_| !self.input.options.no_cache) else {
            return;
        };
        let mut kept = Vec::new();
        for entry in self
            .selection
            .images
            .iter_mut()
            .filter(|it| it.image.is_none())
        {
            let ImageSource::Registry { reference } = &entry.source else {
                continue;
            };
            let mut stateful = entry
                .services
                .iter()
                .filter(|it| active.manifest.is_stateful(it));
            entry.image = stateful.find_map(|name| {
                let build = self
                    .state
                    .builds
                    .get(active.kept_images.get(name).unwrap_or(&active.build))?;
                build
                    .pulled_image(reference)
                    .filter(|_| build.copies() > 0)
                    .cloned()
            });
            kept.extend(entry.image.as_ref().map(|_| reference.as_str()));
        }
        if !kept.is_empty() {
            let kept = kept.join(", ");
            self.selection.notices.push(format!(
                "stateful services keep their copy of {kept}; --no-cache pulls again"
            ));
        }
    }

    pub(super) fn check_container_options(&mut self) {
        if !self.selection.problems.is_empty() {
            return;
        }
        for (name, service) in &self.selection.manifest.services {
            let options = service.runtime.container.clone();
            let of_any_process = ContainerOptions {
                variables: options.variables,
                optional_variables: options.optional_variables,
                health_command: options.health_command,
                health_retries: options.health_retries,
                aliases: options.aliases,
                max_processes: options.max_processes,
                max_open_files: options.max_open_files,
                fills_no_volumes: options.fills_no_volumes,
                ..ContainerOptions::default()
            };
            if (service.runtime.container != of_any_process || service.keeps_files())
                && self
                    .selection
                    .images
                    .iter()
                    .all(|it| !it.services.contains(name))
            {
                let message =
                    format!("service {name} is a plain process, but has keys for a container");
                self.selection.problems.push(invalid(message, "give it a Dockerfile or an image, or remove files, fillVolumes, keepFiles, user, workingDir, hostname, \
 networks, extraHosts and termination.signal"));
            }
        }
    }
}
