//! Parses Compose files, gives the short forms of keys their long form, and merges the files.

use std::{collections::BTreeMap, mem};

use crate::{
    ManifestError, merge,
    node::{Key, Node, Value},
};

/// The lists that a later file replaces. It extends all others.
const REPLACED: [&str; 4] = ["command", "entrypoint", "test", "public"];

pub(super) fn merged(files: &[(String, String)]) -> Result<Node, ManifestError> {
    let mut root = Node {
        at: Default::default(),
        value: Value::Null,
    };
    for (index, (_, text)) in files.iter().enumerate() {
        merge_into(&mut root, parse(text, index)?, "");
    }
    root.entries("the file")?;
    Ok(root)
}

pub(super) fn parse(text: &str, file: usize) -> Result<Node, ManifestError> {
    let parsed = Node::parse(text).and_then(|mut root| merge::expand(&mut root).map(|()| root));
    let mut root = parsed.map_err(|mut error| {
        error.at.file = file;
        error
    })?;
    set_file(&mut root, file);
    let sections = root.entries_mut().filter(|(name, _)| *name == "services");
    for (_, service) in sections.flat_map(|(_, services)| services.entries_mut()) {
        service
            .entries_mut()
            .for_each(|(name, node)| lengthen(name, node));
    }
    Ok(root)
}

fn set_file(node: &mut Node, file: usize) {
    node.at.file = file;
    match &mut node.value {
        Value::List(items) => items.iter_mut().for_each(|it| set_file(it, file)),
        Value::Mapping(entries) => {
            for (key, node) in entries {
                key.at.file = file;
                set_file(node, file);
            }
        }
        _ => {}
    }
}

fn lengthen(name: &str, node: &mut Node) {
    let at = node.at;
    node.value = match (name, mem::replace(&mut node.value, Value::Null)) {
        ("build", value @ Value::Text(_)) => Value::Mapping(vec![(
            Key {
                at,
                name: "context".into(),
            },
            Node { at, value },
        )]),
        ("env_file" | "tmpfs", value @ Value::Text(_)) => Value::List(vec![Node { at, value }]),
        (
            "environment" | "args" | "labels" | "depends_on" | "networks" | "extra_hosts",
            Value::List(items),
        ) if items.iter().all(|it| it.scalar().is_some()) => {
            let separators: &[char] = if name == "extra_hosts" {
                &['=', ':']
            } else {
                &['=']
            };
            Value::Mapping(items.iter().map(|item| pair(item, separators)).collect())
        }
        (_, value) => value,
    };
    if name == "build" {
        node.entries_mut()
            .filter(|(name, _)| *name == "args")
            .for_each(|(name, node)| lengthen(name, node));
    }
}

fn pair(item: &Node, separators: &[char]) -> (Key, Node) {
    let (at, text) = (item.at, item.scalar().unwrap_or_default());
    let (name, value) = match text.split_once(separators) {
        Some((name, value)) => (name.to_owned(), Value::Text(value.to_owned())),
        None => (text, Value::Null),
    };
    (Key { at, name }, Node { at, value })
}

/// `path` has the names of the enclosing keys.
fn merge_into(base: &mut Node, later: Node, path: &str) {
    let (parent, name) = path.rsplit_once('\n').unwrap_or_default();
    match (&mut base.value, later.value) {
        (Value::Mapping(entries), Value::Mapping(added)) => {
            let known: BTreeMap<_, _> = entries
                .iter()
                .map(|(key, _)| key.name.clone())
                .zip(0_usize..)
                .collect();
            for (key, node) in added {
                match known.get(&key.name) {
                    Some(&index) => merge_into(
                        &mut entries[index].1,
                        node,
                        &format!("{name}\n{}", key.name),
                    ),
                    None => entries.push((key, node)),
                }
            }
        }
        (Value::List(items), Value::List(added)) if !REPLACED.contains(&name) => {
            items.extend(added)
        }
        (_, Value::Null) if parent != "environment" => {}
        (_, value) => {
            *base = Node {
                at: later.at,
                value,
            }
        }
    }
}
