//! Identifies the content of files and directories in an archive.

use std::{collections::BTreeMap, io::Read};

use sha2::{Digest as _, Sha256};

use super::{
    Error, Limits,
    name::Name,
    stream::Body,
    walk::{Kind, walk},
};

/// Returns a hash of the names, modes and contents at or below each path. Times and the order in
/// the archive do not count, so a commit and its checkout give the same result.
pub fn fingerprints(
    reader: impl Read,
    paths: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, String>, Error> {
    let mut hashes = Hashes(paths.into_iter().map(|path| (path, Vec::new())).collect());
    walk(reader, &Limits::default(), |name, kind, body| {
        hashes.add(name, kind, body)
    })?;
    let combine = |(path, mut entries): (String, Vec<[u8; 32]>)| {
        entries.sort_unstable();
        (path, format!("{:x}", Sha256::digest(entries.concat())))
    };
    Ok(hashes.0.into_iter().map(combine).collect())
}

struct Hashes(BTreeMap<String, Vec<[u8; 32]>>);

impl Hashes {
    fn add(&mut self, name: &Name, kind: &Kind<'_>, body: &mut Body<'_, '_>) -> Result<(), Error> {
        let (tag, target) = match kind {
            Kind::Directory => return Ok(()),
            Kind::File { executable, .. } => (u8::from(*executable), &[][..]),
            Kind::Symlink(target) => (b'l', *target),
            Kind::HardLink(target) => (b'l', target.bytes()),
        };
        let text = String::from_utf8_lossy(name.bytes());
        let parents = text
            .match_indices('/')
            .map(|(at, _)| &text[..at])
            .chain(["", &text]);
        let wanted: Vec<_> = parents.filter(|path| self.0.contains_key(*path)).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        let mut hash = Sha256::new()
            .chain_update(name.bytes())
            .chain_update([0, tag])
            .chain_update(target);
        let mut buffer = [0; 16 << 10];
        while let read @ 1.. = body.read(&mut buffer)? {
            hash.update(&buffer[..read]);
        }
        let hash = hash.finalize().into();
        for path in wanted {
            self.0.entry(path.to_owned()).or_default().push(hash);
        }
        Ok(())
    }
}
