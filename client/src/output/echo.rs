//! Hides secrets while they are typed.

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// Turns the terminal's echo off until it is dropped. If Ctrl-C kills the client, the shell
/// restores the echo.
pub(crate) struct EchoOff(Option<Termios>);

impl EchoOff {
    pub(crate) fn begin() -> Self {
        let original = tcgetattr(std::io::stdin()).ok();
        if let Some(mut without_echo) = original.clone() {
            without_echo.local_modes.remove(LocalModes::ECHO);
            let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, &without_echo);
        }
        Self(original)
    }
}

impl Drop for EchoOff {
    fn drop(&mut self) {
        if let Some(original) = &self.0 {
            let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, original);
        }
    }
}
