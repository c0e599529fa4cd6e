//! `logs/<id>/labels` sends the output of a process and its steps to the log store.
//!
//! It is a file and not part of the process specification, so that it can be added to a process
//! that an earlier version started, and does not change the hash that identifies a repeated start.

use std::{fs, io, path::Path};

use fleet_logs::Source;

use crate::record;

const FILE: &str = "labels";

/// Labels the process whose log directory is `dir`.
pub fn write_labels(dir: &Path, source: Source<'_>) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    record::replace(&dir.join(FILE), source.to_string().as_bytes())
}

/// The source of a process in text form. Step `f-17.init` has the labels of `f-17`.
pub fn read_labels(dir: &Path) -> Option<String> {
    let text = fs::read_to_string(dir.with_extension("").join(FILE)).ok()?;
    let source = Source {
        step: dir.extension().unwrap_or_default().to_str()?,
        ..Source::parse(&text)?
    };
    source.log_name().map(|_| source.to_string())
}
