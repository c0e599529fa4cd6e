//! The field `start_empty` of the requests that start a release.

use fleet_model::{Command, command::StartEmpty};

/// Returns what to commit for a `Load`, `Promote` or `Rollback`.
pub(super) fn command(command: Command, start_empty: bool) -> Command {
    if !start_empty {
        return command;
    }
    let (environment, start) = match command {
        Command::Load {
            environment,
            reference,
        } => (environment, StartEmpty::Load { reference }),
        Command::Promote {
            environment,
            reference,
            force,
        } => (environment, StartEmpty::Promote { reference, force }),
        Command::Rollback {
            environment,
            reference,
        } => (environment, StartEmpty::Rollback { reference }),
        other => return other,
    };
    Command::StartEmpty(environment, start)
}
