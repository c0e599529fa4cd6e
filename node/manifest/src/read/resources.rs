//! The section `resources`.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

use std::collections::BTreeMap;

use fleet_model::{
    data::resource::engine::Engine,
    ids::{AppName, ResourceName},
    manifest::{MAX_RESOURCES, ResourceSpec},
};

use super::super::{
    ManifestError, Report,
    fields::Fields,
    node::{Key, Node, Value},
    values,
};
use super::{efs, engine_options};

/// The options of Convox's databases at AWS. They cause a warning, because an author who sets them
/// expects a standby copy or a dedicated machine.
const CLOUD_OPTIONS: [&str; 2] = ["class", "encrypted"];

/// `source` is the text of the manifest.
pub(super) fn read(
    source: &str,
    top: &Fields<'_>,
    report: &mut Report,
) -> BTreeMap<ResourceName, ResourceSpec> {
    let mut resources = BTreeMap::new();
    for (key, node) in top.nested("resources").entries() {
        if resources.len() == MAX_RESOURCES {
            let problem = format!("an app can have at most {MAX_RESOURCES} resources");
            report.errors.push(key.error(problem));
            break;
        }
        let fields = Fields::of(node);
        if efs::is_efs(&fields) {
            let problem = "a resource of type efs cannot be shared with other environments";
            report
                .errors
                .extend(fields.get("allow").map(|node| node.error(problem)));
            continue;
        }
        warn_of_unused_options(&key.name, &fields, report);
        resources.extend(report.ok_or_record(resource(source, key, &fields, top)));
    }
    resources
}

fn warn_of_unused_options(name: &str, fields: &Fields<'_>, report: &mut Report) {
    let mut warn = |option: &str, why: &str| {
        if let Some(node) = fields.nested("options").get(option) {
            report.warn(|| {
                node.error(format!(
                    "options.{option} has no effect: resource {name} {why}"
                ))
            });
        }
    };
    for option in CLOUD_OPTIONS {
        warn(option, "runs on the nodes of the cluster");
    }
    // At AWS, Convox takes the password itself here.
    let may_be_postgres = |kind: String| {
        values::has_variables(&kind) || Engine::named(&kind).is_some_and(Engine::is_postgres)
    };
    if !fields.text("type").is_some_and(may_be_postgres)
        && fields.nested("options").flag("durable") != Some(false)
    {
        warn(
            "durable",
            "is not PostgreSQL, so it gets no standby from that; fleet cluster protect gives it a second copy",
        );
    }
    if fields.nested("options").flag("password").is_none() {
        warn("password", "gets a generated one");
    }
    if !is_custom(fields) {
        for option in ["path", "port"] {
            warn(option, "does not have a custom type");
        }
    }
}

/// Whether the type is not one of the built-in ones, such as `postgres`.
fn is_custom(fields: &Fields<'_>) -> bool {
    fields
        .text("type")
        .is_none_or(|kind| Engine::of(&kind, fields.get("image").is_some()).is_none())
}

fn resource(
    source: &str,
    key: &Key,
    fields: &Fields<'_>,
    top: &Fields<'_>,
) -> Result<(ResourceName, ResourceSpec), ManifestError> {
    let name = ResourceName::parse(&key.name).map_err(|invalid| key.error(invalid.to_string()))?;
    let host = name.host();
    let all = top.nested("resources");
    let mut earlier = all.names().take_while(|other| *other != key.name);
    if let Some(twin) = earlier.find(|other| other.replace('_', "-") == key.name.replace('_', "-"))
    {
        return Err(key.error(format!(
            "resources {twin} and {name} have the same host name and variables; rename one"
        )));
    }
    if top.nested("services").names().any(|name| name == host) {
        return Err(key.error(format!(
            "resource {name} has the host name {host}, which is also a service; rename one"
        )));
    }
    let kind = fields.get("type");
    let kind = kind.ok_or_else(|| key.error(format!("resource {name} has no type")))?;
    let options = fields.nested("options");
    let option = |name| options.get(name).map(|node| scalar(source, node, name));
    let size = |name| option(name).transpose().map(Option::unwrap_or_default);
    let custom = |name| options.get(name).filter(|_| is_custom(fields));
    let port = custom("port").map(|node| values::port(node, "port"));
    let kind_name = values::text(kind, "type")?;
    let engine = Engine::of(&kind_name, fields.get("image").is_some());
    let spec = ResourceSpec {
        settings: engine_options::settings(engine, &kind_name, &options, |node, name| {
            scalar(source, node, name)
        })?,
        no_password: engine_options::no_password(engine, &options)?,
        cache: engine_options::cache(engine, &options)?,
        durable: match options.flag("durable") {
            Some(value) => value.to_string(),
            None => size("durable").unwrap_or_else(|_| "?".to_owned()),
        },
        kind: kind_name,
        image: fields.text("image"),
        version: option("version").transpose()?,
        storage: size("storage")?,
        cpu: size("cpu")?,
        memory: size("mem")?,
        port: port.transpose()?.map(|port| port.number),
        path: custom("path").map(path).transpose()?,
        packages: false,
        allow: fields.read_all("allow", values::callers)?,
    };
    check_type(&name, &spec).map_err(|problem| kind.error(problem))?;
    // Sizes with variables are checked when a release supplies their values.
    let literal = |text: &String| match values::has_variables(text) {
        true => String::new(),
        false => text.clone(),
    };
    let sizes = ResourceSpec {
        storage: literal(&spec.storage),
        cpu: literal(&spec.cpu),
        memory: literal(&spec.memory),
        ..ResourceSpec::default()
    };
    let sizes = sizes.sizes();
    sizes.map_err(|problem| key.error(format!("resource {name}: {problem}")))?;
    Ok((name, spec))
}

fn check_type(name: &ResourceName, spec: &ResourceSpec) -> Result<(), String> {
    // A type with variables is not known yet. A cloud provider's type, such as `rds-postgres`, is
    // valid if the user sets the resource's URL in a variable, which only the cluster can check.
    if values::has_variables(&spec.kind) || spec.cloud_engine().is_some() {
        return Ok(());
    }
    spec.check_type(name)
        .map_err(|error| format!("{}; {}", error.message, error.hint.unwrap_or_default()))?;
    // The type must be a valid name, because it becomes the scheme of the resource's URL.
    let as_name = AppName::parse(&spec.kind).map(drop);
    as_name.map_err(|error| format!("type {:?} {}", spec.kind, error.problem))
}

/// Reads a string or a number. A decimal keeps its digits: `14.10` must not become `14.1`.
fn scalar(source: &str, node: &Node, name: &str) -> Result<String, ManifestError> {
    match node.value {
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => {
            let line = (node.at.line as usize).checked_sub(1);
            let line = line.and_then(|line| source.lines().nth(line));
            let rest = line.unwrap_or_default().chars();
            let rest = rest.skip((node.at.column as usize).saturating_sub(1));
            let written: String = rest
                .take_while(|c| c.is_ascii_digit() || *c == '.')
                .collect();
            // The position of a YAML alias is that of `*name`, so no digits are found there.
            match written.parse() == Ok(number) {
                true => Ok(written),
                false => values::text(node, name),
            }
        }
        _ => values::text(node, name),
    }
}

fn path(node: &Node) -> Result<String, ManifestError> {
    let path = values::text(node, "path")?;
    let parts = path
        .strip_prefix('/')
        .map(|rest| rest.trim_end_matches('/'));
    let is_name = |part| !matches!(part, "" | "." | "..");
    match path.len() <= 1024 && parts.is_some_and(|parts| parts.split('/').all(is_name)) {
        true => Ok(path),
        false => Err(node.error("path must be an absolute directory, such as /var/solr")),
    }
}
