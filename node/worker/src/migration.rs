//! Moves output from text files into the store of logs. Version 0.1.0 kept all output in such files,
//! and the supervisor still does if a process has no labels.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use fleet_logs::{LogName, Source, Store};

use crate::{ledger::Ledger, logs::label};

/// Labels the frontends in `ledger`, the worker's state file, and imports their text files in the
/// background. Frontends that version 0.1.0 started have no labels yet.
pub(crate) async fn import_logs(
    logs_dir: PathBuf,
    ledger: &Ledger,
    supervisor: &fleet_supervisor::Client,
) -> Result<(), fleet_supervisor::Error> {
    // Errors are ignored here, because the reconciler reports an unreadable state file.
    for frontend in ledger.read().ok().flatten().unwrap_or_default().frontends {
        label(&logs_dir, &frontend.assignment);
    }
    // The supervisor has one thread, so once it has answered this ping it no longer writes to the
    // text files of these frontends.
    supervisor.ping().await?;
    tokio::task::spawn_blocking(move || {
        for (name, files) in text_files(&logs_dir) {
            if let Err(error) = Store::new(&logs_dir).import(&name, &files) {
                tracing::warn!(log = name.as_str(), %error, "cannot import earlier output");
            }
        }
    });
    Ok(())
}

/// The text files of labelled processes, with their labels, by the log they belong in.
fn text_files(logs_dir: &Path) -> BTreeMap<LogName, Vec<(PathBuf, String)>> {
    let mut files = BTreeMap::<_, Vec<_>>::new();
    for entry in std::fs::read_dir(logs_dir).into_iter().flatten().flatten() {
        let dir = entry.path();
        for path in [dir.join("previous"), dir.join("current")] {
            if path.exists()
                && let Some(source) = fleet_supervisor::read_labels(&dir)
                && let Some(name) = Source::parse(&source).and_then(|source| source.log_name())
            {
                files.entry(name).or_default().push((path, source));
            }
        }
    }
    files
}
