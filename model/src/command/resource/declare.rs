//! Creates and updates the resources that a release declares.
//!
//! A resource follows the newest build that has declared it. An older build, as in a rollback,
//! leaves it unchanged.

use super::{create, put, record, restart_without_data, standby, stop};
use crate::{
    State,
    app::environment::Loaded,
    build::Build,
    cluster::event,
    command::{Code, Rejection},
    data::resource::{Definition, MAX_PER_ENVIRONMENT, Resource, ResourceKey},
    ids::EnvironmentKey,
    manifest::ResourceSpec,
    process::replication::Mode,
    rules::conversion::Server,
    state::replay::Old,
};

/// Called when the release `loaded`, or a job of it, is about to start.
pub(in crate::command) fn declare(
    state: &mut State,
    environment: &EnvironmentKey,
    loaded: &Loaded,
) -> Result<(), Rejection> {
    let Some(build) = state.builds.get(&loaded.build).cloned() else {
        return Ok(());
    };
    for (name, spec) in loaded.manifest.built_in_resources(&loaded.variables) {
        let key = ResourceKey::new(environment, name.clone());
        let definition = Definition::resolve(&build, name, spec)?.map(|mut it| {
            it.durable |= state.adds_standby(environment, Some(spec), &it.clone().examined(state));
            it
        });
        match (
            state.declared_resource(environment, name).cloned(),
            definition,
        ) {
            (Some(existing), Some(new)) => update(state, existing, spec, new)?,
            (Some(existing), None) if existing.definition.kind == spec.kind => {}
            (None, Some(definition)) => add(state, key, definition.examined(state))?,
            (_, None) => return Err(no_image(&build, &key)),
        }
    }
    follow_services(state, environment, loaded)
}

/// A converted service declares its resource, unless the manifest has an entry for that.
fn follow_services(
    state: &mut State,
    environment: &EnvironmentKey,
    loaded: &Loaded,
) -> Result<(), Rejection> {
    let before = state.clone();
    for (service, resource) in before.converted(environment, &loaded.manifest) {
        let mut names = loaded.manifest.resources.keys();
        let entry = names.find(|it| before.is_name_of(it, &resource.key));
        if let Some(name) = entry.filter(|it| it.external_url(&loaded.variables).is_some()) {
            let message = format!(
                "the entry of resource {name} has no effect, because {} is set",
                name.url_variable()
            );
            return Err(Rejection::new(Code::InvalidName, message).hint(format!(
                "run `fleet resources rename {name} NEW`, and give the entry that name"
            )));
        }
        let server = Server::of_loaded(&before, loaded, service.as_str());
        if let Ok(server) = &server
            && !before.replays(Old::FIXED_PASSWORDS)
        {
            server.check_password()?;
        }
        if loaded.build.index() < resource.declared_by.index() {
            continue;
        }
        let (spec, mut new) = server?.declaration(&before, &resource.key.name)?;
        if entry.is_none() {
            new.durable = resource.definition.durable;
            update(state, resource.clone(), &spec, new)?;
        }
    }
    Ok(())
}

/// Creates a resource that users see, unless the environment has no room for it.
pub(in crate::command) fn add(
    state: &mut State,
    key: ResourceKey,
    definition: Definition,
) -> Result<(), Rejection> {
    if state.visible_resources(&key.environment).count() >= MAX_PER_ENVIRONMENT {
        let message = format!(
            "environment {} has reached its limit of {MAX_PER_ENVIRONMENT} resources",
            key.environment
        );
        return Err(Rejection::new(Code::LimitReached, message)
            .hint("remove those that are no longer used: fleet resources destroy NAME"));
    }
    let host = key.name.host();
    let twin = state
        .resources_of(&key.environment)
        .find(|other| !other.temporary && other.service_name() == host);
    if let Some(twin) = twin.map(|twin| &twin.key.name) {
        let message = format!("resources {} and {twin} have the same host name", key.name);
        return Err(Rejection::new(Code::InvalidName, message)
            .hint(format!("to keep using the existing one, name it {twin}")));
    }
    let event = event::resource::created(format!("is created from {}", definition.software()));
    let resource = create(state, key, definition).clone();
    record(state, &resource, event);
    Ok(())
}

fn update(
    state: &mut State,
    mut resource: Resource,
    spec: &ResourceSpec,
    mut new: Definition,
) -> Result<(), Rejection> {
    let (key, old) = (
        resource.key.clone(),
        resource.definition.clone().examined(state),
    );
    // Reset the failures, so that earlier ones do not use up the start attempts of this release.
    resource.primary.failures = 0;
    if new.kind == old.kind && new.build.index() < resource.declared_by.index() {
        put(state, resource);
        return Ok(());
    }
    resource.declared_by = new.build.clone();
    new.former_service.clone_from(&old.former_service);
    if keeps_software(state, &resource, spec, &new) {
        (new.image, new.build) = (old.image.clone(), old.build.clone());
    }
    let new = new.examined(state);
    let (unchanged, compatible) = (new.runs_same_process_as(&old), new.can_open_data_of(&old));
    // `has_served`: it has been ready with its current volume, which may therefore contain user
    // data.
    if resource.has_served && old.keeps_data() && !compatible {
        return Err(incompatible(&key, &old, &new));
    }
    // A standby needs the settings of its primary, so only the software and its limits can differ.
    let switches_over =
        resource.replication.mode == Mode::InSync && new.durable && new.settings == old.settings;
    if !unchanged {
        let event = event::resource::changed(format!("changes to {}", new.software()));
        record(state, &resource, event);
        if resource.has_served && compatible {
            // The last working definition applies again if the new one fails to start.
            resource.fallback.get_or_insert(old);
        }
    }
    // Clients that know its address can write before its worker reports it as ready.
    let may_have_data = resource.has_served
        || !state.replays(Old::EMPTY_UNTIL_READY)
            && resource.primary.address.is_some()
            && resource.primary.process.is_some();
    resource.replication.standby.failures = 0;
    standby::redefine(state, &mut resource, new);
    put(state, resource);
    match (unchanged, may_have_data && compatible) {
        (true, _) => {}
        (false, true) if switches_over => {}
        (false, true) => stop(state, &key, "its definition has changed"),
        // The resource has no data to keep, and a failed start may have left files behind.
        (false, false) => restart_without_data(state, &key),
    }
    Ok(())
}

/// Whether the resource keeps its image or packages, because the manifest asks for the same as
/// before. An image tag that now names other content, or a node setting that switches between
/// images and packages, must not change a running database.
fn keeps_software(
    state: &State,
    resource: &Resource,
    spec: &ResourceSpec,
    new: &Definition,
) -> bool {
    let old = &resource.definition;
    let is_stored = state.builds.get(&old.build).is_some_and(|b| b.copies() > 0);
    if !resource.has_served || !is_stored || (&old.kind, &old.version) != (&new.kind, &new.version)
    {
        return false;
    }
    let (Some(before), Some(after)) = (&old.image, &new.image) else {
        return spec.image.is_none() && old.image != new.image;
    };
    // If the content is the same, the resource refers to the new build, so that the old build can
    // be deleted.
    let pulled = state.builds.get(&new.build);
    let pulled = pulled.and_then(|build| build.pulled_image(after));
    before == after && pulled.map(|i| &i.id) != resource.definition.image(state).map(|i| &i.id)
}

fn incompatible(key: &ResourceKey, old: &Definition, new: &Definition) -> Rejection {
    let name = &key.name;
    if new.cache {
        let message = format!("resource {name} has data, which a cache would not keep");
        return Rejection::new(Code::InvalidValue, message)
            .hint("give the cache another name in the manifest");
    }
    let can_upgrade = new.is_major_upgrade_of(old);
    let (old, new) = (old.software(), new.software());
    let message = format!("resource {name} has data of {old}, which {new} cannot take over");
    if can_upgrade {
        let key = &key.environment;
        return Rejection::new(Code::InvalidValue, message).hint(format!(
            "copy the data to the new version, which pauses the database: \
             `fleet resources upgrade {name} -e {} -a {}`; then deploy again",
            key.name, key.app
        ));
    }
    Rejection::new(Code::InvalidValue, message).hint(format!(
        "keep {name} as it is, and add a resource NEW; copy the data with `fleet resources export \
         {name}` and `fleet resources import NEW`; then give it to the services as NEW:{}",
        name.url_variable()
    ))
}

fn no_image(build: &Build, key: &ResourceKey) -> Rejection {
    let message = format!(
        "build {} has no image for resource {}, because {} was set when it was built",
        build.name,
        key.name,
        key.name.url_variable()
    );
    Rejection::new(Code::Unsupported, message).hint("build it again: fleet build")
}
