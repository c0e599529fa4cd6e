//! Identifies the content of files and directories in an archive.

use std::{collections::BTreeMap, io::Read};

use sha2::{Digest as _, Sha256};

use super::{
    Error, Limits,
    name::Name,
    stream::Body,
    walk::{FileMetadata, Sink, walk},
};

/// Returns a hash of the names, modes and contents at or below each path. Times and the order in
/// the archive do not count, so a commit and its checkout give the same result.
pub fn fingerprints(
    reader: impl Read,
    paths: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, String>, Error> {
    let mut hashes = Hashes(paths.into_iter().map(|path| (path, Vec::new())).collect());
    walk(reader, &Limits::default(), &mut hashes)?;
    let combine = |(path, mut entries): (String, Vec<[u8; 32]>)| {
        entries.sort_unstable();
        (path, format!("{:x}", Sha256::digest(entries.concat())))
    };
    Ok(hashes.0.into_iter().map(combine).collect())
}

struct Hashes(BTreeMap<String, Vec<[u8; 32]>>);

impl Hashes {
    fn add(
        &mut self,
        name: &Name,
        kind: u8,
        content: impl FnOnce(&mut Sha256) -> Result<(), Error>,
    ) -> Result<(), Error> {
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
            .chain_update([0, kind]);
        content(&mut hash)?;
        let hash = hash.finalize().into();
        for path in wanted {
            self.0.entry(path.to_owned()).or_default().push(hash);
        }
        Ok(())
    }
}

impl Sink for Hashes {
    fn file(
        &mut self,
        name: &Name,
        metadata: FileMetadata,
        body: &mut Body<'_, '_>,
    ) -> Result<(), Error> {
        self.add(name, metadata.executable.into(), |hash| {
            let mut buffer = [0; 16 << 10];
            while let read @ 1.. = body.read(&mut buffer)? {
                hash.update(&buffer[..read]);
            }
            Ok(())
        })
    }

    fn directory(&mut self, _: &Name) -> Result<(), Error> {
        Ok(())
    }

    fn symlink(&mut self, name: &Name, target: &[u8]) -> Result<(), Error> {
        self.add(name, b'l', |hash| {
            hash.update(target);
            Ok(())
        })
    }

    fn hard_link(&mut self, name: &Name, target: &Name) -> Result<(), Error> {
        self.symlink(name, target.bytes())
    }
}
