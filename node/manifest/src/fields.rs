//! Typed access to a validated YAML mapping of the manifest. A getter returns `None` if the key is
//! missing, or if its value is null or has another type.

use fleet_model::time::Millis;

use super::{
    ManifestError,
    node::{Key, Node, Value},
};

pub(super) struct Fields<'a> {
    entries: &'a [(Key, Node)],
}

impl<'a> Fields<'a> {
    /// Returns the fields of a mapping. Any other value, such as the short form `health: /up`, has
    /// none.
    pub(super) fn of(node: &'a Node) -> Self {
        let entries = match &node.value {
            Value::Mapping(entries) => entries.as_slice(),
            _ => &[],
        };
        Self { entries }
    }

    /// Returns the fields of a nested mapping, or none if the key is missing.
    pub(super) fn nested(&self, name: &str) -> Self {
        self.get(name).map_or(Self { entries: &[] }, Self::of)
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a Node> {
        let found = self.entries.iter().find(|(key, _)| key.name == name);
        found
            .map(|(_, node)| node)
            .filter(|node| !matches!(node.value, Value::Null))
    }

    /// Reads a key with a function of the module `values`, which may fail.
    pub(super) fn read<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Node, &str) -> Result<T, ManifestError>,
    ) -> Result<Option<T>, ManifestError> {
        self.get(name).map(|node| read(node, name)).transpose()
    }

    /// Like [`Self::read`], for a collection that is empty if the key is missing.
    pub(super) fn read_all<T: Default>(
        &self,
        name: &str,
        read: impl FnOnce(&Node, &str) -> Result<T, ManifestError>,
    ) -> Result<T, ManifestError> {
        Ok(self.read(name, read)?.unwrap_or_default())
    }

    /// Returns the items of a list, or none if the key is missing.
    pub(super) fn list(&self, name: &str) -> &'a [Node] {
        match self.get(name).map(|node| &node.value) {
            Some(Value::List(items)) => items,
            _ => &[],
        }
    }

    pub(super) fn number(&self, name: &str) -> Option<u32> {
        match self.get(name)?.value {
            Value::Integer(number) => number.try_into().ok(),
            _ => None,
        }
    }

    pub(super) fn seconds(&self, name: &str) -> Option<Millis> {
        self.number(name)
            .map(|seconds| Millis::seconds(seconds.into()))
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        match self.get(name)?.value {
            Value::Boolean(flag) => Some(flag),
            _ => None,
        }
    }

    pub(super) fn text(&self, name: &str) -> Option<String> {
        match &self.get(name)?.value {
            Value::Text(text) => Some(text.clone()),
            _ => None,
        }
    }

    pub(super) fn entries(&self) -> &'a [(Key, Node)] {
        self.entries
    }

    /// Returns the keys of the mapping.
    pub(super) fn names(&self) -> impl Iterator<Item = &'a str> {
        self.entries.iter().map(|(key, _)| key.name.as_str())
    }
}
