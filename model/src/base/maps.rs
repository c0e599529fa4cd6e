//! What `OrdMap` lacks.

use imbl::OrdMap;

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
