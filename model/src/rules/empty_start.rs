//! Detects an empty start: a release that would create an empty resource or volume while it stops
//! using one that has data. That is usually a rename in the manifest (docs/reference/data.md).

use std::cmp::Reverse;

use crate::{
    Rejection, Remedy, State,
    app::environment::Loaded,
    app::release::Release,
    data::resource::{Definition, Resource, engine::Engine},
    data::snapshot::SourceKind,
    data::volume::{Kind, SHARED_DIRECTORY},
    ids::{EnvironmentKey, ResourceName, ServiceName},
    manifest::{Manifest, Variables},
    rejection::Code,
    state::replay::Old,
};

/// The maximum number of resources and volumes that one rejection names.
const MAX_NAMED: usize = 10;

/// The manifest of a release, with the variables that make some of its resources external.
#[derive(Clone, Copy)]
struct Declarations<'a> {
    manifest: &'a Manifest,
    variables: &'a Variables,
}

/// Data that a release stops using, and the empty resource or volume that seems to take its place.
struct Replacement<'a> {
    kind: SourceKind,
    old: &'a str,
    new: &'a str,
    /// A rename would give the release the old data.
    can_rename: bool,
    /// Decides between several candidates.
    similarity: u8,
}

/// # Errors
/// [`Code::EmptyStart`], whose candidates are the commands that would rename the data.
pub(crate) fn check(state: &State, key: &EnvironmentKey, loaded: &Loaded) -> Result<(), Rejection> {
    let before = predecessors(state, key);
    let mut candidates = resources(state, key, &before, loaded);
    candidates.extend(volumes(state, key, &before, &loaded.manifest));
    candidates.sort_by_key(|it| Reverse((it.can_rename, it.similarity)));
    let mut chosen: Vec<Replacement<'_>> = Vec::new();
    for candidate in candidates {
        let overlaps = |it: &Replacement<'_>| {
            it.kind == candidate.kind && (it.old == candidate.old || it.new == candidate.new)
        };
        if chosen.len() < MAX_NAMED && !chosen.iter().any(overlaps) {
            chosen.push(candidate);
        }
    }
    if !chosen.is_empty() {
        return Err(rejection(key, loaded, &chosen));
    }
    if state.replays(Old::EMPTY_STARTS_ACROSS_KINDS) {
        return Ok(());
    }
    across_kinds(state, key, &before, loaded)
}

/// Returns the releases whose data counts as being in use: the active one, or else the one that was
/// active last. A clone has neither, so those of the app's other environments stand in for it. If
/// the result is empty, all data counts.
fn predecessors<'a>(state: &'a State, key: &'a EnvironmentKey) -> Vec<Declarations<'a>> {
    let active = |key: &EnvironmentKey| {
        let id = state.environments.get(key)?.active.as_ref()?;
        state.releases.get(id)
    };
    let declarations = |release: &'a Release| {
        let manifest = &state.builds.get(release.build.as_ref()?)?.manifest;
        let variables = &release.variables;
        Some(Declarations {
            manifest,
            variables,
        })
    };
    let releases: Vec<&Release> = match active(key).or_else(|| state.last_deactivated(key)) {
        Some(release) => vec![release],
        None => {
            let others = state.environments_of(&key.app);
            others.filter_map(|other| active(&other.key)).collect()
        }
    };
    releases.into_iter().filter_map(declarations).collect()
}

/// How much a release depends on a resource.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    None,
    Declared,
    /// A service receives its variables.
    Bound,
}

impl Declarations<'_> {
    fn use_of_name(self, name: &ResourceName) -> Use {
        let mut services = self.manifest.services.keys();
        match services.any(|service| self.manifest.binds(service, name)) {
            true => Use::Bound,
            false => Use::Declared,
        }
    }

    fn use_of(self, state: &State, resource: &Resource) -> Use {
        let mut converted = state.converted(&resource.key.environment, self.manifest);
        if converted.any(|(_, it)| it.key == resource.key) {
            return Use::Bound;
        }
        let mut names = self.manifest.built_in_resources(self.variables);
        let name = names.find(|(name, _)| state.is_name_of(name, &resource.key));
        name.map_or(Use::None, |(name, _)| self.use_of_name(name))
    }
}

fn resources<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    before: &[Declarations<'_>],
    loaded: &'a Loaded,
) -> Vec<Replacement<'a>> {
    let (manifest, variables) = (&*loaded.manifest, &loaded.variables);
    let incoming = Declarations {
        manifest,
        variables,
    };
    let declared = manifest.built_in_resources(variables);
    let mut found = Vec::new();
    for (name, spec) in declared.filter(|(name, _)| state.declared_resource(key, name).is_none()) {
        let build = state.builds.get(&loaded.build);
        let Some(Ok(Some(new))) = build.map(|build| Definition::resolve(build, name, spec)) else {
            continue;
        };
        let new = new.examined(state);
        for resource in state.visible_resources(key) {
            let (old, now) = (&resource.definition, incoming.use_of(state, resource));
            let was = before.iter().map(|it| it.use_of(state, resource)).max();
            // A new resource that no service uses replaces nothing while the old one is declared.
            let is_replaced = now < was.unwrap_or(Use::Bound).min(incoming.use_of_name(name));
            if is_replaced && resource.has_served && old.keeps_data() && are_alike(old, &new) {
                // A resource keeps running from packages or from an image, whatever a build chose.
                let is_comparable = old.image.is_some() == new.image.is_some();
                found.push(Replacement {
                    kind: SourceKind::Resource,
                    old: resource.key.name.as_str(),
                    new: name.as_str(),
                    can_rename: now == Use::None
                        && old.kind == new.kind
                        && (!is_comparable || new.can_open_data_of(old)),
                    similarity: (old.software() == new.software()).into(),
                });
            }
        }
    }
    found
}

/// Whether an app could use one in place of the other.
fn are_alike(a: &Definition, b: &Definition) -> bool {
    let protocol = |it: &Definition| it.engine().map(protocol);
    a.kind == b.kind || protocol(a).is_some_and(|it| protocol(b) == Some(it))
}

fn protocol(engine: Engine) -> Engine {
    match engine {
        Engine::Postgis => Engine::Postgres,
        Engine::Mariadb => Engine::Mysql,
        Engine::Valkey => Engine::Redis,
        engine => engine,
    }
}

/// Refuses a new resource in place of a service that has a database, and the reverse.
fn across_kinds(
    state: &State,
    key: &EnvironmentKey,
    before: &[Declarations<'_>],
    loaded: &Loaded,
) -> Result<(), Rejection> {
    let (manifest, variables) = (&*loaded.manifest, &loaded.variables);
    let refuse = |new: String, old: String, remedy: String| {
        let message = format!(
            "this release would start on an empty {new} instead of {old}, whose data would stay unused"
        );
        Err(Rejection::new(Code::EmptyStart, message)
            .hint(format!("{remedy}; {}", how_to_accept(key, loaded))))
    };
    for (service, volume, engine) in before.iter().flat_map(|it| databases(it.manifest)) {
        let is_dropped = state.named_volume(key, volume).is_some_and(|volume| {
            !manifest
                .services
                .values()
                .any(|it| state.mounts_volume(key, it, &volume.name))
        });
        let new = manifest.built_in_resources(variables).find(|(name, spec)| {
            Engine::named(&spec.kind).map(protocol) == Some(engine)
                && !spec.cache
                && state.declared_resource(key, name).is_none()
        });
        if let Some((name, _)) = new.filter(|_| is_dropped) {
            let remedy = match engine {
                Engine::Postgres => format!(
                    "to keep the data, first run `fleet resources convert {service} {}`",
                    key.flags()
                ),
                _ => format!(
                    "to copy the data, first deploy with both, stop the writes, and load a dump of {service} with `fleet resources import {name}`"
                ),
            };
            return refuse(
                format!("resource {name}"),
                format!("service {service}"),
                remedy,
            );
        }
    }
    let incoming = Declarations {
        manifest,
        variables,
    };
    for (service, volume, engine) in databases(manifest) {
        let is_new =
            !loaded.converted.contains(service) && state.named_volume(key, volume).is_none();
        let old = state.visible_resources(key).find(|it| {
            let was = before.iter().map(|release| release.use_of(state, it)).max();
            it.has_served
                && it.definition.keeps_data()
                && it.definition.engine().map(protocol) == Some(engine)
                && incoming.use_of(state, it) < was.unwrap_or(Use::Bound)
        });
        if let Some(old) = old.filter(|_| is_new) {
            let name = &old.key.name;
            let remedy = match &old.definition.former_service {
                Some(it) => format!(
                    "to keep the data, name the service {} and its volume {}",
                    it.name, it.volume
                ),
                None => format!(
                    "to copy the data, first deploy with both, stop the writes, and load `fleet resources export {name}` into {service}"
                ),
            };
            return refuse(
                format!("volume {volume}"),
                format!("resource {name}"),
                remedy,
            );
        }
    }
    Ok(())
}

fn databases(manifest: &Manifest) -> impl Iterator<Item = (&ServiceName, &str, Engine)> {
    let services = manifest.services.iter();
    services.flat_map(|(name, it)| {
        it.databases()
            .map(move |(volume, engine)| (name, volume, engine))
    })
}

/// A mount of a volume.
struct Mounted<'a> {
    /// The present name of the volume. An agent service has volumes of its own, even under a name
    /// that other services use, so the flag tells whether it is one of those.
    volume: (&'a str, bool),
    service: Option<&'a ServiceName>,
    path: &'a str,
}

fn mounts<'a>(state: &'a State, key: &EnvironmentKey, manifest: &'a Manifest) -> Vec<Mounted<'a>> {
    let mut all = Vec::new();
    let converted = state.converted_services(key, manifest);
    for (service, spec) in manifest
        .services
        .iter()
        .filter(|(it, _)| !converted.contains(*it))
    {
        for mount in &spec.runtime.mounts {
            if let Some((name, kind)) = spec.volume_of(&mount.storage) {
                let name = state.current_name(key, SourceKind::Volume, name);
                all.push(Mounted {
                    volume: (name, kind == Kind::PerNode),
                    service: Some(service),
                    path: &mount.path,
                });
            }
        }
    }
    all
}

fn volumes<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    before: &[Declarations<'a>],
    manifest: &'a Manifest,
) -> Vec<Replacement<'a>> {
    let existing = state.volumes_of(key).filter(|v| v.kind.is_of_services());
    let existing: Vec<_> = existing
        .map(|volume| (volume.name.as_str(), volume.kind == Kind::PerNode))
        .collect();
    let unmounted = |volume: &(&'a str, bool)| Mounted {
        volume: *volume,
        service: None,
        path: "",
    };
    let mut old: Vec<_> = match before {
        [] => existing.iter().map(unmounted).collect(),
        _ => Vec::from_iter(before.iter().flat_map(|it| mounts(state, key, it.manifest))),
    };
    let incoming = mounts(state, key, manifest);
    let has = |all: &[Mounted<'_>], one: &Mounted<'_>| all.iter().any(|it| it.volume == one.volume);
    // The user switches `SHARED_DIRECTORY` on and off with a setting, not in the manifest.
    let is_new = |it: &&Mounted<'_>| {
        !existing.contains(&it.volume) && !has(&old, it) && it.volume.0 != SHARED_DIRECTORY
    };
    let new: Vec<_> = incoming.iter().filter(is_new).collect();
    old.retain(|it| {
        existing.contains(&it.volume) && !has(&incoming, it) && it.volume.0 != SHARED_DIRECTORY
    });
    let pair = |old: &Mounted<'a>, new: &Mounted<'a>| Replacement {
        kind: SourceKind::Volume,
        old: old.volume.0,
        new: new.volume.0,
        can_rename: old.volume.1 == new.volume.1,
        similarity: 2 * u8::from(old.path == new.path) + u8::from(old.service == new.service),
    };
    let pairs = |old| new.iter().map(move |new| pair(old, new));
    old.iter().flat_map(pairs).collect()
}

fn rejection(key: &EnvironmentKey, loaded: &Loaded, found: &[Replacement<'_>]) -> Rejection {
    let describe = |it: &Replacement<'_>| {
        let (kind, old, new) = (it.kind.as_str(), it.old, it.new);
        let note = match old == new {
            true => " (an agent service has volumes of its own)",
            false => "",
        };
        format!("an empty {kind} {new} instead of {old}{note}")
    };
    let list: Vec<_> = found.iter().map(describe).collect();
    let message = format!(
        "this release would start on {}, whose data would stay unused",
        list.join(", and on ")
    );
    let rename = |found: &Replacement<'_>| {
        let remedy = match found.kind {
            SourceKind::Resource => Remedy::RenameResource,
            SourceKind::Volume => Remedy::RenameVolume,
        };
        remedy(key.clone(), found.old.to_owned(), found.new.to_owned())
    };
    let remedies = Vec::from_iter(found.iter().filter(|found| found.can_rename).map(rename));
    let renames = Vec::from_iter(remedies.iter().map(Remedy::to_string));
    let mut ways = Vec::new();
    if !renames.is_empty() {
        let commands = renames.join(" && ");
        ways.push(format!("to keep the data, run `{commands}` and try again"));
    }
    if let Some(other) = found.iter().find(|it| !it.can_rename) {
        ways.push(match other.kind {
            SourceKind::Resource => format!(
                "to copy the data, first deploy with both resources while the services still use \
                 {}, and run `fleet resources export` and `import`",
                other.old
            ),
            SourceKind::Volume => format!(
                "to keep using {}, leave `agent` of its services unchanged",
                other.old
            ),
        });
    }
    ways.push(how_to_accept(key, loaded));
    Rejection {
        hint: Some(ways.join("; ")),
        candidates: renames,
        remedies,
        ..Rejection::new(Code::EmptyStart, message)
    }
}

fn how_to_accept(key: &EnvironmentKey, loaded: &Loaded) -> String {
    format!(
        "to start empty, add --start-empty, as in `fleet promote {} --start-empty -e {} -a {}`",
        loaded.build, key.name, key.app
    )
}
