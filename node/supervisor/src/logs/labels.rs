//! The file `logs/<id>/labels` names the app, environment and release of a process. If it exists,
//! the output of the process, its init step and its lifecycle hooks goes to the node's searchable
//! store of app logs instead of a text file.
//!
//! The labels are a file and not part of the process specification, so that they can be added to a
//! process that an earlier version of fleet started, and do not change the hash of the
//! specification, by which a repeated start request is recognised.

use std::{fs, io, path::Path};

use fleet_logs::Source;

use crate::record;

const FILE: &str = "labels";

/// Labels the process whose log directory is `dir`.
pub fn write_labels(dir: &Path, source: Source<'_>) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    record::replace(&dir.join(FILE), source.to_string().as_bytes())
}

/// Returns the labels of a process as the text of a [`Source`]. The init step or hook with a
/// directory such as `f-17.init` uses the labels in `f-17`, with the extension as `step`.
pub fn read_labels(dir: &Path) -> Option<String> {
    let text = fs::read_to_string(dir.with_extension("").join(FILE)).ok()?;
    let source = Source {
        step: dir.extension().unwrap_or_default().to_str()?,
        ..Source::parse(&text)?
    };
    source.log_name().map(|_| source.to_string())
}
