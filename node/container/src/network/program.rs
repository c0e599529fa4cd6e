//! Runs the system's network programs.

use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{MemfdFlags, memfd_create};

use super::Error;

/// A fixed search path, because the `PATH` of a system service such as fleetd often lacks the
/// `sbin` directories.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) const IP: Program = Program::new("ip", "iproute2");
pub(super) const NFT: Program = Program::new("nft", "nftables");
pub(super) const IPTABLES_LEGACY: Program = Program::new("iptables-legacy", "iptables");
pub(super) const FIREWALL_CMD: Program = Program::new("firewall-cmd", "firewalld");

pub(super) struct Program {
    name: &'static str,
    package: &'static str,
}

impl Program {
    const fn new(name: &'static str, package: &'static str) -> Self {
        Self { name, package }
    }

    pub(super) fn path(&self) -> Result<PathBuf, Error> {
        PATH.split(':')
            .map(|directory| Path::new(directory).join(self.name))
            .find(|path| path.is_file())
            .ok_or(Error::NotInstalled {
                program: self.name,
                package: self.package,
            })
    }

    /// Returns the standard output.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<String, Error> {
        self.run_with_input(arguments, "")
    }

    pub(super) fn run_with_input(&self, arguments: &[&str], input: &str) -> Result<String, Error> {
        let mut command = Command::new(self.path()?);
        command.args(arguments).env_clear().env("PATH", PATH);
        let failed = || Error::io(format!("run {}", self.name));
        let mut errors = memory_file("").map_err(failed())?;
        command.stderr(errors.try_clone().map_err(failed())?);
        let output = memory_file(input).and_then(|input| command.stdin(input).output());
        let stderr = errors
            .rewind()
            .and_then(|()| io::read_to_string(errors))
            .unwrap_or_default();
        let status = match output {
            Ok(output) if output.status.success() => {
                return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
            }
            Ok(output) => Some(output.status.to_string()),
            // The main thread of a running keeper reaps all children, and may have taken the status.
            Err(error) if error.raw_os_error() == Some(libc::ECHILD) => None,
            Err(error) => return Err(failed()(error)),
        };
        let message = stderr.lines().find(|line| !line.starts_with('#'));
        match message.map(str::to_owned).or(status) {
            Some(message) => Err(Error::Command {
                command: format!("{} {}", self.name, arguments.join(" ")),
                message,
            }),
            None => Ok(String::new()),
        }
    }
}

/// Returns an in-memory file with `text`. Unlike a pipe, a file gives the program its whole script
/// even if this process is killed.
fn memory_file(text: &str) -> io::Result<std::fs::File> {
    let mut file = std::fs::File::from(memfd_create("input", MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    file.rewind()?;
    Ok(file)
}
