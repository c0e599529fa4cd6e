//! Pseudo-terminals.

use std::{ffi::OsString, io, os::fd::OwnedFd, os::unix::ffi::OsStringExt as _, path::PathBuf};

use fleet_proto::v1::TerminalSize;
use rustix::{
    pty::{self, OpenptFlags},
    termios::{self, InputModes, OptionalActions, Winsize},
};

/// A pseudo-terminal that is allocated on the host, not in a container.
pub struct Pty {
    pub master: OwnedFd,
    pub slave: OwnedFd,
    /// The name of `slave`.
    pub path: PathBuf,
}

impl Pty {
    pub fn open(size: TerminalSize) -> io::Result<Self> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let master = pty::openpt(flags)?;
        pty::unlockpt(&master)?;
        resize(&master, size)?;
        // With `IUTF8`, backspace erases a whole multi-byte character.
        let mut modes = termios::tcgetattr(&master)?;
        modes.input_modes |= InputModes::IUTF8;
        termios::tcsetattr(&master, OptionalActions::Now, &modes)?;
        Ok(Self {
            slave: pty::ioctl_tiocgptpeer(&master, flags)?,
            path: OsString::from_vec(pty::ptsname(&master, Vec::new())?.into_bytes()).into(),
            master,
        })
    }
}

pub(crate) fn resize(master: &OwnedFd, size: TerminalSize) -> io::Result<()> {
    let size = Winsize {
        ws_row: size.rows.try_into().unwrap_or(u16::MAX),
        ws_col: size.columns.try_into().unwrap_or(u16::MAX),
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    Ok(termios::tcsetwinsize(master, size)?)
}
