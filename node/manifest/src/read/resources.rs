//! The section `resources`, and the references of services to it.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

use std::collections::BTreeMap;

use fleet_model::{
    builtin::SYSTEM_VARIABLES,
    data::resource::engine::Engine,
    ids::ResourceName,
    manifest::{Binding, MAX_RESOURCES, ResourceSpec, variable_names_in},
};

use super::super::{
    ManifestError, Report,
    fields::Fields,
    node::{Key, Node, Value},
    values,
};

/// The options of Convox's databases at AWS. They cause a warning, because an author who sets them
/// expects a standby copy or a dedicated machine.
const CLOUD_OPTIONS: [&str; 3] = ["class", "durable", "encrypted"];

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
        warn(option, "runs as one instance on a node of the cluster");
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
        .is_none_or(|kind| Engine::named(&kind).is_none())
}

fn resource(
    source: &str,
    key: &Key,
    fields: &Fields<'_>,
    top: &Fields<'_>,
) -> Result<(ResourceName, ResourceSpec), ManifestError> {
    let name = ResourceName::parse(&key.name).map_err(|invalid| key.error(invalid.to_string()))?;
    let host = format!("resource-{name}");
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
    let spec = ResourceSpec {
        kind: values::text(kind, "type")?,
        image: fields.text("image"),
        version: option("version").transpose()?,
        storage: size("storage")?,
        cpu: size("cpu")?,
        memory: size("mem")?,
        port: port.transpose()?.map(|port| port.number),
        path: custom("path").map(path).transpose()?,
        packages: false,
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
    let as_name = ResourceName::parse(&spec.kind).map(drop);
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

/// Checks the `resources` of each service.
pub(super) fn check_references(top: &Fields<'_>, report: &mut Report) {
    let known: Vec<_> = top.nested("resources").names().collect();
    for (_, service) in top.nested("services").entries() {
        let entries = Fields::of(service).get("resources");
        for node in entries.map(Node::one_or_many).unwrap_or_default() {
            let Value::Text(text) = &node.value else {
                continue;
            };
            let Binding { resource, variable } = Binding::parse(text);
            let unknown =
                |advice| node.error(format!("there is no resource {resource:?}; {advice}"));
            if known.is_empty() {
                // Only warn, because version 0.1.0 accepted references without a `resources`
                // section. After an error, do not even warn: the error may be why the section is
                // missing.
                if report.errors.is_empty() {
                    report.warn(|| unknown("add it to `resources`".to_owned()));
                }
            } else if !known.contains(&resource) {
                let error = unknown(format!("use one of: {}", known.join(", ")));
                report.errors.push(error);
            } else if let Some(variable) = variable.filter(|name| !is_assignable(name)) {
                report.errors.push(node.error(format!(
                    "{variable:?} cannot be the variable of a resource; use a name such as \
                     DATABASE_URL"
                )));
            }
        }
    }
}

/// Whether `name` is a valid variable name that fleet does not set itself.
fn is_assignable(name: &str) -> bool {
    variable_names_in(&format!("${{{name}}}")).eq([name]) && !SYSTEM_VARIABLES.contains(&name)
}
