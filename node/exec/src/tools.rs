//! Tools that are built into fleetd, so that `fleet cp` and `fleet proxy` need no program in the
//! image.

#[cfg(feature = "node")]
mod connect;
mod list;
mod pack;
mod record;
#[cfg(feature = "node")]
mod run;
#[cfg(test)]
mod tests;
mod unpack;

use std::{io, path::Path};

use fleet_proto::v1::SessionCommand;

pub use self::{
    list::list,
    pack::{pack, pack_open},
    record::Totals,
    unpack::unpack,
};
#[cfg(feature = "node")]
pub use self::{pack::open_in, run::run};

/// A tool and its arguments, as described in `fleet/v1/exec.proto`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tool {
    /// Writes the file or directory `path` to standard output as a stream of records.
    Pack { path: String },
    /// Extracts the output of `Pack` to `path`, or to `path/name` if `path` is a directory.
    Unpack { path: String, name: String },
    /// Connects standard input and output to a TCP connection.
    Connect { host: String, port: u16 },
}

impl Tool {
    #[must_use]
    pub fn parse(argv: &[String]) -> Option<Self> {
        let (name, arguments) = argv.split_first()?;
        Some(match (name.as_str(), arguments) {
            ("pack", [path]) => Self::Pack { path: path.clone() },
            ("unpack", [path, name]) => Self::Unpack {
                path: path.clone(),
                name: name.clone(),
            },
            ("connect", [host, port]) => Self::Connect {
                host: host.clone(),
                port: port.parse().ok()?,
            },
            _ => return None,
        })
    }
}

impl From<Tool> for SessionCommand {
    fn from(tool: Tool) -> Self {
        let argv = match tool {
            Tool::Pack { path } => vec!["pack".into(), path],
            Tool::Unpack { path, name } => vec!["unpack".into(), path, name],
            Tool::Connect { host, port } => vec!["connect".into(), host, port.to_string()],
        };
        Self {
            argv,
            tool: true,
            ..Self::default()
        }
    }
}

/// Adds the action and the path to an error.
fn cannot<E: Into<io::Error>>(action: &str, path: &Path) -> impl Fn(E) -> io::Error {
    move |error| {
        let error = error.into();
        let message = format!("cannot {action} {}: {error}", path.display());
        io::Error::new(error.kind(), message)
    }
}
