//! Shows the progress of a slow task, such as a build, in one line.
//!
//! On a terminal, a spinner with details below it is shown, and replaced by `TEXT... RESULT` when
//! the task ends. In a pipe, `TEXT...` is written at once and grows by a dot every few seconds, so
//! that output never stops for long.

use std::io::{self, LineWriter, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::bar::spinner;
use super::escape::escape;

const DOT_INTERVAL: Duration = Duration::from_secs(3);
/// In a pipe, a task's `wait_reason` is written once after this time.
const EXPLAIN_AFTER: Duration = Duration::from_secs(20);

const SPINNER_TEMPLATE: &str = "{prefix}... {spinner} {elapsed}{msg}";

type Stream = Box<dyn Write + Send>;

/// Shows one task at a time.
#[derive(Clone)]
pub(super) struct Tasks(Arc<Mutex<Screen>>);

struct Screen {
    /// The stream that shows the tasks.
    stream: Stream,
    terminal: bool,
    task: Option<Task>,
}

struct Task {
    text: String,
    started: Instant,
    spinner: Option<ProgressBar>,
    /// Whether the text was written and still lacks its newline.
    line_is_open: bool,
    wait_reason: Option<String>,
    wait_reason_printed: bool,
}

/// A writer for other output on the same screen. It suspends the task's line while it writes.
struct SharedWriter {
    tasks: Tasks,
    /// `None` selects the stream that shows the tasks.
    stream: Option<Stream>,
}

impl Tasks {
    /// Shows tasks on `status_stream`. Replaces both streams with a [`SharedWriter`], so that their
    /// output does not mix with the task's line.
    pub(super) fn attach(
        status_stream: &mut Stream,
        other_stream: &mut Stream,
        terminal: bool,
    ) -> Self {
        let take = |stream: &mut Stream| std::mem::replace(stream, Box::new(io::sink()));
        let tasks = Self(Arc::new(Mutex::new(Screen {
            stream: take(status_stream),
            terminal,
            task: None,
        })));
        let shared = |stream| {
            let tasks = tasks.clone();
            Box::new(LineWriter::new(SharedWriter { tasks, stream }))
        };
        *other_stream = shared(Some(take(other_stream)));
        *status_stream = shared(None);
        if !terminal {
            tokio::spawn(tick(Arc::downgrade(&tasks.0)));
        }
        tasks
    }

    pub(super) fn begin(&self, text: &str) {
        let mut screen = self.lock();
        let text = escape(text);
        screen.task = Some(Task {
            spinner: screen
                .terminal
                .then(|| spinner(SPINNER_TEMPLATE, Some(&text))),
            text,
            started: Instant::now(),
            line_is_open: false,
            wait_reason: None,
            wait_reason_printed: false,
        });
        if !screen.terminal {
            screen.append("");
        }
    }

    /// Replaces the lines below the spinner.
    pub(super) fn set_details(&self, lines: &[String]) {
        if let Some(spinner) = self.lock().task.as_ref().and_then(|t| t.spinner.as_ref()) {
            let lines = lines.iter().map(|line| format!("\n{}", escape(line)));
            spinner.set_message(lines.collect::<String>());
        }
    }

    pub(super) fn set_wait_reason(&self, reason: Option<String>) {
        if let Some(task) = &mut self.lock().task {
            task.wait_reason = reason;
        }
    }

    /// Ends the current task, if any, with `result`.
    pub(super) fn end(&self, result: &str) {
        let mut screen = self.lock();
        if let Some(spinner) = screen.task.as_mut().and_then(|task| task.spinner.take()) {
            spinner.finish_and_clear();
        }
        screen.append(&format!(" {result}\n"));
        screen.task = None;
    }

    fn lock(&self) -> MutexGuard<'_, Screen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Screen {
    /// Ignores write errors, because a closed pipe must not stop a deploy.
    fn append(&mut self, text: &str) {
        let Some(task) = &mut self.task else { return };
        if !std::mem::replace(&mut task.line_is_open, true) {
            let _ = write!(self.stream, "{}...", task.text);
        }
        let _ = self.stream.write_all(text.as_bytes());
        let _ = self.stream.flush();
    }
}

/// Appends dots to the current task's line. For a slow task, `wait_reason` replaces one dot.
async fn tick(screen: Weak<Mutex<Screen>>) {
    loop {
        tokio::time::sleep(DOT_INTERVAL).await;
        let Some(tasks) = screen.upgrade().map(Tasks) else {
            return;
        };
        let mut screen = tasks.lock();
        let slow_task = screen.task.as_mut();
        let slow_task = slow_task
            .filter(|task| !task.wait_reason_printed && task.started.elapsed() >= EXPLAIN_AFTER);
        let reason = slow_task.and_then(|task| {
            let reason = task.wait_reason.take()?;
            task.wait_reason_printed = true;
            Some(format!(" ({}) ", escape(&reason)))
        });
        screen.append(reason.as_deref().unwrap_or("."));
    }
}

impl Write for SharedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let screen = &mut *self.tasks.lock();
        let task = screen.task.as_mut();
        let spinner = task.as_ref().and_then(|task| task.spinner.clone());
        if task.is_some_and(|task| std::mem::take(&mut task.line_is_open)) {
            let _ = writeln!(screen.stream);
        }
        let stream = self.stream.as_mut().unwrap_or(&mut screen.stream);
        let mut write = || stream.write_all(bytes).and_then(|()| stream.flush());
        match spinner {
            Some(spinner) => spinner.suspend(write)?,
            None => write()?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Default)]
    struct Pipe(Arc<Mutex<Vec<u8>>>);

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_warning_during_a_task_gets_its_own_line() {
        let pipe = Pipe::default();
        let (mut lines, mut errors): (Stream, Stream) =
            (Box::new(pipe.clone()), Box::new(pipe.clone()));
        let tasks = Tasks::attach(&mut lines, &mut errors, false);
        tasks.begin("Building");
        writeln!(errors, "warning: large").unwrap();
        tasks.end("OK");
        tasks.end("ignored");
        writeln!(lines, "Release: R").unwrap();
        assert_eq!(
            String::from_utf8_lossy(&pipe.0.lock().unwrap()),
            "Building...\nwarning: large\nBuilding... OK\nRelease: R\n"
        );
    }
}
