//! What `OrdMap` lacks.

use imbl::{OrdMap, ordmap::DiffItem};

pub(crate) fn update<K: Ord + Clone, V: Clone>(
    map: &mut OrdMap<K, V>,
    mut change: impl FnMut(&mut V),
) {
    for key in map.clone().keys() {
        if let Some(value) = map.get_mut(key) {
            change(value);
        }
    }
}

pub(crate) fn retain<K: Ord + Clone, V: Clone>(
    map: &mut OrdMap<K, V>,
    keep: impl Fn(&K, &V) -> bool,
) {
    for (key, _) in map.clone().iter().filter(|(key, value)| !keep(key, value)) {
        map.remove(key);
    }
}

/// Returns the entries that differ, each with its old and its new value. It skips the subtrees that
/// the maps share, so for two versions of one map the cost follows the number of changes.
pub fn changes<'a, K: Ord, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, [Option<&'a V>; 2])> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(key, new) => (key, [None, Some(new)]),
        DiffItem::Update { old, new } => (new.0, [Some(old.1), Some(new.1)]),
        DiffItem::Remove(key, old) => (key, [Some(old), None]),
    })
}

/// Returns the old and the new values of [`changes`].
pub(crate) fn changed_values<'a, K: Ord, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a V> {
    changes(old, new).flat_map(|(_, both)| both).flatten()
}
