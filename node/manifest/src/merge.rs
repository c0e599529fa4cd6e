//! Expands quoted `"<<"` merge keys.
//!
//! The YAML parser expands only a plain `<<`. Tools that rewrite YAML add the quotes, and Convox
//! still merges.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

use std::collections::BTreeSet;

use super::{
    ManifestError,
    node::{Node, Value},
};

/// A mapping's own keys take precedence over merged ones, and earlier sources over later ones.
pub(super) fn expand(node: &mut Node) -> Result<(), ManifestError> {
    let entries = match &mut node.value {
        Value::List(items) => return items.iter_mut().try_for_each(expand),
        Value::Mapping(entries) => entries,
        _ => return Ok(()),
    };
    entries.iter_mut().try_for_each(|(_, node)| expand(node))?;
    let Some(index) = entries.iter().position(|(key, _)| key.name == "<<") else {
        return Ok(());
    };
    let (_, merged) = entries.remove(index);
    let sources = match merged.value {
        Value::Null => Vec::new(),
        Value::List(sources) => sources,
        _ => vec![merged],
    };
    let mut names: BTreeSet<_> = entries.iter().map(|(key, _)| key.name.clone()).collect();
    for source in sources {
        let Value::Mapping(added) = source.value else {
            let kind = source.kind();
            return Err(source.error(format!("<< can only merge mappings, not {kind}")));
        };
        let added = added.into_iter();
        entries.extend(added.filter(|(key, _)| names.insert(key.name.clone())));
    }
    Ok(())
}
