//! Removes the invalid parts of a manifest, so that the rest can be checked further.

use std::collections::BTreeSet;

use super::{
    check, keys,
    node::{Node, Value},
};

/// The keys that were removed from services, as pairs of service name and key. A misspelt key
/// counts as the nearest known one.
pub(super) type RemovedKeys = BTreeSet<(String, &'static str)>;

pub(super) fn prune(root: &mut Node) -> RemovedKeys {
    let mut removed = RemovedKeys::new();
    let Value::Mapping(entries) = &mut root.value else {
        return removed;
    };
    entries.retain_mut(|(name, node)| match (name.name.as_str(), &mut node.value) {
        ("services", Value::Mapping(services)) => {
            for (name, service) in services {
                let removed_keys = prune_service(service).into_iter();
                removed.extend(removed_keys.map(|key| (name.name.clone(), key)));
            }
            true
        }
        ("timers", Value::Mapping(timers)) => {
            timers.retain(|(name, timer)| {
                matches!(timer.value, Value::Null)
                    || check::section(timer, "", keys::TIMER, name.at).is_empty()
            });
            true
        }
        _ => check::field(name, node, "", keys::TOP).is_empty(),
    });
    removed
}

fn prune_service(service: &mut Node) -> Vec<&'static str> {
    let mut removed_keys = Vec::new();
    match &mut service.value {
        Value::Null => {}
        Value::Mapping(entries) => entries.retain(|(name, value)| {
            let is_valid = check::field(name, value, "", keys::SERVICE).is_empty();
            if !is_valid {
                removed_keys.extend(keys::nearest(&name.name, keys::SERVICE));
            }
            is_valid
        }),
        _ => removed_keys.extend(keys::SERVICE.iter().map(|key| key.name)),
    }
    removed_keys
}
