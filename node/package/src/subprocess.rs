//! Runs programs that read a request from standard input.

use std::io::{self, Write as _};
use std::process::{Command, Output, Stdio};

/// Like [`Command::output`], for a program that reads all its input before it writes much.
pub fn output_with_input(command: &mut Command, input: &[u8]) -> io::Result<Output> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program ended without reading, its output has the reason.
        let _ = stdin.write_all(input);
    }
    child.wait_with_output()
}
