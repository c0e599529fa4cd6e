//! Changes all values of a persistent map.

use imbl::OrdMap;

/// Calls `change` on each value, because `OrdMap` has no `values_mut`.
pub(super) fn update<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, change: impl Fn(&mut V)) {
    for key in map.clone().keys() {
        if let Some(value) = map.get_mut(key) {
            change(value);
        }
    }
}
