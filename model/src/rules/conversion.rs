//! Decides whether a service can become a resource, and what that runs.

pub mod password;

use std::collections::BTreeMap;

use super::{reference, timers::active_release};
use crate::{
    Detail, Rejection, State,
    app::environment::Loaded,
    build::image::BuildImage,
    build::{Build, image::Image},
    cluster::node::Role,
    data::{
        resource::{
            Definition, MAX_PER_ENVIRONMENT, ResourceKey,
            conversion::{Conversion, FormerService},
            engine::Engine,
        },
        snapshot::{SourceKind, SourceName},
        volume::Volume,
    },
    ids::{EnvironmentKey, ResourceName, ServiceName},
    manifest::{Manifest, ResourceSpec, Run, Service, Variables},
    rejection::Code,
};

const BY_DUMP: &str = "declare a resource, and load a dump with fleet resources import";

/// Returns the conversion of the service that has the name of the new resource `key`.
///
/// # Errors
/// If the app would not work with the resource. The hint names what to change.
pub fn plan(state: &State, key: &ResourceKey) -> Result<Conversion, Rejection> {
    let environment = &key.environment;
    if state.is_rolling(environment) {
        let message = format!(
            "a rollout is in progress in environment {}",
            environment.name
        );
        let hint = format!("wait for it: fleet apps wait {}", environment.flags());
        return Err(Rejection::new(Code::RolloutInProgress, message).hint(hint));
    }
    let active = reference::loaded(state, reference::environment(state, environment)?, "active")?;
    let loaded = state.loaded.get(&active);
    let loaded = loaded.ok_or_else(|| Rejection::stale("the release"))?;
    let server = Server::of_loaded(state, loaded, key.name.as_str())?;
    let volume = server.volume(state, environment)?;
    let (_, mut definition) = server.declaration(state, &key.name)?;
    definition.former_service = Some(Box::new(server.former_service(volume)?));
    definition.durable = definition.can_replicate()
        && !state.replays_open_network()
        && state.nodes_with(Role::Worker).count() > 1;

    let resources = || state.visible_resources(environment);
    if state.declared_resource(environment, &key.name).is_some()
        || resources().any(|it| it.service_name() == key.name.host())
        || resources().count() >= MAX_PER_ENVIRONMENT
    {
        let problem = "a resource has its name, or the environment has too many";
        return Err(server.refuse(problem, "see fleet resources, and destroy an unused one"));
    }
    if state.preview(environment).is_some() {
        return Err(server.refuse("it is in a preview", "convert it in the source of the data"));
    }
    let mut jobs = state.jobs.active_in(environment);
    if state.ready_count(&active, server.name) == 0
        || jobs.any(|it| it.spec.service == *server.name)
    {
        let message = format!("service {} is not healthy, or has a job", server.name);
        return Err(Rejection::new(Code::NotReady, message).hint("see fleet ps, and try again"));
    }
    Ok(Conversion {
        definition,
        volume: volume.id,
        sealed_from: None,
    })
}

/// Returns the result for a service that is converted, or is being converted.
#[must_use]
pub fn earlier(state: &State, key: &ResourceKey) -> Option<Detail> {
    let (environment, name) = (&key.environment, key.name.as_str());
    if state.resource_for_service(environment, name).is_some() {
        return Some(Detail::Done);
    }
    state.running_conversion(environment)?;
    let restore = state.last_restore(environment)?;
    (restore.current_item()?.source.name == name).then_some(Detail::Restore(restore.id))
}

/// Returns a hint if the active release runs an SQL database as a service.
#[must_use]
pub fn advice(state: &State, key: &EnvironmentKey) -> Option<String> {
    let services = active_release(state, key)?.manifest.services.iter();
    services
        .filter(|(_, it)| it.databases().any(|(_, it)| it.is_sql()))
        .find_map(|(name, _)| state.advice_for_service(key, name.as_str()))
}

/// Returns the data of an environment that `source` would have to replace, although it is of the
/// other kind: the resource for a volume from before its conversion, or the reverse. `stored` is the
/// definition of `source`.
pub(crate) fn counterpart(
    state: &State,
    key: &EnvironmentKey,
    source: &SourceName,
    stored: Option<&Definition>,
) -> Option<SourceName> {
    if state.has_data(key, source.kind, &source.name) {
        return None;
    }
    let Some(stored) = stored else {
        let resource = state.visible_resources(key).find(|it| {
            let former = it.definition.former_service.as_ref();
            former.is_some_and(|it| it.volume == source.name)
        })?;
        return Some(SourceName::resource(&resource.key.name));
    };
    let former = stored.former_service.as_ref()?;
    let mut services = state
        .loaded_in(key)
        .flat_map(|(_, it)| &it.manifest.services);
    let exists = state.named_volume(key, &former.volume).is_some()
        || services.any(|(name, it)| former.is(name, it));
    exists.then(|| state.current_source(key, &SourceName::new(SourceKind::Volume, &former.volume)))
}

/// A service of a release that runs PostgreSQL.
pub(crate) struct Server<'a> {
    name: &'a ServiceName,
    service: &'a Service,
    build: &'a Build,
    manifest: &'a Manifest,
    release_variables: &'a Variables,
    variables: BTreeMap<String, String>,
    image: Option<&'a Image>,
}

impl<'a> Server<'a> {
    pub(crate) fn of_loaded(
        state: &'a State,
        loaded: &'a Loaded,
        name: &str,
    ) -> Result<Self, Rejection> {
        let kept = loaded
            .kept_images
            .iter()
            .find(|(it, _)| it.as_str() == name);
        let build = state.builds.get(kept.map_or(&loaded.build, |(_, id)| id));
        let build = build.ok_or_else(|| Rejection::stale("the build"))?;
        Self::new(build, &loaded.manifest, &loaded.variables, name)
    }

    pub(crate) fn new(
        build: &'a Build,
        manifest: &'a Manifest,
        variables: &'a Variables,
        name: &str,
    ) -> Result<Self, Rejection> {
        let found = manifest.services.iter().find(|(it, _)| it.as_str() == name);
        let (name, service) = found.ok_or_else(|| {
            let names = manifest.services.keys().map(ServiceName::as_str);
            Rejection::unknown(Code::UnknownService, "service", name, names)
        })?;
        Ok(Self {
            name,
            service,
            build,
            manifest,
            release_variables: variables,
            variables: manifest.variables_of(name, variables),
            image: build.image_of(name),
        })
    }

    /// Returns the entry of `resources` that runs the same server, and its definition.
    pub(crate) fn declaration(
        &self,
        state: &State,
        resource: &ResourceName,
    ) -> Result<(ResourceSpec, Definition), Rejection> {
        self.check_users()?;
        let memory = self.service.limits.memory_bytes;
        let spec = ResourceSpec {
            kind: Engine::Postgres.name().to_owned(),
            image: Some(self.reference()?),
            settings: self.settings()?,
            memory: memory.map(|it| (it >> 20).to_string()).unwrap_or_default(),
            ..ResourceSpec::default()
        };
        let definition = Definition::with_image(self.build, resource, &spec, self.entry())?;
        let definition = definition.ok_or_else(|| Rejection::stale("the image"))?;
        Ok((spec, definition.examined(state)))
    }

    fn refuse(&self, problem: &str, hint: &str) -> Rejection {
        let message = format!("service {} cannot be a resource: {problem}", self.name);
        Rejection::new(Code::Unsupported, message).hint(hint)
    }

    fn variable(&self, name: &str) -> Option<String> {
        let own = self.variables.get(name).cloned();
        own.or_else(|| self.image?.variable(name))
            .filter(|it| !it.is_empty())
    }

    fn entry(&self) -> Option<&BuildImage> {
        let mut images = self.build.images.iter();
        images.find(|entry| entry.services.contains(self.name))
    }

    fn reference(&self) -> Result<String, Rejection> {
        let reference = self.entry().map(|it| it.source.to_string());
        match reference.filter(|it| self.build.pulled_image(it).is_some()) {
            Some(it) if it.contains("timescale") || it.contains("citus") => Err(self.refuse(
                "a plain dump does not restore its extension",
                "keep it as a service",
            )),
            Some(it) => Ok(it),
            None => Err(self.refuse(
                "its image is not from a registry",
                "push the image, name it under image without build, and deploy",
            )),
        }
    }

    /// Refuses what needs a frontend of the service.
    fn check_users(&self) -> Result<(), Rejection> {
        let manifest = self.manifest;
        if manifest.is_routed(self.name) {
            let hint = "remove its balancer or public port, and use fleet resources proxy";
            return Err(self.refuse("the ingress forwards to it", hint));
        }
        let timers = manifest.timers.values().map(|it| &it.service);
        let mut jobs = timers.chain(manifest.release.iter().map(|it| &it.service));
        if jobs.any(|it| it == self.name) {
            let problem = "a timer or the release command runs in it";
            return Err(self.refuse(problem, "run that in another service"));
        }
        Ok(())
    }

    fn settings(&self) -> Result<BTreeMap<String, String>, Rejection> {
        let program = self.manifest.program(self.service, self.release_variables);
        let words = match (program.entrypoint, program.command) {
            (None, Some(Run::Argv(words))) => Some(words),
            (None, None) => self.image.map(Image::command),
            _ => None,
        };
        let hint =
            "deploy it without entrypoint, and with a command such as [postgres, -c, NAME=VALUE]";
        let mut settings = words
            .and_then(|it| settings_in(&it))
            .ok_or_else(|| self.refuse("its command does more than pass settings", hint))?;
        settings.remove("listen_addresses");
        let port = settings.remove("port").or_else(|| self.variable("PGPORT"));
        if port.is_some_and(|it| it != "5432") {
            return Err(self.refuse(
                "its port is not 5432",
                "deploy it and its clients with that port",
            ));
        }
        let is_unusable = |it: &&String| Engine::Postgres.reserves(it) || it.ends_with("_file");
        if let Some(name) = settings.keys().find(is_unusable) {
            return Err(self.refuse(&format!("a resource lacks the path in {name}"), hint));
        }
        // initdb has taken the server's time zone from this variable.
        if let Some(zone) = self
            .variable("TZ")
            .filter(|it| !it.contains(char::is_control))
        {
            settings.entry("timezone".to_owned()).or_insert(zone);
        }
        Ok(settings)
    }

    fn volume(&self, state: &'a State, key: &EnvironmentKey) -> Result<&'a Volume, Rejection> {
        let is_official = self.image.is_some_and(|it| it.variable("PGDATA").is_some());
        let Some(directory) = self.variable("PGDATA").filter(|_| is_official) else {
            return Err(self.refuse(
                "its image is not based on the official one of PostgreSQL",
                BY_DUMP,
            ));
        };
        let parents = self.service.written_volumes();
        let parents =
            parents.filter(|(_, path)| format!("{directory}/").starts_with(&format!("{path}/")));
        let name = parents
            .max_by_key(|(_, path)| path.len())
            .map(|(name, _)| name);
        let volume = name.and_then(|it| state.named_volume(key, it));
        let Some(volume) = volume.filter(|_| self.service.is_stateful()) else {
            return Err(self.refuse("it is not stateful, or its data is in no volume", BY_DUMP));
        };
        if name != Some(&volume.name) {
            let hint = format!("first deploy it with the name {}", volume.name);
            return Err(self.refuse("its volume was renamed", &hint));
        }
        let all = self.service.written_volumes();
        for (name, _) in
            all.filter(|(name, path)| *name == volume.name || path.ends_with("/run/postgresql"))
        {
            let mut others = self
                .manifest
                .services
                .iter()
                .filter(|(it, _)| *it != self.name);
            if let Some((other, _)) = others.find(|(_, it)| state.mounts_volume(key, it, name)) {
                let hint =
                    format!("deploy {other} without that mount, and let it connect with TCP");
                return Err(self.refuse(&format!("{other} also mounts its volume {name}"), &hint));
            }
        }
        Ok(volume)
    }

    fn former_service(&self, volume: &Volume) -> Result<FormerService, Rejection> {
        if self
            .variable("POSTGRES_HOST_AUTH_METHOD")
            .is_some_and(|it| it == "trust")
        {
            let hint = "set one with ALTER ROLE, give it to the app, and deploy without POSTGRES_HOST_AUTH_METHOD";
            return Err(self.refuse("its clients need no password", hint));
        }
        for name in ["POSTGRES_USER", "POSTGRES_DB"] {
            if self.variable(&format!("{name}_FILE")).is_some() {
                let hint = format!("deploy it with {name} instead");
                return Err(self.refuse(&format!("it has {name}_FILE"), &hint));
            }
        }
        let user = self
            .variable("POSTGRES_USER")
            .unwrap_or_else(|| "postgres".to_owned());
        let database = self.variable("POSTGRES_DB").unwrap_or_else(|| user.clone());
        // A primary that must admit no clients still admits these, for its standby.
        if user == "app" && database == "postgres" {
            return Err(self.refuse(
                "replication needs the role app in the database postgres",
                BY_DUMP,
            ));
        }
        let password = self.password();
        if user == "app" && password.is_none() {
            let hint = "change it with ALTER ROLE and in the variables, and deploy";
            return Err(self.refuse(&password::requirement(), hint));
        }
        Ok(FormerService {
            name: self.name.clone(),
            volume: volume.name.clone(),
            database,
            password,
        })
    }
}

/// Parses `postgres -c NAME=VALUE --NAME=VALUE …`. The entrypoint of the image adds a missing `postgres`.
fn settings_in(command: &[String]) -> Option<BTreeMap<String, String>> {
    let mut words = command.iter().map(String::as_str).peekable();
    words.next_if_eq(&"postgres");
    let mut settings = BTreeMap::new();
    while let Some(word) = words.next() {
        let setting = match word {
            "-c" => words.next()?,
            _ => word.strip_prefix("--").or(word.strip_prefix("-c"))?,
        };
        let (name, value) = setting.split_once('=')?;
        let is_name = name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
        if !is_name || value.contains(char::is_control) {
            return None;
        }
        settings.insert(
            name.to_ascii_lowercase().replace('-', "_"),
            value.to_owned(),
        );
    }
    Some(settings)
}
