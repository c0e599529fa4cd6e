//! `.env`, `env_file` and `environment`.

use std::collections::BTreeMap;

use fleet_model::{
    builtin::SYSTEM_VARIABLES,
    manifest::template::{self, IfUnset},
};

use super::{
    output::Section,
    project::Service,
    reader::{PathKind, Reader},
};
use crate::{
    dotenv,
    fields::Fields,
    node::{Node, Value},
};

/// Stands for the `$` of a reference in text that is otherwise literal.
const REFERENCE: char = '\0';
const MAX_FILES: usize = 16;
const MAX_EXPANDED_BYTES: usize = 1 << 20;

/// Reads the `.env` beside the Compose file.
pub(super) fn read_project_file(reader: &mut Reader<'_>, root: &Node) {
    let path = reader.path(".env");
    if matches!(
        reader.input.source.kind(&path),
        PathKind::File | PathKind::IgnoredFile
    ) {
        reader.defaults = read_file(reader, &path, root);
    }
}

pub(super) fn translate(reader: &mut Reader<'_>, service: &Service<'_>, out: &mut Section) {
    let (mut from_files, mut last_for_all) = (BTreeMap::new(), None);
    for (index, node) in reader.list(&service.fields, "env_file").iter().enumerate() {
        if index == MAX_FILES {
            return reader.refuse(node, format!("env_file can list {MAX_FILES} files"));
        }
        let fields = Fields::of(node);
        let written = reader.text(fields.get("path").unwrap_or(node));
        let path = reader.path(&written);
        let exists = !written.starts_with(['/', '~'])
            && matches!(
                reader.input.source.kind(&path),
                PathKind::File | PathKind::IgnoredFile
            );
        let stands_for_all = !exists || is_local(reader, &path) || path == reader.path(".env");
        if exists {
            from_files.extend(
                read_file(reader, &path, node)
                    .into_iter()
                    .map(|(name, text)| (name, (text, node, index))),
            );
        } else if reader.flag(&fields, "required") != Some(false) {
            reader.notes.insert(format!(
                "{written} is not in the source, so its services get all variables of fleet env set"
            ));
        }
        if stands_for_all {
            last_for_all = Some(index);
        } else if !reader.input.source.is_tracked(&path) {
            reader.notes.insert(format!("viewers of the app can read the values of {path}; if they are secret, add it to .gitignore"));
        }
    }
    if last_for_all.is_some() {
        out.push(&["environment"], service.node, "*");
    }
    for (name, (text, node, index)) in from_files {
        // The variables of the environment take the place of that file, so later files override them.
        let is_default = last_for_all >= Some(index);
        match !is_default || text.contains('$') || is_reserved(&name) {
            true if is_default && reader.variable(&name).is_some() => {}
            true => out.set(&["variables", &name], node, text),
            false => out.push(&["environment"], node, format!("{name}={text}")),
        }
    }
    for (key, node) in reader.entries(&service.fields, "environment") {
        let name = reader.text(&Node {
            at: key.at,
            value: Value::Text(key.name.clone()),
        });
        let text = (!matches!(node.value, Value::Null)).then(|| reader.template(node));
        out.set(&["variables", &name], node, text);
    }
}

/// Whether the values of a file must stay out of the manifest, which every viewer can read.
fn is_local(reader: &Reader<'_>, path: &str) -> bool {
    let source = reader.input.source;
    let is_dot_env = path
        .rsplit('/')
        .next()
        .is_some_and(|name| name.starts_with(".env"));
    source.kind(path) == PathKind::IgnoredFile || is_dot_env && !source.is_tracked(path)
}

/// An environment cannot have these variables.
fn is_reserved(name: &str) -> bool {
    SYSTEM_VARIABLES.contains(&name) || name.starts_with("LD_")
}

/// Returns the templates for the manifest. The variables of a local file are offered for import
/// instead.
fn read_file(reader: &mut Reader<'_>, path: &str, origin: &Node) -> BTreeMap<String, String> {
    let is_local = is_local(reader, path);
    let values = expand_file(reader, path, is_local).unwrap_or_else(|problem| {
        reader.refuse(origin, format!("{path}: {problem}"));
        BTreeMap::new()
    });
    let mut templates = BTreeMap::new();
    for (name, value) in values {
        if !is_local || is_reserved(&name) {
            templates.insert(name, template::escape(&value).replace(REFERENCE, "$"));
            continue;
        }
        let (first, file) = reader
            .local
            .entry(name.clone())
            .or_insert((value.clone(), path.to_owned()))
            .clone();
        if first != value && file != path {
            reader.refuse(
                origin,
                format!(
                    "{name} differs in {file} and {path}, but an environment has one value; \
                 rename it in one file, and pass it on under environment"
                ),
            );
        }
    }
    templates
}

fn expand_file(
    reader: &Reader<'_>,
    path: &str,
    is_local: bool,
) -> Result<BTreeMap<String, String>, String> {
    let text = reader.input.source.read(path)?;
    if text.contains(REFERENCE) {
        return Err("it is not text".to_owned());
    }
    let (mut values, mut bytes) = (BTreeMap::new(), 0);
    for (name, text) in dotenv::templates(&text).map_err(|it| it.to_string())? {
        let value = template::expand(&text, &mut |name, if_unset| {
            let (earlier, reference) =
                (values.get(name).cloned(), format!("{REFERENCE}{{{name}}}"));
            match reader.value(name) {
                set if is_local => earlier.or(set),
                Some(set) => Some(if set.is_empty() { set } else { reference }),
                None => earlier.or((if_unset == IfUnset::Empty).then_some(reference)),
            }
        });
        let value = value.map_err(|error| format!("{name} {error}"))?;
        bytes += value.len();
        if bytes > MAX_EXPANDED_BYTES {
            return Err(format!(
                "its values have more than {MAX_EXPANDED_BYTES} bytes"
            ));
        }
        values.insert(name, value);
    }
    Ok(values)
}
