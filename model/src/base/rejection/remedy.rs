//! Remedies that a program can carry out.

use std::fmt;

use fleet_wire::Wire;

use crate::ids::{AppName, EnvironmentKey};

/// A call that removes the reason of a [`Rejection`](super::Rejection). None deletes data. It is
/// displayed as the command that makes the call.
///
/// Cached responses store remedies, so a new variant needs a format level.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Remedy {
    #[wire(1)]
    ResumeCluster,
    #[wire(2)]
    CreateApp(AppName),
    #[wire(3)]
    UnlockApp(AppName),
    #[wire(4)]
    UnblockUser(String),
    #[wire(5)]
    Unprotect(EnvironmentKey),
    #[wire(6)]
    CancelRollout(EnvironmentKey),
    #[wire(7)]
    CancelRestore(EnvironmentKey),
    /// With the name of the job.
    #[wire(8)]
    StopJob(#[wire(1)] AppName, #[wire(2)] String),
    /// This and the next three have the id or the name of a release or build.
    #[wire(9)]
    Load(#[wire(1)] EnvironmentKey, #[wire(2)] String),
    #[wire(10)]
    Unload(#[wire(1)] EnvironmentKey, #[wire(2)] String),
    #[wire(11)]
    Activate(#[wire(1)] EnvironmentKey, #[wire(2)] String),
    #[wire(12)]
    Promote(#[wire(1)] EnvironmentKey, #[wire(2)] String),
    /// This and the next have the old and the new name.
    #[wire(13)]
    RenameVolume(
        #[wire(1)] EnvironmentKey,
        #[wire(2)] String,
        #[wire(3)] String,
    ),
    #[wire(14)]
    RenameResource(
        #[wire(1)] EnvironmentKey,
        #[wire(2)] String,
        #[wire(3)] String,
    ),
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let env = |key: &EnvironmentKey, verb, release| {
            format!("env {} {verb} {release} -a {}", key.name, key.app)
        };
        let rename = |noun, key: &EnvironmentKey, old, new| {
            let (old, new) = (quoted(old), quoted(new));
            format!("{noun} rename {old} {new} {}", key.flags())
        };
        let command = match self {
            Self::ResumeCluster => "cluster resume".to_owned(),
            Self::CreateApp(app) => format!("apps create {app}"),
            Self::UnlockApp(app) => format!("apps unlock {app}"),
            Self::UnblockUser(name) => format!("user unblock {name}"),
            Self::Unprotect(key) => format!("env protected {} off -a {}", key.name, key.app),
            Self::CancelRollout(key) => format!("apps cancel {}", key.flags()),
            Self::CancelRestore(key) => format!("snapshot restore --cancel {}", key.flags()),
            Self::StopJob(app, job) => format!("ps stop {job} -a {app}"),
            Self::Load(key, release) => env(key, "load", release),
            Self::Unload(key, release) => env(key, "unload", release),
            Self::Activate(key, release) => env(key, "activate", release),
            Self::Promote(key, release) => format!("promote {release} {}", key.flags()),
            Self::RenameVolume(key, old, new) => rename("volumes", key, old, new),
            Self::RenameResource(key, old, new) => rename("resources", key, old, new),
        };
        write!(f, "fleet {command}")
    }
}

/// Returns a name as one word of a shell command.
fn quoted(name: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "-_./:".contains(character);
    if name.chars().all(is_plain) {
        return name.to_owned();
    }
    format!("'{}'", name.replace('\'', r"'\''"))
}
