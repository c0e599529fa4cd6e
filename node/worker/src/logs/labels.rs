//! Writes the labels that tell the supervisor in which environment's log to store the output of a
//! frontend or job.

use std::path::Path;

use fleet_logs::Source;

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
