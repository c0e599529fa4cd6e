//! Decides what a major upgrade of PostgreSQL changes to.

use crate::{
    Rejection, State,
    build::{Build, BuildStatus},
    data::resource::{Definition, ResourceKey},
    data::restore::{Input, Item, Upgrade},
    data::snapshot::SourceName,
    rejection::Code,
    rules::conversion::Server,
};

/// Returns the item that copies a resource to the version in the newest build of its environment.
/// Only a build can pull an image, and the manifest has to name the new version anyway.
///
/// # Errors
/// If the resource is not a running PostgreSQL, or that version needs no copy or is older.
pub fn item(state: &State, key: &ResourceKey) -> Result<Item, Rejection> {
    let (resource, name) = (state.resource(key)?, &key.name);
    let (old, software) = (
        &resource.definition.clone().examined(state),
        resource.definition.software(),
    );
    let refuse = |code, problem: String, hint: &str| {
        Rejection::new(code, format!("resource {name} {problem}")).hint(hint)
    };
    if !old.is_postgres() {
        return Err(refuse(
            Code::Unsupported,
            "is not PostgreSQL".to_owned(),
            "copy the data to a new resource with fleet resources export and import",
        ));
    }
    let build = newest_build(state, key);
    if let Some(build) = build.filter(|it| it.status != BuildStatus::Complete) {
        let problem = format!(
            "cannot be upgraded, because the newest build, {}, is not complete",
            build.id
        );
        return Err(refuse(
            Code::NotReady,
            problem,
            "run fleet build, and wait until it has succeeded",
        ));
    }
    let new = build.and_then(|build| declared(state, build, key, old));
    let Some(new) = new.filter(|new| !new.can_open_data_of(old)) else {
        let problem = format!("runs {software}, and the newest build has no other major version");
        return Err(refuse(
            Code::InvalidValue,
            problem,
            "set options.version or the image in the manifest, and run fleet build",
        ));
    };
    if !new.is_major_upgrade_of(old) {
        let problem = format!("cannot be upgraded from {software} to {}", new.software());
        return Err(refuse(
            Code::InvalidValue,
            problem,
            "choose a newer version of the same type; the data from before an upgrade is in fleet kept",
        ));
    }
    let volume = resource.primary.volume.filter(|_| resource.is_ready(state));
    let volume = volume.ok_or_else(|| {
        refuse(
            Code::NotReady,
            resource.reason(state).unwrap_or_default(),
            "try again when it is running",
        )
    })?;
    let input = Input::Upgrade(Box::new(Upgrade {
        definition: new,
        volume,
    }));
    Ok(Item::new(input, SourceName::resource(name)))
}

fn newest_build<'a>(state: &'a State, key: &ResourceKey) -> Option<&'a Build> {
    let releases = state.releases_of(&key.environment);
    let newest = releases
        .filter_map(|it| it.build.as_ref())
        .max_by_key(|id| id.index())?;
    state.builds.get(newest)
}

fn declared(
    state: &State,
    build: &Build,
    key: &ResourceKey,
    old: &Definition,
) -> Option<Definition> {
    let mut entries = build.manifest.resources.iter();
    let new = if let Some((name, spec)) = entries.find(|(name, _)| state.is_name_of(name, key)) {
        // These options need the variables of a release, so they change with the next deploy.
        let mut spec = spec.clone();
        spec.variable_options().into_iter().for_each(String::clear);
        Definition::resolve(build, name, &spec).ok()??
    } else {
        let service = old.former_service.as_ref()?.name.as_str();
        let variables = &state.environments.get(&key.environment)?.variables;
        let server = Server::new(build, &build.manifest, variables, service).ok()?;
        server.declaration(state, &key.name).ok()?.1
    };
    Some(Definition {
        storage_bytes: old.storage_bytes,
        limits: old.limits,
        durable: old.durable,
        former_service: old.former_service.clone(),
        ..new.examined(state)
    })
}
