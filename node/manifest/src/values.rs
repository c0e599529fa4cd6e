//! One function per type of manifest value, which validates and reads it. `node` is a YAML node,
//! and `name` is its key as error messages show it.

use std::collections::BTreeMap;

use fleet_model::ids::ServiceName;
use fleet_model::manifest::{
    self, DeclaredVariables, Port, Requirement, Run, Scheme, Service, Variable, variable_names_in,
};

use super::{
    ManifestError,
    fields::Fields,
    keys::COUNT,
    node::{Node, Value},
};

pub(super) fn text(node: &Node, name: &str) -> Result<String, ManifestError> {
    match &node.value {
        Value::Text(text) if text.contains('\0') => {
            Err(node.error(format!("{name} has a NUL character")))
        }
        Value::Text(text) if text.trim().is_empty() => Err(node.error(format!("{name} is empty"))),
        Value::Text(text) => Ok(text.clone()),
        _ => Err(node.error(format!(
            "{name} must be a string, not {}{}",
            node.kind(),
            quote_hint(node)
        ))),
    }
}

/// Returns a hint to quote the value. The parser does not keep the spelling of a number (`1.10`,
/// `0x10`), so it cannot be converted to a string.
fn quote_hint(node: &Node) -> &'static str {
    match node.value {
        Value::Integer(_) | Value::Float(_) | Value::Boolean(_) => ": put it in quotes",
        _ => "",
    }
}

pub(super) fn flag(node: &Node, name: &str) -> Result<bool, ManifestError> {
    match node.value {
        Value::Boolean(value) => Ok(value),
        _ => Err(node.error(format!(
            "{name} must be true or false, not {}{}",
            node.kind(),
            variable_hint(node)
        ))),
    }
}

/// Reads an integer within inclusive bounds.
pub(super) fn integer(node: &Node, name: &str, low: u32, high: u32) -> Result<u32, ManifestError> {
    let found = match node.value {
        Value::Integer(value) => u32::try_from(value).ok(),
        _ => None,
    };
    let fits = found.filter(|value| (low..=high).contains(value));
    fits.ok_or_else(|| {
        node.error(format!(
            "{name} must be a whole number from {low} to {high}, not {}{}",
            node.kind(),
            variable_hint(node)
        ))
    })
}

/// Returns a hint if `${NAME}` is used in a number or a boolean that must be known at build time.
fn variable_hint(node: &Node) -> &'static str {
    match &node.value {
        Value::Text(text) if text.contains("${") => "; this key cannot have variables",
        _ => "",
    }
}

pub(super) fn choice(node: &Node, name: &str, words: &[&str]) -> Result<String, ManifestError> {
    let text = text(node, name)?;
    if words.iter().any(|word| word.eq_ignore_ascii_case(&text)) {
        return Ok(text);
    }
    Err(node.must_be(name, &format!("one of {}", words.join(", "))))
}

pub(super) fn run(node: &Node, name: &str) -> Result<Run, ManifestError> {
    match &node.value {
        Value::Text(_) => text(node, name).map(Run::Shell),
        Value::List(words) => {
            let words = words.iter().map(|node| word(node, name));
            let words = words.collect::<Result<Vec<_>, _>>()?;
            if words.first().is_none_or(String::is_empty) {
                return Err(node.error(format!("{name} names no program")));
            }
            Ok(Run::Argv(words))
        }
        _ => Err(node.must_be(name, "a string or a list of strings")),
    }
}

/// A command, or `[]`, `""` or `[""]` for none, as in Docker and Compose.
pub(super) fn entrypoint(node: &Node, name: &str) -> Result<Run, ManifestError> {
    let is_blank = |node: &Node| matches!(&node.value, Value::Text(text) if text.trim().is_empty());
    match &node.value {
        Value::List(words) if words.iter().all(is_blank) => Ok(Run::Argv(Vec::new())),
        _ if is_blank(node) => Ok(Run::Argv(Vec::new())),
        _ => {
            let run = run(node, name)?;
            let arguments = run.arguments(&[], |_| None);
            arguments.map_err(|error| node.error(error.to_string()))?;
            Ok(run)
        }
    }
}

fn word(node: &Node, name: &str) -> Result<String, ManifestError> {
    match &node.value {
        Value::Text(text) if !text.contains('\0') => Ok(text.clone()),
        Value::Text(_) => Err(node.error(format!("{name} has a NUL character"))),
        _ => Err(node.error(format!(
            "a word of {name} must be a string, not {}{}",
            node.kind(),
            quote_hint(node)
        ))),
    }
}

/// `3000`, `https:3000`, or a mapping with the keys `port` and `scheme`.
pub(super) fn port(node: &Node, name: &str) -> Result<Port, ManifestError> {
    let malformed = || {
        let kind = node.kind();
        node.error(format!(
            "{name} must be a number from 1 to 65535 or have the form http:3000, not {kind}{}",
            variable_hint(node)
        ))
    };
    if let Some(number) = Fields::of(node).get("port") {
        let Port { scheme, number } = port(number, name)?;
        let named = Fields::of(node).text("scheme");
        let named = named.and_then(|scheme| parse_scheme(&scheme));
        let scheme = named.unwrap_or(scheme);
        return Ok(Port { scheme, number });
    }
    let (scheme, number) = match &node.value {
        Value::Integer(number) => (Scheme::Http, u16::try_from(*number).ok()),
        Value::Text(text) => {
            let (scheme, number) = text.split_once(':').unwrap_or(("http", text));
            let plain = number.bytes().all(|byte| byte.is_ascii_digit());
            let number = number.parse().ok().filter(|_| plain);
            let Some(scheme) = parse_scheme(scheme) else {
                let known = Scheme::ALL.map(|scheme| scheme.to_string()).join(", ");
                let problem = format!("{name} has scheme {scheme:?}; expected one of {known}");
                return Err(node.error(problem));
            };
            (scheme, number)
        }
        _ => return Err(malformed()),
    };
    match number {
        Some(number @ 1..) => Ok(Port { scheme, number }),
        _ => Err(malformed()),
    }
}

fn parse_scheme(name: &str) -> Option<Scheme> {
    let mut all = Scheme::ALL.into_iter();
    all.find(|scheme| scheme.to_string() == name.to_ascii_lowercase())
}

/// `N` or `A-B`.
pub(super) fn count(node: &Node, name: &str) -> Result<(u32, u32), ManifestError> {
    let Value::Text(text) = &node.value else {
        let count = integer(node, name, *COUNT.start(), *COUNT.end())?;
        return Ok((count, count));
    };
    let parse = |part: &str| {
        let digits = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        part.parse()
            .ok()
            .filter(|count| digits && COUNT.contains(count))
    };
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    match (parse(min), parse(max)) {
        (Some(min), Some(max)) if min <= max => Ok((min, max)),
        _ => Err(node.error(format!(
            "{name} must be a number or a range such as 1-5, up to {}, not {}{}",
            COUNT.end(),
            node.kind(),
            variable_hint(node)
        ))),
    }
}

/// Reads the URL path of a health check.
pub(super) fn path(node: &Node, name: &str) -> Result<String, ManifestError> {
    let Value::Text(path) = &node.value else {
        return Err(node.must_be(name, "a string"));
    };
    check_unless_it_has_variables(node, path, manifest::health_path)
        .map_err(|problem| node.error(format!("{name} {problem}, not {}", node.kind())))?;
    Ok(path.clone())
}

/// A value with variables is validated later, when they are substituted.
fn check_unless_it_has_variables(
    node: &Node,
    text: &str,
    check: fn(&str) -> Result<(), Requirement>,
) -> Result<(), Requirement> {
    debug_assert!(matches!(node.value, Value::Text(_)));
    match has_variables(text) {
        true => Ok(()),
        false => check(text),
    }
}

pub(super) fn has_variables(text: &str) -> bool {
    variable_names_in(text).next().is_some()
}

pub(super) fn domains(node: &Node, name: &str) -> Result<Vec<String>, ManifestError> {
    items(node, name, manifest::domain)
}

pub(super) fn networks(node: &Node, name: &str) -> Result<Vec<String>, ManifestError> {
    items(node, name, manifest::network)
}

/// The entries of `allow`.
pub(super) fn callers(node: &Node, name: &str) -> Result<Vec<String>, ManifestError> {
    let (callers, limit) = (
        items(node, name, manifest::check::caller)?,
        manifest::MAX_ALLOWED,
    );
    match callers.len() <= limit {
        true => Ok(callers),
        false => Err(node.error(format!("{name} can have at most {limit} entries"))),
    }
}

/// Reads a string or a list of strings, and splits each at commas.
fn items(
    node: &Node,
    name: &str,
    check: fn(&str) -> Result<(), Requirement>,
) -> Result<Vec<String>, ManifestError> {
    let mut items = Vec::new();
    for node in node.one_or_many() {
        let text = text(node, name)?;
        for item in text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
        {
            check_unless_it_has_variables(node, item, check)
                .map_err(|problem| node.error(format!("{name} {problem}, not {item:?}")))?;
            items.push(item.to_owned());
        }
    }
    Ok(items)
}

pub(super) fn texts(node: &Node, name: &str) -> Result<Vec<String>, ManifestError> {
    let Value::List(nodes) = &node.value else {
        return Err(node.must_be(name, "a list"));
    };
    nodes
        .iter()
        .map(|node| text(node, &format!("an entry of {name}")))
        .collect()
}

pub(super) fn labels(node: &Node, name: &str) -> Result<BTreeMap<String, String>, ManifestError> {
    let entries = node.entries(name)?.iter();
    entries
        .map(|(key, node)| {
            Ok((
                key.name.clone(),
                text(node, &format!("{name}.{}", key.name))?,
            ))
        })
        .collect()
}

/// A list of `NAME`, `NAME=default` or `*` (all variables). It may contain further lists, because
/// YAML cannot splice the list that an alias refers to into another list.
pub(super) fn environment(node: &Node, name: &str) -> Result<DeclaredVariables, ManifestError> {
    let Value::List(nodes) = &node.value else {
        return Err(node.must_be(name, "a list of NAME or NAME=default"));
    };
    let mut declared = DeclaredVariables::default();
    for node in nodes {
        if let Value::List(_) = node.value {
            let nested = environment(node, name)?;
            declared.everything |= nested.everything;
            declared.variables.extend(nested.variables);
            continue;
        }
        let text = text(node, &format!("an entry of {name}"))?;
        if text == "*" {
            declared.everything = true;
            continue;
        }
        let (name, default) = match text.split_once('=') {
            Some((name, default)) => (name.trim(), Some(default.to_owned())),
            None => (text.trim(), None),
        };
        if let Some(problem) = variable_problem(name) {
            return Err(node.error(format!("{name:?} {problem}")));
        }
        let name = name.to_owned();
        declared.variables.push(Variable { name, default });
    }
    Ok(declared)
}

pub(super) fn variable_problem(name: &str) -> Option<&'static str> {
    // Shells cannot use names such as `discovery.type`, but Java programs do.
    if !crate::dotenv::is_name(name) {
        Some(
            "is not a valid variable name: use letters, digits, _, . and -, and start with a letter or _",
        )
    } else if name.starts_with("LD_") {
        // The dynamic loader reads these variables before the app starts.
        Some("is reserved for the dynamic loader")
    } else {
        None
    }
}

/// Reads the name of one of `services`.
pub(super) fn service(
    node: &Node,
    services: &BTreeMap<ServiceName, Service>,
) -> Result<ServiceName, ManifestError> {
    let name = text(node, "service")?;
    let found = services.keys().find(|known| known.as_str() == name);
    found.cloned().ok_or_else(|| {
        let known: Vec<_> = services.keys().map(ServiceName::as_str).collect();
        let known = known.join(", ");
        node.error(format!("there is no service {name:?}; use one of: {known}"))
    })
}
