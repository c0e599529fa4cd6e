//! A command in the manifest, such as the `command` of a service.

use std::fmt;

use fleet_wire::Wire;

/// A command to run.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Run {
    /// A command line for `/bin/sh -c`.
    #[wire(1)]
    Shell(String),
    /// An argument list, executed without a shell.
    #[wire(2)]
    Argv(#[wire(1)] Vec<String>),
}

impl fmt::Display for Run {
    /// For display only: arguments are joined with spaces and not quoted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shell(line) => f.write_str(line),
            Self::Argv(words) => f.write_str(&words.join(" ")),
        }
    }
}
