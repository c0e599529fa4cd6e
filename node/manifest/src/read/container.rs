//! Reads the options of a container.

use std::{collections::BTreeSet, net::IpAddr};

use fleet_model::{
    manifest::{ContainerOptions, MAX_MOUNTS, Run, ServiceMount, SourceMount, Storage, template},
    rules::images::source_path,
};

use super::mounts;
use crate::{
    ManifestError,
    fields::Fields,
    node::{Node, Value},
    values,
};

const MAX_ALIASES: usize = 16;

pub(super) fn read(
    fields: &Fields<'_>,
    mounts: &[ServiceMount],
) -> Result<ContainerOptions, ManifestError> {
    let (health, limits) = (fields.nested("health"), fields.nested("ulimits"));
    let mut options = ContainerOptions {
        docker_defaults: fields.flag("dockerDefaults") == Some(true),
        health_command: health.read("command", values::run)?,
        health_retries: health.number("retries"),
        user: fields.text("user"),
        working_dir: fields.text("workingDir"),
        stop_signal: fields.nested("termination").text("signal"),
        hostname: fields.read("hostname", host)?,
        networks: BTreeSet::from_iter(fields.read_all("networks", values::texts)?),
        fills_no_volumes: fields.get("fillVolumes").is_some()
            && fields.list("fillVolumes").is_empty(),
        max_processes: limits.number("nproc"),
        max_open_files: limits.number("nofile"),
        ..ContainerOptions::default()
    };
    if let Some(node) = health.get("command")
        && (health.get("path").is_some() || health.flag("disable") == Some(true))
    {
        return Err(node.error("health cannot have both a command and path or disable"));
    }
    for (name, limit) in [("aliases", MAX_ALIASES), ("files", MAX_MOUNTS)] {
        if let Some(node) = fields.list(name).get(limit) {
            return Err(node.error(format!("{name} can have at most {limit} entries")));
        }
    }
    for node in fields.list("aliases") {
        options.aliases.insert(host(node, "an alias")?);
    }
    for (key, node) in fields.nested("extraHosts").entries() {
        let address = values::text(node, &key.name)?;
        if !is_host(&key.name) || address.parse::<IpAddr>().is_err() {
            return Err(key.error("extraHosts must map host names to IP addresses"));
        }
        options.extra_hosts.insert(key.name.clone(), address);
    }
    for (name, value) in fields.read_all("variables", templates)? {
        match value {
            Some(text) => drop(options.variables.insert(name, text)),
            None => drop(options.optional_variables.insert(name)),
        }
    }
    if options.docker_defaults {
        let commands = [
            fields.get("command"),
            fields.get("entrypoint"),
            health.get("command"),
        ];
        commands.into_iter().flatten().try_for_each(check_command)?;
    }
    read_mounts(fields, mounts, &mut options)?;
    Ok(options)
}

fn read_mounts(
    fields: &Fields<'_>,
    mounts: &[ServiceMount],
    options: &mut ContainerOptions,
) -> Result<(), ManifestError> {
    let storage_at = |path: &str| {
        mounts
            .iter()
            .find(|it| it.path == path)
            .map(|it| &it.storage)
    };
    for node in fields.list("fillVolumes") {
        let path = mounts::absolute(node, &values::text(node, "a path")?)?;
        if !matches!(storage_at(&path), Some(Storage::Volume(_))) {
            return Err(node.error(format!("fillVolumes has {path}, which is not in volumes")));
        }
        options.filled_volumes.insert(path);
    }
    for node in fields.list("files") {
        let text = values::text(node, "an entry of files")?;
        let parts = text.split_once(':').filter(|(_, path)| !path.contains(':'));
        let parts = parts.and_then(|(source, path)| Some((source_path(source)?, path)));
        let (source, path) =
            parts.ok_or_else(|| node.must_be("an entry of files", "./path/in/the/source:/path"))?;
        let path = mounts::absolute(node, path)?;
        if !matches!(storage_at(&path), None | Some(Storage::Volume(_)))
            || options.files.iter().any(|it| it.path == path)
        {
            return Err(node.error(format!("two different mounts have the path {path}")));
        }
        options.files.push(SourceMount {
            source,
            path,
            fingerprint: String::new(),
        });
    }
    Ok(())
}

/// Reads a mapping of variables to templates.
pub(super) fn templates(
    node: &Node,
    label: &str,
) -> Result<Vec<(String, Option<String>)>, ManifestError> {
    let mut all = Vec::new();
    for (key, node) in node.entries(label)? {
        if key.name.is_empty() || key.name.contains(|c: char| c == '=' || c.is_control()) {
            return Err(key.error(format!("{:?} is not a valid variable name", key.name)));
        }
        let text = match node.value {
            Value::Null => None,
            _ => Some(
                node.scalar()
                    .filter(|it| !it.contains('\0'))
                    .ok_or_else(|| node.must_be(&key.name, "text"))?,
            ),
        };
        text.iter()
            .try_for_each(|text| check_template(node, &key.name, text))?;
        all.push((key.name.clone(), text));
    }
    Ok(all)
}

fn check_command(node: &Node) -> Result<(), ManifestError> {
    match values::run(node, "a command") {
        Ok(Run::Shell(line)) => check_template(node, "the command", &line),
        Ok(Run::Argv(words)) => words
            .iter()
            .try_for_each(|it| check_template(node, "the command", it)),
        Err(_) => Ok(()),
    }
}

fn check_template(node: &Node, label: &str, text: &str) -> Result<(), ManifestError> {
    let mut only_required =
        |_: &str, if_unset| (if_unset == template::IfUnset::Error).then(|| "x".to_owned());
    template::expand(text, &mut only_required)
        .map(drop)
        .map_err(|error| node.error(format!("{label} {error}")))
}

fn host(node: &Node, label: &str) -> Result<String, ManifestError> {
    let name = Some(values::text(node, label)?).filter(|it| is_host(it));
    name.ok_or_else(|| {
        node.must_be(
            label,
            "up to 64 letters, digits, dots, dashes and underscores",
        )
    })
}

fn is_host(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b))
}
