//! Writes the labels that tell the supervisor in which environment's log to store the output of a
//! frontend or job.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use fleet_logs::{LogName, Source, Store};

use crate::ledger::Ledger;
use crate::process_ids::process_id;
use fleet_model::process::assignment::Assignment;

/// Writes the labels of one frontend. If this fails, its output goes to text files, which the agent
/// imports into the log when it next starts.
pub(crate) fn label(logs_dir: &Path, assignment: &Assignment) {
    let source = Source {
        process: assignment.id.0,
        created_ms: assignment.environment_created_unix_ms,
        app: &assignment.app,
        environment: &assignment.environment,
        release_id: &assignment.release_id,
        release_name: &assignment.release_name,
        service: &assignment.service,
        // The name under which `fleet log list` shows the output.
        group: match assignment.log_group.as_str() {
            "" => &assignment.service,
            group => group,
        },
        // Empty for the main process, as opposed to an init command or a hook.
        step: "",
    };
    let dir = logs_dir.join(process_id(assignment.id).as_str());
    if fleet_supervisor::read_labels(&dir) != Some(source.to_string())
        && let Err(error) = fleet_supervisor::write_labels(&dir, source)
    {
        tracing::warn!(frontend = %assignment.id, %error, "cannot label the log");
    }
}

/// Labels the frontends in `ledger`, the worker's state file, and imports their text files in the
/// background. Frontends that version 0.1.0 started have no labels yet.
pub(crate) async fn adopt(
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
    if supervisor.ping().await?.version.starts_with("0.1.") {
        tracing::warn!(
            "logs are not stored while the supervisor of version 0.1.0 runs; \
             replace it with `fleetd stop` and a new start"
        );
        return Ok(());
    }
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
