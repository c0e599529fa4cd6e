//! The local terminal.

use std::io::{stdin, stdout};

use fleet_exec::client::Input;
use fleet_proto::v1::TerminalSize;
use rustix::termios::tcgetwinsize;

fn rows_and_columns() -> (u16, u16) {
    match tcgetwinsize(stdout()).or_else(|_| tcgetwinsize(stdin())) {
        Ok(size) if size.ws_row > 0 && size.ws_col > 0 => (size.ws_row, size.ws_col),
        _ => (24, 80),
    }
}

pub(super) fn size() -> TerminalSize {
    let (rows, columns) = rows_and_columns();
    TerminalSize {
        rows: rows.into(),
        columns: columns.into(),
    }
}

pub(super) fn resize() -> Input {
    let (rows, columns) = rows_and_columns();
    Input::Resize { rows, columns }
}

/// The state of the parser that recognises `~.` at the start of a line, which disconnects as in
/// OpenSSH.
#[derive(Clone, Copy)]
pub(super) enum Escape {
    LineStart,
    Tilde,
    Text,
}

impl Escape {
    /// Returns the keys to send, or `None` to disconnect.
    pub(super) fn filter(&mut self, keys: &[u8]) -> Option<Vec<u8>> {
        let mut output = Vec::with_capacity(keys.len() + 1);
        for &key in keys {
            match (*self, key) {
                (Self::LineStart, b'~') => {
                    *self = Self::Tilde;
                    continue;
                }
                (Self::Tilde, b'.') => return None,
                (Self::Tilde, _) if key != b'~' => output.extend([b'~', key]),
                _ => output.push(key),
            }
            *self = match key {
                b'\r' | b'\n' => Self::LineStart,
                _ => Self::Text,
            };
        }
        Some(output)
    }
}

#[cfg(test)]
mod tests {
    use super::Escape;

    #[test]
    fn only_tilde_dot_at_the_start_of_a_line_disconnects() {
        let mut escape = Escape::LineStart;
        assert_eq!(escape.filter(b"~/a~.\r~~.\r~").unwrap(), b"~/a~.\r~.\r");
        assert_eq!(escape.filter(b"."), None);
    }
}
