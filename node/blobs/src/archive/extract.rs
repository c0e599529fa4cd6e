//! Reads a few small files of an archive, without unpacking it.

use std::{collections::BTreeMap, io::Read};

use super::{
    Error, Limits,
    walk::{Kind, walk},
};

/// Returns the first `max_bytes` of each regular file in `paths`. Other paths stay empty. Links are
/// not followed; see [`Listing::content_path`](super::Listing::content_path).
pub fn extract(
    reader: impl Read,
    paths: impl IntoIterator<Item = String>,
    max_bytes: usize,
) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    let mut files: BTreeMap<_, _> = paths.into_iter().map(|path| (path, Vec::new())).collect();
    walk(reader, &Limits::default(), |name, kind, body| {
        if let Kind::File { .. } = kind
            && let Some(content) = files.get_mut(&*String::from_utf8_lossy(name.bytes()))
        {
            body.append_to(content, max_bytes as u64)?;
            content.truncate(max_bytes);
        }
        Ok(())
    })?;
    Ok(files)
}
