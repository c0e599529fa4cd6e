//! Decides for each resource of a new build whether it runs from an image, or as a plain process
//! from the Debian or Ubuntu packages installed on a node.

use super::Selector;
use crate::{
    Rejection,
    build::image::{CONTAINERS_CAPABILITY, Image, ImageSource},
    cluster::node::Role,
    data::resource::engine::Engine,
    ids::ResourceName,
    manifest::{ResourceSpec, variable_names_in},
    rejection::Code,
    rules::copies,
};

impl Selector<'_> {
    pub(super) fn add_resources(&mut self) {
        for (name, template) in &self.input.manifest.resources {
            let problem = self.add_resource(name, template).err();
            self.selection.problems.extend(problem);
        }
    }

    fn add_resource(
        &mut self,
        name: &ResourceName,
        template: &ResourceSpec,
    ) -> Result<(), Rejection> {
        let version = template.version.as_ref().map(|text| self.interpolate(text));
        let mut spec = ResourceSpec {
            kind: self.interpolate(&template.kind),
            image: template.image.as_ref().map(|text| self.interpolate(text)),
            version: version.filter(|version| !version.is_empty()),
            ..template.clone()
        };
        let required = [Some(&template.kind), template.image.as_ref()];
        let required = required
            .into_iter()
            .flatten()
            .flat_map(|t| variable_names_in(t));
        let runnable = self
            .require(required, &format!("resource {name}"))
            .and_then(|()| spec.check_type(name));
        let engine = Engine::named(&spec.kind).filter(|_| spec.image.is_none());
        spec.packages = engine.is_some_and(|engine| self.uses_packages(name, engine, &spec));
        let official = engine.map(|engine| engine.image(spec.version.as_deref()));
        let reference = official.or(spec.image.clone()).filter(|_| !spec.packages);
        self.selection.manifest.resources.insert(name.clone(), spec);
        if self.is_external(name)
            && (runnable.is_err() || !self.can_run_in_another_environment(name))
        {
            return Ok(());
        }
        runnable?;
        if engine == Some(Engine::Postgis) && reference.is_some() {
            self.check_postgis_architecture(name)?;
        }
        if let Some(reference) = reference {
            let running = self.running_image(name, &reference);
            let image = self.image(ImageSource::Registry { reference });
            image.resources.insert(name.clone());
            // A service gets what the tag names now.
            if image.services.is_empty() && image.init_steps.is_empty() && image.image.is_none() {
                image.image = running;
            }
        }
        Ok(())
    }

    /// The stored image of the resource, if it already runs `reference`. It would keep that image
    /// anyway, so the build need not depend on the registry.
    fn running_image(&self, name: &ResourceName, reference: &str) -> Option<Image> {
        let resource = self.state.declared_resource(self.input.environment, name)?;
        let build = self.state.builds.get(&resource.definition.build)?;
        let is_reusable = resource.has_served
            && resource.definition.image.as_deref() == Some(reference)
            && build.copies() >= copies::required_replicas(self.state);
        resource
            .definition
            .image(self.state)
            .filter(|_| is_reusable)
            .cloned()
    }

    /// Whether the resource runs packages instead of an image. A resource that has been ready, and
    /// so may have data, keeps its choice. Any other uses the packages if a worker has them enabled
    /// and installed in a matching version.
    fn uses_packages(&self, name: &ResourceName, engine: Engine, spec: &ResourceSpec) -> bool {
        let existing = self.state.declared_resource(self.input.environment, name);
        if let Some(existing) = existing.filter(|resource| resource.has_served) {
            return existing.definition.image.is_none();
        }
        let mut workers = self.state.nodes_with(Role::Worker);
        workers.any(|node| engine.is_installed(node, spec.version.as_deref()))
    }

    fn check_postgis_architecture(&self, name: &ResourceName) -> Result<(), Rejection> {
        let mut workers = self.state.nodes_with(Role::Worker).peekable();
        if workers.peek().is_none() || workers.any(|node| node.architecture != "aarch64") {
            return Ok(());
        }
        let message = format!("resource {name}: the official image of PostGIS is not made for ARM");
        Err(Rejection::new(Code::Unsupported, message).hint(
            "set `image` to one for arm64 that is based on the official postgres image, or use \
             the packages of a node (the setting resource_packages)",
        ))
    }

    /// Whether the user has set the URL of an external database in place of this resource.
    fn is_external(&self, name: &ResourceName) -> bool {
        let environment = self.state.environments.get(self.input.environment);
        environment.is_some_and(|environment| name.external_url(&environment.variables).is_some())
    }

    /// Whether the build could need the resource's image in another environment: the app has an
    /// environment without an external URL for it, and a worker can run containers.
    fn can_run_in_another_environment(&self, name: &ResourceName) -> bool {
        let mut environments = self.state.environments_of(&self.input.environment.app);
        let mut workers = self.state.nodes_with(Role::Worker);
        environments.any(|environment| name.external_url(&environment.variables).is_none())
            && workers.any(|node| node.supports(CONTAINERS_CAPABILITY))
    }
}
