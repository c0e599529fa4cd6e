//! `fleet resources add`: edits the manifest that a directory deploys.

use std::path::{Path, PathBuf};

use fleet_manifest::{
    compose::{OVERLAY_HEADING, fleet_name},
    text::mark,
};
use serde_json::Value;

use super::{Links, Resource, add_to_text, check, child, default_services, not_editable};
use crate::{
    choice::{Choice, choose},
    compose::Files,
    directory::DirectoryTree,
    error::{Error, Result},
    manifest::{missing, nearby_manifest_hint},
    monorepo::Subdirectory,
    options::Options,
    tree::Tree,
    yaml,
};

/// The options of `fleet resources add`.
#[derive(Debug)]
pub struct Request {
    pub kind: String,
    pub name: Option<String>,
    /// The only variable that services get: `NAME` or `NAME=TEMPLATE`.
    pub variable: Option<String>,
    /// Empty selects those that run the app.
    pub services: Vec<String>,
}

#[derive(Debug)]
pub struct EditedFile {
    pub resource: Resource,
    /// Relative to the source. The file may not exist yet.
    pub path: PathBuf,
    /// `None` if the manifest has the resource and its links already.
    pub text: Option<String>,
    /// All services that get the resource, with the variables that they get.
    pub services: Vec<(String, Vec<String>)>,
    pub warnings: Vec<String>,
}

/// Returns the file with the resource. Nothing is written.
pub fn add_to_source(root: &Path, options: &Options, request: &Request) -> Result<EditedFile> {
    let tree = DirectoryTree::new(root)?;
    let Some(app) = Subdirectory::of(&tree, options)? else {
        return add(&tree, options, request);
    };
    if let Some(options) = app.compose_options_at_root()? {
        return add(&tree, &options, request);
    }
    let mut edited = add(&app.tree, &app.options, request)?;
    edited.path = app.path.join(&edited.path);
    Ok(edited)
}

fn add(tree: &DirectoryTree, options: &Options, request: &Request) -> Result<EditedFile> {
    let mut resource = Resource::of_type(&request.kind)?;
    resource.name = request.name.clone().unwrap_or(resource.name);
    let (path, before, compose) = read(tree, options)?;
    let links = missing_links(&path, &yaml::parse(&before), &resource, request)?;
    let (file, text, after) = match compose {
        _ if links.services.is_empty() => (path.clone(), None, before.clone()),
        None => {
            let text = add_to_text(&path, &before, &resource, &links)?;
            (path.clone(), Some(text.clone()), text)
        }
        Some(mut files) => {
            let (file, text) = add_to_overlay(tree, &mut files, &resource, &links)?;
            (file, Some(text), files.translate(tree, options).manifest)
        }
    };
    let warnings = check(&path, &before, &after, &resource)?;
    let manifest = fleet_manifest::report(&path, &after).manifest;
    let services = manifest.services.keys().filter_map(|service| {
        let own = manifest.bindings(service);
        let own = own.filter(|(name, _)| name.as_str() == resource.name);
        let names = Vec::from_iter(own.flat_map(|it| it.1.variables()).map(|it| it.0));
        (!names.is_empty()).then(|| (service.to_string(), names))
    });
    let original = tree.read(Path::new(&file))?.unwrap_or_default();
    Ok(EditedFile {
        services: services.collect(),
        resource,
        path: file.into(),
        text: text.map(|text| mark(&original).to_owned() + &text),
        warnings,
    })
}

/// Returns the path and the text of a valid manifest, and the Compose files that it stands for.
fn read(tree: &DirectoryTree, options: &Options) -> Result<(String, String, Option<Files>)> {
    let invalid = |error: String| Error::invalid(error).hint("correct that first");
    match choose(tree, options)?.0 {
        Choice::Compose(files) => {
            let translation = files.translate(tree, options);
            match translation.errors.into_iter().next() {
                Some(error) => Err(invalid(error)),
                None => Ok((files.path().into(), translation.manifest, Some(files))),
            }
        }
        Choice::Manifest(path) => {
            let absent = || missing(&tree.name(), options, nearby_manifest_hint(tree));
            let text = tree.read_text(&path)?.ok_or_else(absent)?;
            match fleet_manifest::report(&path, &text).errors.first() {
                Some(error) => Err(invalid(format!("{path}: {error}"))),
                None => Ok((path, text, None)),
            }
        }
        Choice::Code => {
            let remedy = "write one with fleet init and run this again, or add the database on the app's page Data in the dashboard";
            let hint = nearby_manifest_hint(tree).unwrap_or_else(|| remedy.into());
            Err(Error::invalid(format!("{} has no manifest", tree.name())).hint(hint))
        }
    }
}

/// Returns no services if there is nothing to change.
fn missing_links(
    path: &str,
    manifest: &Value,
    Resource { name, kind }: &Resource,
    request: &Request,
) -> Result<Links> {
    let mut declared = manifest["resources"].as_object().into_iter().flatten();
    let rival = match manifest["resources"].get(name) {
        Some(same) => Some((name, same)).filter(|_| same["type"] != **kind),
        None => declared.find(|(_, it)| it["type"] == **kind && request.name.is_none()),
    };
    if let Some((other, it)) = rival {
        let own = it["type"].as_str().unwrap_or_default();
        let message = format!("{path} already has the resource {other} ({own})");
        return Err(Error::invalid(message).hint("to add another one, name it with --name"));
    }
    let all = manifest["services"].as_object().into_iter().flatten();
    let all = Vec::from_iter(all.map(|it| it.0.as_str()));
    let choices = format!("use --service with {}", all.join(", "));
    if let Some(unknown) = request.services.iter().find(|it| !all.contains(&&***it)) {
        return Err(Error::usage(format!("{path} has no service {unknown:?}")).hint(choices));
    }
    let entry = request
        .variable
        .iter()
        .fold(name.clone(), |name, it| format!("{name}:{it}"));
    let is_linked = |service: &str| {
        let list = &manifest["services"][service]["resources"];
        let entries = list.as_array().into_iter().flatten();
        let mut entries = entries.filter_map(Value::as_str);
        manifest["resources"].get(name).is_some()
            && entries.any(|it| it == entry || it.split(':').next() == Some(&entry))
    };
    let mut services = request.services.clone();
    if services.is_empty() && !all.iter().any(|it| is_linked(it)) {
        services = default_services(manifest);
        if services.is_empty() {
            return Err(Error::usage(format!(
                "all services of {path} seem to be databases or their tools"
            ))
            .hint(choices));
        }
    }
    services.sort();
    services.dedup();
    services.retain(|it| !is_linked(it));
    Ok(Links { entry, services })
}

/// Puts the resource into the overlay, so that the Compose files stay as their authors publish them.
/// Returns its path and text.
fn add_to_overlay(
    tree: &DirectoryTree,
    files: &mut Files,
    resource: &Resource,
    links: &Links,
) -> Result<(String, String)> {
    let path = files.overlay_path().unwrap_or_default();
    let heading = || format!("{OVERLAY_HEADING}\n");
    let text = tree.read_text(&path)?.unwrap_or_else(heading);
    let mut wanted = yaml::parse(&text);
    resource.declare(child(&mut wanted, "x-fleet"));
    let parsed = Vec::from_iter(files.0.iter().map(|it| yaml::parse(&it.1)));
    let keys = parsed.iter().filter_map(|it| it["services"].as_object());
    let keys = Vec::from_iter(keys.flat_map(|it| it.keys()));
    for service in &links.services {
        let key = keys.iter().find(|it| fleet_name(it) == *service);
        let service = child(child(&mut wanted, "services"), key.unwrap_or(&service));
        links.add_to(child(service, "x-fleet"));
    }
    let text = yaml::edit(&text, &wanted).ok_or_else(|| not_editable(&path, resource))?;
    files.0.retain(|it| it.0 != path);
    files.0.push((path.clone(), text.clone()));
    Ok((path, text))
}
