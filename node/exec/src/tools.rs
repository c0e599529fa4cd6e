//! Tools that are built into fleetd, so that `fleet cp` and `fleet proxy` need no program in the
//! image.

mod connect;
mod pack;
mod record;
#[cfg(test)]
mod tests;
mod unpack;

use std::{
    fs::File,
    io::{self, Write as _},
    os::fd::AsFd,
    path::{Path, PathBuf},
};

use fleet_proto::v1::SessionCommand;

pub use self::{pack::pack, record::Totals, unpack::unpack};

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

/// Runs a tool on the standard streams and returns its exit code.
#[must_use]
pub fn run(argv: &[String]) -> u8 {
    let result = try_run(argv).inspect_err(|error| report(&error.to_string()));
    u8::from(result.is_err())
}

fn report(message: &str) {
    drop(writeln!(io::stderr(), "{message}"));
}

fn try_run(argv: &[String]) -> io::Result<()> {
    let (input, output) = (unbuffered(io::stdin())?, unbuffered(io::stdout())?);
    match Tool::parse(argv) {
        Some(Tool::Pack { path }) => pack(&expand_home(&path), output, &mut report).map(drop),
        Some(Tool::Unpack { path, name }) => unpack(input, &expand_home(&path), &name).map(drop),
        Some(Tool::Connect { host, port }) => connect::run(&host, port, input, output),
        None => Err(io::Error::other(format!(
            "this fleetd has no tool {argv:?}"
        ))),
    }
}

/// Expands a leading `~`. Users need it to name the home directory of a frontend without a
/// container: the frontend can write there, but the path differs for each frontend.
fn expand_home(path: &str) -> PathBuf {
    match (path.strip_prefix('~'), std::env::var("HOME")) {
        (Some(rest), Ok(home)) if rest.is_empty() || rest.starts_with('/') => (home + rest).into(),
        _ => path.into(),
    }
}

fn unbuffered(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

/// Adds the action and the path to an error.
fn cannot<E: Into<io::Error>>(action: &str, path: &Path) -> impl Fn(E) -> io::Error {
    move |error| {
        let error = error.into();
        let message = format!("cannot {action} {}: {error}", path.display());
        io::Error::new(error.kind(), message)
    }
}
