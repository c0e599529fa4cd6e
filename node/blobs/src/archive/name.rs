//! Validates the entry names and link targets of an archive. The root is the directory into which
//! it is unpacked.

use super::{Refusal, error::printable};

/// The Linux limits NAME_MAX and PATH_MAX (without its NUL).
const MAX_COMPONENT_BYTES: usize = 255;
const MAX_NAME_BYTES: usize = 4095;
/// The maximum nesting of directories. Walking the tree takes descriptors for each level.
const MAX_DEPTH: usize = 64;

/// A checked name: relative, parts separated by single slashes, no `.` and no `..`. Empty for the
/// root itself. Bytes that are not UTF-8 are kept as they are.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Name(Box<[u8]>);

impl Name {
    pub(super) fn parse(raw: &[u8]) -> Result<Self, Refusal> {
        if raw.is_empty() {
            return Err(Refusal::Unnamed);
        }
        if raw.contains(&0) {
            return Err(Refusal::Nul);
        }
        if raw.starts_with(b"/") {
            return Err(Refusal::Absolute);
        }
        if raw.len() > MAX_NAME_BYTES {
            return Err(Refusal::LongName {
                limit: MAX_NAME_BYTES,
            });
        }
        let mut parts = Vec::new();
        for part in raw.split(|byte| *byte == b'/') {
            match part {
                b"" | b"." => {}
                b".." => return Err(Refusal::Parent),
                _ if part.len() > MAX_COMPONENT_BYTES => {
                    return Err(Refusal::LongComponent {
                        limit: MAX_COMPONENT_BYTES,
                    });
                }
                _ => parts.push(part),
            }
        }
        if parts.len() > MAX_DEPTH {
            return Err(Refusal::Deep { limit: MAX_DEPTH });
        }
        Ok(Self(parts.join(&b'/').into()))
    }

    pub(super) fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn printable(&self) -> String {
        printable(&self.0)
    }

    /// Returns the parent directory and the last component.
    pub(super) fn split(&self) -> (&[u8], &[u8]) {
        match self.0.iter().rposition(|byte| *byte == b'/') {
            Some(slash) => (&self.0[..slash], &self.0[slash + 1..]),
            None => (&[], &self.0),
        }
    }

    /// Returns the parent directories from the top down, without the root.
    pub(super) fn ancestors(&self) -> impl Iterator<Item = &[u8]> {
        let slashes = self.0.iter().enumerate().filter(|(_, byte)| **byte == b'/');
        slashes.map(|(position, _)| &self.0[..position])
    }

    /// Returns the number of directories between the root and this entry.
    fn depth(&self) -> usize {
        self.0.iter().filter(|byte| **byte == b'/').count()
    }
}

/// Refuses a symbolic link unless its target stays below the root.
///
/// `..` is allowed only at the start of the target. There it refers to real parent directories,
/// because entries below a link are refused. In `a/..`, `a` could be another link, and its parent
/// could be outside the root.
pub(super) fn check_target(name: &Name, target: &[u8]) -> Result<(), Refusal> {
    let outside = || Refusal::LinkOutsideArchive {
        target: printable(target),
    };
    if target.is_empty() || target.starts_with(b"/") {
        return Err(outside());
    }
    if target.contains(&0) {
        return Err(Refusal::Nul);
    }
    if target.len() > MAX_NAME_BYTES {
        return Err(Refusal::LongName {
            limit: MAX_NAME_BYTES,
        });
    }
    let (mut levels_up, mut has_name_before) = (0, false);
    for part in target.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." if has_name_before => {
                return Err(Refusal::LinkWithInnerParent {
                    target: printable(target),
                });
            }
            b".." => levels_up += 1,
            _ => has_name_before = true,
        }
    }
    if levels_up > name.depth() {
        return Err(outside());
    }
    Ok(())
}
