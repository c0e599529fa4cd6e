//! Reads the values of a Compose file with their variables, and collects the messages.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::manifest::template::{self, IfUnset};

use super::magic::Magic;
use crate::{
    ManifestError,
    fields::Fields,
    node::{Key, Node, Value},
};

/// The directory or commit with the Compose file. Paths are relative to its root.
pub trait Source {
    /// Returns the text of a file, also of an ignored one, or why it cannot be read.
    fn read(&self, path: &str) -> Result<String, String>;
    fn kind(&self, path: &str) -> PathKind;
    /// Whether Git tracks a file.
    fn is_tracked(&self, path: &str) -> bool;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// Also a directory without files.
    Absent,
    File,
    Directory,
    /// It exists, but is not uploaded.
    IgnoredFile,
    IgnoredDirectory,
}

pub struct Input<'a> {
    /// The paths and texts of at least one Compose file. Later ones are merged into the first.
    pub files: &'a [(String, String)],
    pub source: &'a dyn Source,
    /// The variables of the environment; a value is `None` if the user may not read it. Without a
    /// cluster, the variables of local files stand in for them.
    pub variables: Option<&'a BTreeMap<String, Option<String>>>,
}

pub(super) struct Reader<'a> {
    pub(super) input: &'a Input<'a>,
    pub(super) errors: Vec<ManifestError>,
    pub(super) warnings: Vec<ManifestError>,
    pub(super) notes: BTreeSet<String>,
    /// See [`super::Translation::local_variables`].
    pub(super) local: BTreeMap<String, (String, String)>,
    /// The keys `defaults` and `configs` of the manifest.
    pub(super) defaults: BTreeMap<String, String>,
    pub(super) configs: BTreeMap<String, serde_json::Value>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a Input<'a>) -> Self {
        Self {
            input,
            errors: Vec::new(),
            warnings: Vec::new(),
            notes: BTreeSet::new(),
            local: BTreeMap::new(),
            defaults: BTreeMap::new(),
            configs: BTreeMap::new(),
        }
    }

    pub(super) fn refuse(&mut self, node: &Node, problem: impl Into<String>) {
        self.errors.push(node.error(problem));
    }

    pub(super) fn warn(&mut self, node: &Node, problem: impl Into<String>) {
        self.warnings.push(node.error(problem));
    }

    /// Returns a variable of the environment. One that cannot be read stays a reference.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        let local = || self.local.get(name).map(|(value, _)| value.clone());
        match self.input.variables {
            Some(all) => all
                .get(name)?
                .clone()
                .or_else(local)
                .or_else(|| Some(format!("${{{name}}}"))),
            None => local(),
        }
    }

    /// The same as a reference for the build to fill in, so that the manifest has no secrets.
    fn reference(&self, name: &str) -> Option<String> {
        self.variable(name).map(|value| {
            if value.is_empty() {
                value
            } else {
                format!("${{{name}}}")
            }
        })
    }

    fn lookup(&self, name: &str, variable: fn(&Self, &str) -> Option<String>) -> Option<String> {
        let default = || {
            template::expand(self.defaults.get(name)?, &mut |name, if_unset| {
                variable(self, name).or_else(|| self.secret(name, if_unset))
            })
            .ok()
        };
        variable(self, name).or_else(default)
    }

    pub(super) fn value(&self, name: &str) -> Option<String> {
        self.lookup(name, Self::variable)
    }

    /// Returns what fleet provides for a name, unless the source has a value for it.
    pub(super) fn magic(&self, name: &str) -> Option<Magic> {
        Magic::of(name).filter(|_| self.defaults.get(name).is_none_or(String::is_empty))
    }

    /// Returns a reference to a secret that is set by the time of the build.
    fn secret(&self, name: &str, if_unset: IfUnset) -> Option<String> {
        let is_secret = matches!(self.magic(name)?, Magic::Random(_) | Magic::Token);
        (is_secret && if_unset != IfUnset::Default).then(|| format!("${{{name}}}"))
    }

    /// Returns a scalar as it is written.
    pub(super) fn template(&mut self, node: &Node) -> String {
        node.scalar().unwrap_or_else(|| {
            self.errors.push(node.must_be("this value", "text"));
            String::new()
        })
    }

    /// Returns a scalar with the values of its variables.
    pub(super) fn text(&mut self, node: &Node) -> String {
        self.expand(node, Self::variable)
    }

    /// Returns a scalar in which only `${NAME}` of variables that are set is left.
    pub(super) fn deferred(&mut self, node: &Node) -> String {
        self.expand(node, Self::reference)
    }

    fn expand(&mut self, node: &Node, variable: fn(&Self, &str) -> Option<String>) -> String {
        let (text, mut unset) = (self.template(node), BTreeSet::new());
        let expanded = template::expand(&text, &mut |name, if_unset| {
            // A shell sets it, and files use it for the paths of mounts.
            let value = variable(self, name)
                .or_else(|| self.secret(name, if_unset))
                .or_else(|| self.lookup(name, variable))
                .or((name == "PWD").then(|| ".".into()));
            if value.is_none() && if_unset == IfUnset::Empty {
                unset.insert(name.to_owned());
            }
            value
        });
        for name in unset {
            self.warn(
                node,
                format!("{name} is not set, so it is empty; set it with fleet env set"),
            );
        }
        expanded.unwrap_or_else(|error| {
            self.refuse(node, format!("this value {error}"));
            String::new()
        })
    }

    /// Returns a key's value and node, unless the value is empty.
    pub(super) fn field<'n>(
        &mut self,
        fields: &Fields<'n>,
        name: &str,
    ) -> Option<(String, &'n Node)> {
        let node = fields.get(name)?;
        Some((self.text(node), node)).filter(|(text, _)| !text.is_empty())
    }

    /// Like [`Self::field`], without the node.
    pub(super) fn string(&mut self, fields: &Fields<'_>, name: &str) -> Option<String> {
        self.field(fields, name).map(|(text, _)| text)
    }

    /// Like [`Self::field`], converted with `parse`. `expected` describes a valid value.
    pub(super) fn parsed<'n, T>(
        &mut self,
        fields: &Fields<'n>,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<(T, &'n Node)> {
        let (text, node) = self.field(fields, name)?;
        let value = parse(&text);
        if value.is_none() && self.is_known(node, &text) {
            self.errors.push(node.must_be(name, expected));
        }
        Some((value?, node))
    }

    /// Whether `text` has no reference left. Records an error otherwise.
    pub(super) fn is_known(&mut self, node: &Node, text: &str) -> bool {
        let hidden = fleet_model::manifest::variable_names_in(text).next();
        if let Some(name) = hidden {
            self.refuse(node, format!("the value of {name} is needed before the upload, but you cannot read it; put it into .env too"));
        }
        hidden.is_none()
    }

    pub(super) fn flag(&mut self, fields: &Fields<'_>, name: &str) -> Option<bool> {
        let parse = |text: &str| match &*text.to_ascii_lowercase() {
            "true" | "yes" | "y" | "on" => Some(true),
            "false" | "no" | "n" | "off" => Some(false),
            _ => None,
        };
        Some(self.parsed(fields, name, "true or false", parse)?.0)
    }

    pub(super) fn list<'n>(&mut self, fields: &Fields<'n>, name: &str) -> &'n [Node] {
        if let Some(node) = fields
            .get(name)
            .filter(|it| !matches!(it.value, Value::List(_)))
        {
            self.errors.push(node.must_be(name, "a list"));
        }
        fields.list(name)
    }

    pub(super) fn entries<'n>(&mut self, fields: &Fields<'n>, name: &str) -> &'n [(Key, Node)] {
        self.errors
            .extend(fields.get(name).and_then(|it| it.entries(name).err()));
        fields.nested(name).entries()
    }

    /// Returns the path in the source of a path in the Compose file. It can begin with `..`.
    pub(super) fn path(&self, relative: &str) -> String {
        let mut parts = Vec::new();
        for part in self.input.files[0]
            .0
            .split('/')
            .chain([".."])
            .chain(relative.split('/'))
        {
            match part {
                "" | "." => {}
                ".." if parts.last().is_some_and(|it| *it != "..") => drop(parts.pop()),
                part => parts.push(part),
            }
        }
        parts.join("/")
    }
}
