//! Translates one service.

use std::collections::BTreeSet;

use fleet_model::manifest::template;

use super::{
    environment, health,
    images::Software,
    limits, mounts,
    output::Section,
    project::{Project, Service},
    reader::{PathKind, Reader},
};
use crate::{
    fields::Fields,
    node::{Node, Value},
};

const COMPLETED: &str = "service_completed_successfully";

pub(super) fn translate(
    reader: &mut Reader<'_>,
    project: &Project<'_>,
    service: &Service<'_>,
) -> Section {
    let mut section = Section::new(service.name.clone(), service.key.at);
    let out = &mut section;
    out.set(&["dockerDefaults"], service.node, true);
    image(reader, project, service, out);
    commands(reader, service, out);
    for (name, path) in [
        ("user", &["user"][..]),
        ("working_dir", &["workingDir"]),
        ("hostname", &["hostname"]),
        ("stop_signal", &["termination", "signal"]),
    ] {
        if let Some((text, node)) = reader.field(&service.fields, name)
            && reader.is_known(node, &text)
        {
            out.set(path, node, text);
        }
    }
    names(reader, project, service, out);
    dependencies(reader, project, service, out);
    environment::translate(reader, service, out);
    health::translate(reader, service, out);
    limits::translate(reader, service, out);
    mounts::translate(reader, project, service, out);
    section
}

fn image(reader: &mut Reader<'_>, project: &Project<'_>, service: &Service<'_>, out: &mut Section) {
    let image = service.fields.get("image");
    let Some(node) = service
        .fields
        .get("build")
        .or_else(|| project.builder_of(&service.image)?.fields.get("build"))
    else {
        return match image {
            Some(node) => out.set(&["image"], node, reader.deferred(node)),
            None => reader.errors.push(
                service
                    .key
                    .error(format!("service {} needs image or build", service.key.name)),
            ),
        };
    };
    let fields = Fields::of(node);
    let context = reader.string(&fields, "context").unwrap_or_default();
    let dockerfile = reader
        .string(&fields, "dockerfile")
        .unwrap_or("Dockerfile".into());
    let (path, file) = (
        reader.path(&context),
        reader.path(&format!("./{context}/{dockerfile}")),
    );
    if context.contains(':')
        || context.starts_with(['/', '~'])
        || path.split('/').next() == Some("..")
    {
        reader.refuse(node, format!("the build context {context} is outside the source; deploy a directory that contains it, with --manifest"));
    } else if reader.input.source.kind(&file) == PathKind::Absent {
        // Docker pulls a published image first, so such files are used without their repository.
        if let Some(image) = image.filter(|_| {
            service.image.contains('/')
                && fields
                    .get("context")
                    .is_none_or(|_| path == reader.path("."))
        }) {
            reader.warn(
                node,
                format!(
                    "the source has no {file}, so {} is pulled instead",
                    service.image
                ),
            );
            return out.set(&["image"], image, reader.deferred(image));
        }
        reader.refuse(
            node,
            format!("the source has no {file}; add it, or use image without build"),
        );
    }
    out.set(&["build", "path"], node, format!("./{path}"));
    out.set(&["build", "manifest"], node, dockerfile);
    if let Some((target, node)) = reader.field(&fields, "target") {
        out.set(&["build", "target"], node, target);
    }
    for (key, node) in reader.entries(&fields, "args") {
        let value = match node.value {
            Value::Null if reader.value(&key.name).is_none() => continue,
            Value::Null => reader.deferred(&Node {
                at: node.at,
                value: Value::Text(format!("${{{}}}", key.name)),
            }),
            _ => reader.deferred(node),
        };
        if project
            .builder_of(&value)
            .is_some_and(|it| it.image != service.image)
        {
            reader.warn(node, format!("a build cannot start FROM {value}, the image of another service; make them stages of one Dockerfile"));
        }
        out.push(&["build", "args"], node, format!("{}={value}", key.name));
    }
}

fn commands(reader: &mut Reader<'_>, service: &Service<'_>, out: &mut Section) {
    for name in ["entrypoint", "command"] {
        let Some(node) = service.fields.get(name) else {
            continue;
        };
        let words: Vec<_> = node
            .one_or_many()
            .iter()
            .map(|it| reader.template(it))
            .collect();
        match &node.value {
            _ if name == "command" && words.iter().all(|it| it.trim().is_empty()) => {}
            Value::List(_) => out.set(&[name], node, words),
            _ => {
                let line =
                    template::expand(&words[0], &mut |_, _| Some("x".into())).unwrap_or_default();
                match template::words(&line) {
                    Ok((_, rest)) if rest.trim_matches([';', ' ', '\n']).is_empty() => {}
                    Ok((_, rest)) => reader.warn(
                        node,
                        format!(
                            "as in Docker, no shell runs {name}, so it ends before {:?}; use sh -c",
                            format!("{rest:.20}")
                        ),
                    ),
                    Err(error) => reader.refuse(node, format!("{name} {error}")),
                }
                out.set(&[name], node, &*words[0]);
            }
        }
    }
}

/// The names under which it is reached, its networks, and its own entries for other hosts.
fn names(reader: &mut Reader<'_>, project: &Project<'_>, service: &Service<'_>, out: &mut Section) {
    let mut aliases = BTreeSet::from([service.key.name.clone()]);
    aliases.extend(reader.string(&service.fields, "container_name"));
    // Services often get one host name from a common anchor.
    let hostname = service.fields.text("hostname");
    let has_it = |it: &&Service<'_>| {
        it.fields.text("hostname") == hostname || Some(&it.key.name) == hostname.as_ref()
    };
    if project.services.iter().filter(has_it).count() == 1 {
        aliases.extend(out.get("hostname").as_str().map(str::to_owned));
    }
    let links = project
        .services
        .iter()
        .flat_map(|it| it.fields.list("links"))
        .filter_map(Node::scalar);
    aliases.extend(links.filter_map(|it| {
        Some(
            it.strip_prefix(&service.key.name)?
                .strip_prefix(':')?
                .to_owned(),
        )
    }));
    for (_, node) in reader.entries(&service.fields, "networks") {
        let fields = Fields::of(node);
        aliases.extend(
            reader
                .list(&fields, "aliases")
                .iter()
                .map(|it| reader.text(it)),
        );
        for name in ["ipv4_address", "ipv6_address"] {
            let Some((address, node)) = reader.field(&fields, name) else {
                continue;
            };
            let problem = format!(
                "{} cannot have the fixed address {address}; use its name instead",
                service.key.name
            );
            match project.root.count(&|text| text.contains(&address)) {
                ..=1 => reader.warn(node, problem),
                _ => reader.refuse(node, problem),
            }
        }
    }
    for alias in aliases
        .into_iter()
        .filter(|it| *it != service.name && it != "localhost" && !it.is_empty())
    {
        out.push(&["aliases"], service.node, alias);
    }
    let networks = |it: &Service<'_>| {
        let names = BTreeSet::from_iter(it.fields.nested("networks").names().map(str::to_owned));
        if names.is_empty() {
            ["default".to_owned()].into()
        } else {
            names
        }
    };
    let own = networks(service);
    if project
        .services
        .iter()
        .any(|it| networks(it).is_disjoint(&own))
    {
        out.set(&["networks"], service.node, Vec::from_iter(own));
    }
    for (key, node) in reader.entries(&service.fields, "extra_hosts") {
        match reader.text(node).trim_matches(['[', ']']) {
            "host-gateway" => reader.warn(
                node,
                format!(
                    "{} is not defined, because a container does not reach its node",
                    key.name
                ),
            ),
            address => out.set(&["extraHosts", &key.name], node, address),
        }
    }
}

fn dependencies(
    reader: &mut Reader<'_>,
    project: &Project<'_>,
    service: &Service<'_>,
    out: &mut Section,
) {
    let links = reader.list(&service.fields, "links").iter();
    let mut all: Vec<_> = links
        .map(|node| {
            (
                reader.text(node).split(':').take(1).collect::<String>(),
                node,
            )
        })
        .collect();
    all.extend(
        reader
            .entries(&service.fields, "depends_on")
            .iter()
            .map(|(key, node)| (key.name.clone(), node)),
    );
    for (name, node) in all {
        let fields = Fields::of(node);
        let parse = |text: &str| match text {
            "service_started" => Some("started"),
            "service_healthy" => Some("healthy"),
            COMPLETED => Some("completed"),
            _ => None,
        };
        let condition = reader.parsed(
            &fields,
            "condition",
            "service_started, service_healthy or service_completed_successfully",
            parse,
        );
        match project.service(&name) {
            Some(other) => out.set(
                &["dependsOn", &other.name],
                node,
                condition.map_or("started", |it| it.0),
            ),
            None if project.skipped.contains(&&*name)
                || reader.flag(&fields, "required") == Some(false) => {}
            None => reader.refuse(
                node,
                format!(
                    "{} depends on {name}, which is not defined or not in COMPOSE_PROFILES",
                    service.key.name
                ),
            ),
        }
    }
}

/// Sets `completion` and `stateful`, unless `x-fleet` has.
pub(super) fn decide_lifetime(
    reader: &mut Reader<'_>,
    project: &Project<'_>,
    service: &Service<'_>,
    out: &mut Section,
) {
    let name = &service.key.name;
    let condition = |it: &Service<'_>| {
        it.fields
            .nested("depends_on")
            .nested(name)
            .text("condition")
    };
    let is_awaited = project
        .services
        .iter()
        .filter_map(condition)
        .any(|it| it == COMPLETED);
    let restart_policy = service.fields.nested("deploy").nested("restart_policy");
    let policy = reader
        .string(&restart_policy, "condition")
        .or_else(|| reader.string(&service.fields, "restart"))
        .unwrap_or_default();
    let scale = out.get("scale");
    let counts = [scale, &scale["count"], &scale["min"], &scale["max"]];
    let is_single = *out.get("agent") != true
        && counts
            .iter()
            .all(|it| it.is_null() || it.is_object() || it.as_u64().is_some_and(|n| n <= 1));
    let is_public = !out.get("port").is_null();
    let is_store = service.software == Software::Store;
    // The image of a database also has its client, which needs another service.
    let is_client = ["command", "entrypoint"]
        .iter()
        .any(|it| !out.get(it).is_null())
        && (service.fields.get("depends_on").is_some() || out.get("volumes").is_null());
    // Coolify has this key for services that are expected to end.
    let is_job = reader.flag(&service.fields, "exclude_from_hc") == Some(true);
    let is_server =
        is_public || service.fields.get("ports").is_some() || is_store && !is_client && !is_job;
    let may_end =
        is_single && !is_server && !matches!(&*policy, "always" | "unless-stopped" | "any");
    if out.get("completion").is_null() && (is_awaited || may_end) {
        out.set(
            &["completion"],
            service.node,
            if is_awaited { "required" } else { "allowed" },
        );
    }
    let mut volumes = out
        .get("volumes")
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it.as_str());
    let writes = volumes.any(|it| !it.ends_with(":ro"));
    if out.get("stateful").is_null() && (writes || is_store) {
        out.set(&["stateful"], service.node, is_single);
        if is_store && writes && !is_single && *out.get("agent") != true {
            reader.refuse(
                service.node,
                format!("the replicas of {name} would write to the same files; run one"),
            );
        }
        if is_single && is_public {
            reader.notes.insert(format!(
                "{name} writes to a volume, so it stops before a new version starts; \
                 if two versions can share the files, give it x-fleet: {{stateful: false}}"
            ));
        }
    }
    if is_store
        && writes
        && service
            .image
            .split(':')
            .next()
            .is_some_and(|it| it.rsplit('/').next() == Some("postgres"))
    {
        reader.notes.insert(format!(
            "{name} has no fail-over or point-in-time restore unless it is converted: fleet resources convert {}",
            service.name
        ));
    }
}
