//! Reads the names in a stream of records, the format in which `fleet cp` transfers files.

use std::{
    ffi::OsStr,
    io::{self, BufReader, Read},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

use fleet_proto::v1::{CopyRecord, copy_record::Kind};

use super::record;

/// Visits each file and link, with its path. `top` is the path of what was packed.
///
/// # Errors
/// If the records are invalid or incomplete.
pub fn list(
    input: impl Read,
    top: &Path,
    mut visit: impl FnMut(&Path, &CopyRecord),
) -> io::Result<()> {
    let (mut input, mut open) = (BufReader::new(input), Vec::<Box<Path>>::new());
    loop {
        let record = record::read(&mut input)?;
        let path = open
            .last()
            .map_or(top.into(), |it| it.join(OsStr::from_bytes(&record.name)));
        if matches!(record.kind, Some(Kind::File(_) | Kind::Link(_))) {
            visit(&path, &record);
        }
        match record.kind {
            Some(Kind::Directory(_) | Kind::File(_)) => open.push(path.into()),
            Some(Kind::End(_)) => drop(open.pop()),
            _ => {}
        }
        if open.is_empty() {
            return Ok(());
        }
    }
}
