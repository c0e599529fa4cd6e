//! The standard streams of a command. Results go to standard output, and warnings and errors go to
//! standard error.

use std::fmt::Display;
use std::io::{self, Read, Write};

use fleet_manifest::text;
use indicatif::ProgressBar;
use serde::Serialize;

use super::bar::progress_bar;
use super::escape::escape;
use super::json::to_json;
use super::shared::share;
use super::task::Tasks;
use super::terminal_mode::TerminalMode;
use crate::args::Format;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::invocation::Invocation;

const MAX_INPUT_BYTES: u64 = 8 << 20;

/// The standard streams and the output format.
pub(crate) struct Console {
    stdin: Box<dyn Read + Send>,
    stdout: Box<dyn Write + Send>,
    stderr: Box<dyn Write + Send>,
    pub(crate) format: Format,
    pub(crate) stdin_is_terminal: bool,
    pub(crate) stdout_is_terminal: bool,
    pub(crate) stdout_has_colour: bool,
    pub(crate) stderr_is_terminal: bool,
    /// Set by `--id` and by [`Console::take_stdout`]: standard output is reserved for the id or the
    /// data, and status lines go to standard error.
    pub(crate) id_only: bool,
    stderr_has_colour: bool,
    /// Whether the terminal supports cursor movement.
    can_move_cursor: bool,
    tasks: Option<Tasks>,
}

impl Console {
    /// Takes the streams out of `invocation`.
    pub(crate) fn new(invocation: &mut Invocation, format: Format) -> Self {
        let no_colour = invocation.variable("NO_COLOR").is_some()
            || invocation.variable("TERM") == Some("dumb");
        Self {
            stdin: std::mem::replace(&mut invocation.stdin, Box::new(io::empty())),
            stdout: std::mem::replace(&mut invocation.stdout, Box::new(io::sink())),
            stderr: std::mem::replace(&mut invocation.stderr, Box::new(io::sink())),
            format,
            stdin_is_terminal: invocation.stdin_is_terminal,
            stdout_is_terminal: invocation.stdout_is_terminal,
            stdout_has_colour: invocation.stdout_is_terminal && !no_colour,
            stderr_is_terminal: invocation.stderr_is_terminal,
            id_only: false,
            stderr_has_colour: invocation.stderr_is_terminal && !no_colour,
            can_move_cursor: invocation.stderr_is_terminal
                && invocation.variable("TERM") != Some("dumb"),
            tasks: None,
        }
    }

    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Returns whether tables include fleet's additional columns. A pipe gets only the columns of
    /// Anchor Fleet and Convox, two platforms whose commands fleet accepts, because scripts parse
    /// them.
    pub(crate) fn is_wide(&self) -> bool {
        self.stdout_is_terminal || self.format == Format::Wide
    }

    /// Returns whether standard error may show progress bars and prompts.
    pub(crate) fn is_interactive(&self) -> bool {
        self.stderr_is_terminal && !self.is_json()
    }

    /// Returns a bar for a transfer, which is hidden unless [`Console::is_interactive`].
    pub(crate) fn progress_bar(&self, size: Option<u64>) -> ProgressBar {
        if self.is_interactive() {
            progress_bar(size)
        } else {
            ProgressBar::hidden()
        }
    }

    /// Shows a task that may take long, until [`Console::end_task`] is called.
    pub(crate) fn begin_task(&mut self, text: &str) {
        if self.is_json() {
            return;
        }
        let terminal = self.can_move_cursor && (self.stdout_is_terminal || self.id_only);
        let (status_stream, other_stream) = match self.id_only {
            true => (&mut self.stderr, &mut self.stdout),
            false => (&mut self.stdout, &mut self.stderr),
        };
        let attach = || Tasks::attach(status_stream, other_stream, terminal);
        self.tasks.get_or_insert_with(attach).begin(text);
    }

    /// Shows lines below the current task, on a terminal only.
    pub(crate) fn task_details(&self, lines: &[String]) {
        self.tasks.iter().for_each(|tasks| tasks.set_details(lines));
    }

    /// Sets the explanation that is printed if the current task takes long and the output is not a
    /// terminal.
    pub(crate) fn set_task_wait_reason(&self, reason: Option<String>) {
        if let Some(tasks) = &self.tasks {
            tasks.set_wait_reason(reason);
        }
    }

    /// Shows `lines` as the details of the current task, and the first as the reason why it waits.
    pub(crate) fn task_progress(&self, lines: &[String]) {
        self.task_details(lines);
        self.set_task_wait_reason(lines.first().cloned());
    }

    pub(crate) fn end_task(&mut self, result: &str) {
        self.tasks.iter().for_each(|tasks| tasks.end(result));
    }

    /// Prints a result as JSON, or as the text that `text` returns. The caller must [`escape`] the
    /// control characters in that text.
    pub(crate) fn print<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result {
        let out = match self.format {
            Format::Json => to_json(value),
            Format::Text | Format::Wide => text(value),
        };
        self.write(&out)
    }

    /// Like [`Console::print`], for text that depends on [`Console::is_wide`].
    pub(crate) fn print_columns<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&T, bool) -> String,
    ) -> Result {
        let wide = self.is_wide();
        self.print(value, |value| text(value, wide))
    }

    /// Prints a result that is one line of text, or a JSON object with one field.
    pub(crate) fn print_field(&mut self, key: &str, value: impl Serialize, text: &str) -> Result {
        self.print(&serde_json::json!({ key: value }), |_| escape(text) + "\n")
    }

    /// Prints `value` if the format is JSON. For commands that print their text as status lines.
    pub(crate) fn print_json<T: Serialize>(&mut self, value: &T) -> Result {
        if self.is_json() {
            return self.write(&to_json(value));
        }
        Ok(())
    }

    /// Writes the content of a file: unchanged to a pipe, escaped to a terminal.
    pub(crate) fn write_file(&mut self, text: &str) -> Result {
        if !self.stdout_is_terminal {
            return self.write(text);
        }
        let lines: String = text.lines().map(|line| escape(line) + "\n").collect();
        self.write(&lines)
    }

    /// Writes to standard output without escaping.
    pub(crate) fn write(&mut self, text: &str) -> Result {
        self.write_and_flush(text)
            .map_err(|error| write_failure(&error))
    }

    fn write_and_flush(&mut self, text: &str) -> io::Result<()> {
        self.stdout.write_all(text.as_bytes())?;
        self.stdout.flush()
    }

    /// Like [`Console::write`], but ignores a closed pipe: `fleet deploy | head -1` must still
    /// finish the deploy.
    fn write_status(&mut self, text: &str) -> Result {
        match self.write_and_flush(text) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written.map_err(|error| write_failure(&error)),
        }
    }

    /// Starts a status line such as `Setting FOO... `, which [`Console::end_step`] completes.
    pub(crate) fn begin_step(&mut self, text: &str) -> Result {
        self.status(&escape(text))
    }

    /// Completes the status line, with `OK` if the step succeeded.
    pub(crate) fn end_step<T>(&mut self, result: &Result<T>) -> Result {
        self.status(if result.is_ok() { "OK\n" } else { "\n" })
    }

    /// Prints a status line.
    pub(crate) fn line(&mut self, text: &str) -> Result {
        self.status(&format!("{}\n", escape(text)))
    }

    /// Prints the status line for a new release, and its id if `id_only` is set.
    pub(crate) fn release_id(&mut self, id: &str) -> Result {
        self.line(&format!("Release: {id}"))?;
        self.id(id)
    }

    pub(crate) fn id(&mut self, id: &str) -> Result {
        if self.id_only && !self.is_json() {
            return self.write_status(&format!("{}\n", escape(id)));
        }
        Ok(())
    }

    /// Prints progress text, which the caller has escaped. Prints nothing if the format is JSON.
    pub(crate) fn status(&mut self, text: &str) -> Result {
        if self.is_json() {
            return Ok(());
        }
        if self.id_only {
            // A closed standard error must not stop the command.
            let _ = self.stderr.write_all(text.as_bytes());
            let _ = self.stderr.flush();
            return Ok(());
        }
        self.write_status(text)
    }

    /// Prints a line to standard error, and ignores write errors.
    pub(crate) fn eprintln(&mut self, text: &str) {
        let _ = writeln!(self.stderr, "{}", escape(text));
    }

    pub(crate) fn warn(&mut self, text: impl Display) {
        self.eprintln(&format!("warning: {text}"));
    }

    /// Prints the notes of a result, unless they are part of its JSON.
    pub(crate) fn notes(&mut self, notes: &[String]) {
        if !self.is_json() {
            notes
                .iter()
                .for_each(|note| self.eprintln(&format!("note: {note}")));
        }
    }

    /// Prints the warnings of a result, unless they are part of its JSON.
    pub(crate) fn warnings(&mut self, warnings: &[String]) {
        if !self.is_json() {
            warnings.iter().for_each(|warning| self.warn(warning));
        }
    }

    /// Reports that a list has more rows than `--limit` allows.
    pub(crate) fn note_limit(&mut self, limit: u32) {
        self.eprintln(&format!(
            "note: only the latest {limit} are shown; for more, use --limit N"
        ));
    }

    /// Prints to standard error without a newline.
    pub(crate) fn eprint(&mut self, text: &str) {
        let _ = write!(self.stderr, "{}", escape(text));
        let _ = self.stderr.flush();
    }

    /// Prints the error of a command.
    pub(crate) fn failure(&mut self, failure: &Failure) {
        // After a timeout the operation continues in the cluster; the client only stops following
        // it.
        self.end_task(match failure.exit {
            Exit::TimedOut => "detached",
            _ => "failed",
        });
        if failure.message.is_empty() {
            return;
        }
        if self.is_json() {
            let _ = self
                .stderr
                .write_all(to_json(&json_failure(failure)).as_bytes());
            return;
        }
        let (red, dim, end) = if self.stderr_has_colour {
            ("\x1b[1;31m", "\x1b[2m", "\x1b[0m")
        } else {
            ("", "", "")
        };
        let mut lines = failure.message.lines();
        let first = lines.next().unwrap_or_default();
        let _ = writeln!(self.stderr, "{red}error:{end} {}", escape(first));
        for line in lines {
            let _ = writeln!(self.stderr, "  {}", escape(line));
        }
        if let Some(hint) = failure.printed_hint() {
            let _ = writeln!(self.stderr, "{dim}hint:{end} {}", escape(&hint));
        }
    }

    /// Returns a console without input, whose streams a remote command can take while this one
    /// stays usable. If the format is JSON, all its output goes to standard error.
    pub(crate) fn for_remote_output(&mut self) -> Self {
        Self {
            stdin: Box::new(io::empty()),
            stdout: share(match self.is_json() {
                true => &mut self.stderr,
                false => &mut self.stdout,
            }),
            stderr: share(&mut self.stderr),
            stdin_is_terminal: false,
            tasks: None,
            ..*self
        }
    }

    /// Takes the standard streams, to connect them to a remote command.
    pub(crate) fn take_streams(
        &mut self,
    ) -> (impl Read + use<>, impl Write + use<>, impl Write + use<>) {
        (
            self.take_stdin(),
            std::mem::replace(&mut self.stdout, Box::new(io::sink())),
            std::mem::replace(&mut self.stderr, Box::new(io::sink())),
        )
    }

    pub(crate) fn take_stdin(&mut self) -> impl Read + use<> {
        std::mem::replace(&mut self.stdin, Box::new(io::empty()))
    }

    /// Takes standard output for data. Status lines then go to standard error.
    pub(crate) fn take_stdout(&mut self) -> impl Write + use<> {
        self.id_only = true;
        std::mem::replace(&mut self.stdout, Box::new(io::sink()))
    }

    pub(crate) fn restore_stderr(&mut self, stderr: impl Write + Send + 'static) {
        self.stderr = Box::new(stderr);
    }

    /// Reads one line from standard input, without the line ending.
    pub(crate) fn read_line(&mut self) -> Result<String> {
        let mut bytes = Vec::new();
        let mut byte = [0];
        // A later program may read the same input, so do not read past the line.
        while bytes.len() < 4096 {
            match self.stdin.read(&mut byte) {
                Ok(0) => break,
                Ok(_) if byte[0] == b'\n' => break,
                Ok(_) => bytes.push(byte[0]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(read_failure(&error)),
            }
        }
        Ok(decode(&bytes)?.trim_end_matches('\r').to_owned())
    }

    /// Prompts for a secret on the terminal, without echo.
    pub(crate) fn read_hidden(&mut self, prompt: &str) -> Result<String> {
        let _echo_off = TerminalMode::without_echo();
        self.eprint(prompt);
        let line = self.read_line();
        self.eprintln("");
        line
    }

    /// Reads all of standard input as text.
    pub(crate) fn read_all(&mut self) -> Result<String> {
        decode(&self.read_bytes()?)
    }

    pub(crate) fn read_bytes(&mut self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut limited = (&mut self.stdin).take(MAX_INPUT_BYTES + 1);
        limited
            .read_to_end(&mut bytes)
            .map_err(|error| read_failure(&error))?;
        if limited.limit() == 0 {
            return Err(Failure::usage(format!(
                "standard input has more than {} MiB",
                MAX_INPUT_BYTES >> 20
            )));
        }
        Ok(bytes)
    }
}

fn decode(input: &[u8]) -> Result<String> {
    text::decode(input).ok_or_else(|| {
        Failure::failed("standard input is not valid text").hint("save the file as UTF-8")
    })
}

fn write_failure(error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::BrokenPipe {
        // The reader has exited, as in `fleet events | head`. That is not an error.
        return Failure::new(Exit::Done, "", "");
    }
    Failure::failed(format!("cannot write the result: {error}"))
}

fn read_failure(error: &io::Error) -> Failure {
    Failure::failed(format!("cannot read standard input: {error}"))
}

fn json_failure(failure: &Failure) -> impl Serialize + use<> {
    serde_json::json!({
        "error": {
            "exit_code": failure.exit.code(),
            "reason": failure.reason,
            "message": failure.message,
            "hint": failure.hint,
            "candidates": failure.candidates,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_input_is_an_error_with_a_remedy() {
        let error = decode(b"A=caf\xe9").unwrap_err();
        assert_eq!(error.hint.unwrap(), "save the file as UTF-8");
    }
}
