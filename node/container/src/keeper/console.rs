//! A terminal in the container's `/dev/pts`. The OCI runtime creates it and sends its master to a
//! socket.

use std::{
    env, io,
    os::{fd::OwnedFd, unix::net::UnixListener},
    path::PathBuf,
    process::Command,
};

use rustix::{
    event::{PollFd, PollFlags, poll},
    process::{Pid, PidfdFlags, pidfd_open},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use fleet_network::unix_socket;

const VARIABLE: &str = "FLEET_KEEPER_CONSOLE";

/// Requests a terminal for a process in a container.
#[derive(Serialize, Deserialize)]
pub struct Console {
    pub socket: PathBuf,
    pub rows: u32,
    pub columns: u32,
}

impl Console {
    /// Returns the environment variable that makes `fleetd keep`, the process that creates a
    /// container, give this terminal to the container's program.
    pub fn to_variable(&self) -> io::Result<(String, String)> {
        Ok((VARIABLE.into(), serde_json::to_string(self)?))
    }

    /// Waits until the terminal's master descriptor arrives on the socket. Returns `None` if the
    /// child process `sender` exits before sending it.
    pub fn receive(listener: &UnixListener, sender: Pid) -> io::Result<Option<OwnedFd>> {
        let exit = pidfd_open(sender, PidfdFlags::empty())?;
        let mut events = [
            PollFd::new(listener, PollFlags::IN),
            PollFd::new(&exit, PollFlags::IN),
        ];
        rustix::io::retry_on_intr(|| poll(&mut events, None))?;
        listener.set_nonblocking(true)?;
        match listener.accept() {
            Ok((socket, _)) => Ok(unix_socket::receive(&socket, &mut [0])?.1[0].take()),
            Err(_) => Ok(None),
        }
    }

    pub(super) fn from_environment() -> Option<Self> {
        serde_json::from_str(&env::var(VARIABLE).ok()?).ok()
    }

    /// Adds the terminal to an OCI process and to the call of the runtime that starts it.
    pub(super) fn configure(&self, process: &mut Value, runtime: &mut Command) {
        process["terminal"] = true.into();
        process["consoleSize"] = json!({"height": self.rows, "width": self.columns});
        runtime.arg("--console-socket").arg(&self.socket);
    }
}
