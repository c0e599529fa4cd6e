//! Changes the mode of the terminal for a while.

use std::io::stdin;

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// Restores the previous mode when it is dropped. If Ctrl-C kills the client, the shell restores it.
pub(crate) struct TerminalMode(Termios);

impl TerminalMode {
    /// Hides secrets while they are typed.
    pub(crate) fn without_echo() -> Option<Self> {
        Self::enter(|mode| mode.local_modes.remove(LocalModes::ECHO))
    }

    pub(crate) fn raw() -> Option<Self> {
        Self::enter(Termios::make_raw)
    }

    /// Returns `None` if standard input is not a terminal.
    fn enter(change: impl FnOnce(&mut Termios)) -> Option<Self> {
        let original = tcgetattr(stdin()).ok()?;
        let mut changed = original.clone();
        change(&mut changed);
        tcsetattr(stdin(), OptionalActions::Now, &changed).ok()?;
        Some(Self(original))
    }
}

impl Drop for TerminalMode {
    fn drop(&mut self) {
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}
