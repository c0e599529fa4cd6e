//! Chooses the SQL scripts of a clone, and the database of each.

use crate::{
    Rejection, State,
    data::restore::{Item, Script},
    data::sql_script::{SqlScript, Values},
    data::{
        resource::engine::Engine,
        snapshot::{Content, SourceKind},
    },
    ids::{ResourceName, ServiceName},
    rejection::Code,
    rules::{cloning::NewClone, reference},
    state::replay::Old,
};

/// Returns the scripts in the order of their names. `items` are the snapshots of the resources and
/// volumes that the clone gets. If they include neither an SQL database nor a resource of a custom
/// type (one that fleet copies as files, not as a dump), no script runs. Otherwise, a selected
/// script without a matching database is an error.
pub(super) fn select(
    state: &State,
    new: &NewClone,
    items: &[Item],
) -> Result<Vec<Script>, Rejection> {
    for name in new.scripts.iter().flatten() {
        reference::sql_script(state, &new.app, name)?;
    }
    let (mut databases, mut has_custom_type) = (Vec::new(), false);
    let replayed = items.iter().filter(|item| item.snapshot().is_none());
    databases.extend(replayed.flat_map(|item| ResourceName::parse(&item.source.name)));
    for part in items.iter().filter_map(|item| state.part_of(item)) {
        match &part.source.content {
            Content::Dump(definition) if definition.engine().is_some_and(Engine::is_sql) => {
                databases.extend(ResourceName::parse(&part.source.name.name));
            }
            Content::ResourceFiles(..) => has_custom_type = true,
            Content::Dump(_) | Content::VolumeFiles(_) => {}
        }
    }
    let service = database_service(state, items).filter(|_| databases.is_empty());
    if databases.is_empty() && !has_custom_type && service.is_none() {
        return Ok(Vec::new());
    }
    let values = Values {
        environment: &new.name,
        base_url: &new.base_url,
    };
    let is_chosen = |script: &&SqlScript| {
        let chosen = new.scripts.as_ref();
        chosen.is_none_or(|names| names.contains(&script.name))
    };
    let app = state.apps.get(&new.app);
    let scripts = app.iter().flat_map(|app| app.sql_scripts.values());
    scripts
        .filter(is_chosen)
        .map(|script| {
            if let Some(service) = service {
                let message = format!("SQL script {} cannot run in {service}, which is a service", script.name);
                return Err(Rejection::new(Code::Unsupported, message).hint(
                    "make it a resource (for PostgreSQL: fleet resources convert), or copy the data unchanged with --no-sql-scripts",
                ));
            }
            Ok(Script {
                name: script.name.clone(),
                resource: database(script, &databases)?,
                sql: script.render(&values)?.into(),
            })
        })
        .collect()
}

/// Returns a service whose SQL database is among the volumes of the clone.
fn database_service<'a>(state: &'a State, items: &[Item]) -> Option<&'a ServiceName> {
    let mut volumes = items
        .iter()
        .filter(|it| it.source.kind == SourceKind::Volume);
    let found = volumes.find_map(|item| {
        let key = &state.snapshots.get(&item.snapshot()?)?.environment;
        let builds = state.builds_newest_first(&key.app).into_iter();
        builds
            .flat_map(|it| &it.manifest.services)
            .find(|(_, service)| {
                service.databases().any(|(volume, engine)| {
                    engine.is_sql()
                        && state.current_name(key, SourceKind::Volume, volume) == item.source.name
                })
            })
    });
    Some(found?.0).filter(|_| !state.replays(Old::DETACHED_CLONES))
}

fn database(script: &SqlScript, databases: &[ResourceName]) -> Result<ResourceName, Rejection> {
    let name = &script.name;
    let message = match (&script.resource, databases) {
        (Some(resource), _) if databases.contains(resource) => return Ok(resource.clone()),
        (None, [only]) => return Ok(only.clone()),
        (_, []) => {
            let message = format!("SQL script {name} cannot run in a resource of a custom type");
            return Err(Rejection::new(Code::Unsupported, message)
                .hint("to copy the data unchanged, add --no-sql-scripts"));
        }
        (Some(resource), _) => {
            format!(
                "SQL script {name} is for {resource}, which is not an SQL database of the clone"
            )
        }
        (None, _) => format!("SQL script {name} does not name one of the clone's databases"),
    };
    let names: Vec<_> = databases.iter().map(ResourceName::to_string).collect();
    let hint = format!(
        "save it again: fleet config sql add {name} FILE --resource {}",
        names.join("|")
    );
    Err(Rejection::new(Code::UnknownResource, message)
        .hint(hint)
        .candidates(names))
}
