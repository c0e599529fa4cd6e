//! Tracks the entries of a tar archive seen so far, so that no entry replaces another or is placed
//! below a non-directory.

use std::collections::HashMap;

use super::{Error, Limits, Refusal, error::printable, name::Name};

pub(super) struct Tree {
    nodes: HashMap<Box<[u8]>, Node>,
    /// The total length of the keys of `nodes`, in bytes.
    name_bytes: u64,
    limits: Limits,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    Directory,
    File,
    Symlink,
}

impl Tree {
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            nodes: HashMap::new(),
            name_bytes: 0,
            limits: *limits,
        }
    }

    /// Adds an entry and its parent directories.
    pub(super) fn add(&mut self, name: &Name, node: Node) -> Result<(), Error> {
        let refuse = |refusal| Error::Refused {
            entry: name.printable(),
            refusal,
        };
        let (parent, _) = name.split();
        if !parent.is_empty() && self.nodes.get(parent) != Some(&Node::Directory) {
            for ancestor in name.ancestors() {
                match self.nodes.get(ancestor) {
                    Some(Node::Directory) => {}
                    Some(_) => {
                        let ancestor = printable(ancestor);
                        return Err(refuse(Refusal::BelowNonDirectory { ancestor }));
                    }
                    None => self.insert(ancestor, Node::Directory)?,
                }
            }
        }
        match self.nodes.get(name.bytes()) {
            None => self.insert(name.bytes(), node),
            // An archive may list a directory several times, before or after its contents.
            Some(Node::Directory) if node == Node::Directory => Ok(()),
            Some(_) => Err(refuse(Refusal::Duplicate)),
        }
    }

    pub(super) fn get(&self, name: &Name) -> Option<Node> {
        self.nodes.get(name.bytes()).copied()
    }

    fn insert(&mut self, name: &[u8], node: Node) -> Result<(), Error> {
        self.name_bytes += name.len() as u64;
        if self.name_bytes > self.limits.max_total_name_bytes {
            return Err(Error::NamesTooLong {
                limit: self.limits.max_total_name_bytes,
            });
        }
        self.nodes.insert(name.into(), node);
        if self.nodes.len() as u64 > self.limits.max_entries {
            return Err(Error::TooManyEntries {
                limit: self.limits.max_entries,
            });
        }
        Ok(())
    }
}
