//! Waits until the cluster reaches a goal, such as a finished build or rollout, and prints the
//! progress.
//!
//! On a terminal, the pending conditions are shown in one line that is updated in place. In a pipe,
//! every change is a new line. With `-o json`, no progress is printed.

mod summary;

use std::collections::BTreeSet;

use fleet_proto::v1::progress_client::ProgressClient;
use fleet_proto::v1::{ProgressLine, ProgressOutcome, WaitRequest, WaitTarget};
use indicatif::ProgressBar;

use self::summary::Summary;
use crate::connection::Next;
use crate::exit::Exit;
use crate::failure::{Failure, Result, target_flags};
use crate::output::{Time, escape, spinner};
use crate::session::Session;
use crate::view::BalancerList;

/// Waits until the goal is reached, and returns the final progress message.
///
/// # Errors
/// Exit code 1 if the goal can no longer be reached, or 6 on a timeout.
pub(crate) async fn wait(session: &mut Session, target: WaitTarget) -> Result<ProgressLine> {
    follow(session, target, Style::Waiting).await
}

/// Runs `waiting`. If the user has not asked to wait, Ctrl-C ends it with exit code 6 and a message,
/// because it would otherwise seem to cancel the change.
pub(crate) async fn detachable<T>(
    is_unasked: bool,
    waiting: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        result = waiting => result,
        Ok(()) = tokio::signal::ctrl_c(), if is_unasked => {
            let message = "Detached. The change continues.";
            Err(Failure::interrupted(message).hint("to see its state: fleet status"))
        }
    }
}

/// Waits for the end of a promotion (a rolling update to a release). With `verbose` it prints the
/// time, source and text of every step. Otherwise it prints a [`Summary`].
///
/// # Errors
/// As for [`wait`]. Ctrl-C, a lost connection and `--timeout` end the wait with exit code 6, and
/// the hint shows the command that resumes waiting. The rollout continues.
pub(crate) async fn rollout(
    session: &mut Session,
    target: WaitTarget,
    verbose: bool,
) -> Result<ProgressLine> {
    // Not `releases promote`, which would start the release again if it has been rolled back since.
    let flags = target_flags(&target.environment, &target.app);
    let style = if verbose {
        Style::Steps
    } else {
        Style::Summary
    };
    let result = tokio::select! {
        result = follow(session, target, style) => result,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::interrupted("Detached. The deploy continues."))
        }
    };
    let hint = format!("to follow it: fleet apps wait{flags}");
    result.map_err(|failure| failure.hint_for(Exit::TimedOut, hint))
}

/// Waits for a goal such as a build, and prints its log. Without `verbose` it shows only the last
/// line, below the current task (a status line such as `Building...`).
///
/// # Errors
/// As [`wait`].
pub(crate) async fn log(
    session: &mut Session,
    target: WaitTarget,
    verbose: bool,
) -> Result<ProgressLine> {
    let style = if verbose { Style::Log } else { Style::LastLine };
    follow(session, target, style).await
}

/// Reports on standard error that `build` waits for a worker, unless `reason` is empty.
pub(crate) fn note_queued(session: &mut Session, build: &str, reason: &str) {
    if !reason.is_empty() && !session.console.is_json() {
        let note = format!("note: {build} is queued: {reason}");
        session.console.eprintln(&escape(&note));
    }
}

/// How progress is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    /// The pending conditions, on standard error.
    Waiting,
    /// Every step of a rollout, on standard output.
    Steps,
    /// Every line of a build log, on standard output.
    Log,
    /// The last line of a build, below the current task.
    LastLine,
    /// A few lines about the whole promotion.
    Summary,
}

async fn follow(session: &mut Session, target: WaitTarget, style: Style) -> Result<ProgressLine> {
    let connection = session.connection().await?;
    let mut printer = Printer::new(session, style, &target);
    let request = WaitRequest {
        target: Some(target),
    };
    let receive = |request: &mut WaitRequest, line: ProgressLine| {
        printer.print(&line)?;
        printer.warn(&line);
        printer.set_resume_position(request.target.get_or_insert_default(), &line);
        Ok(match line.r#final {
            true => Next::Stop(line),
            false => Next::More,
        })
    };
    let last = connection
        .follow(ProgressClient::wait, request, receive)
        .await;
    printer.bar.finish_and_clear();
    let line = last?;
    if let (ProgressOutcome::Ok, Some(rollout)) = (line.outcome(), &line.rollout) {
        for note in BalancerList::new(&rollout.balancers).notes() {
            session.console.eprintln(&note);
        }
    }
    match line.outcome() {
        ProgressOutcome::Ok => Ok(line),
        ProgressOutcome::Timeout => Err(Failure::timed_out(line.text)),
        ProgressOutcome::Failed | ProgressOutcome::Unspecified => Err(Failure::failed(line.text)),
    }
}

/// Prints progress lines in one [`Style`].
struct Printer<'a> {
    session: &'a mut Session,
    style: Style,
    /// Hidden unless `has_spinner` is set.
    bar: ProgressBar,
    has_spinner: bool,
    /// The last printed text, to suppress repetitions.
    last_text: String,
    /// The source and text of the steps printed so far, to skip duplicates after a reconnect.
    printed_steps: BTreeSet<(String, String)>,
    printed_warnings: BTreeSet<String>,
    summary: Summary,
    was_queued: bool,
}

impl<'a> Printer<'a> {
    fn new(session: &'a mut Session, style: Style, target: &WaitTarget) -> Self {
        let is_below_task = matches!(style, Style::LastLine | Style::Summary);
        let has_spinner = session.console.is_interactive() && !is_below_task;
        let bar = has_spinner.then(|| spinner("{spinner} {wide_msg}", None));
        Self {
            session,
            style,
            bar: bar.unwrap_or_else(ProgressBar::hidden),
            has_spinner,
            last_text: String::new(),
            printed_steps: BTreeSet::new(),
            printed_warnings: BTreeSet::new(),
            summary: Summary::new(target),
            was_queued: false,
        }
    }

    /// Advances `target` past `line`, for a stream that must be reopened.
    fn set_resume_position(&self, target: &mut WaitTarget, line: &ProgressLine) {
        let index = match self.style {
            // One Raft log entry can produce several steps, of which only some may have arrived. So
            // the entry is requested again, and `printed_steps` suppresses the repeated ones.
            Style::Steps => line.log_index.saturating_sub(1),
            _ => line.log_index,
        };
        target.since_index = target.since_index.max(index);
        target.log_offset = target.log_offset.max(line.log_offset);
    }

    fn print(&mut self, line: &ProgressLine) -> Result {
        // The last line of a failure is printed as the error message.
        let failed = line.r#final && line.outcome() != ProgressOutcome::Ok;
        if line.phase == "queued" && !std::mem::replace(&mut self.was_queued, true) {
            let note = || note_queued(self.session, "the build", &line.text);
            self.bar.suspend(note);
        }
        match self.style {
            Style::Summary => self.summary.show(&mut self.session.console, line),
            _ if self.session.console.is_json() || failed => Ok(()),
            // The text has a remedy, which must not be cut off.
            Style::LastLine if line.phase == "blocked" => {
                self.print_pending(line);
                Ok(())
            }
            Style::LastLine => {
                let console = &self.session.console;
                console.task_details(&[format!("  {:.76}", line.text)]);
                console.set_task_wait_reason(Some(format!("{:.76}", line.text)));
                Ok(())
            }
            Style::Steps | Style::Log => self.print_step(line),
            Style::Waiting => {
                self.print_pending(line);
                Ok(())
            }
        }
    }

    fn warn(&mut self, line: &ProgressLine) {
        // After a failure with `-o json`, standard error must have only the error.
        if self.session.console.is_json() && line.outcome() != ProgressOutcome::Ok {
            return;
        }
        let all = line.rollout.iter().flat_map(|it| &it.all_warnings);
        for warning in all.filter(|it| self.printed_warnings.insert(it.to_string())) {
            self.bar.suspend(|| self.session.console.warn(warning));
        }
    }

    /// Prints one step, which is a line with a `source`. Only a terminal shows the pending
    /// conditions between steps.
    fn print_step(&mut self, line: &ProgressLine) -> Result {
        self.bar.set_message(escape(&pending(line)));
        if line.source.is_empty() {
            return Ok(());
        }
        let step = (line.source.clone(), line.text.clone());
        if self.style == Style::Steps && !self.printed_steps.insert(step) {
            return Ok(());
        }
        let text = match self.style {
            Style::Log => line.text.clone(),
            _ => with_time(line, &source_and_text(line)),
        };
        self.bar.suspend(|| self.session.console.line(&text))
    }

    fn print_pending(&mut self, line: &ProgressLine) {
        let pending_text = pending(line);
        if self.has_spinner {
            self.bar.set_message(escape(&pending_text));
            if !line.text.is_empty() && line.text != self.last_text {
                let text = with_time(line, &source_and_text(line));
                self.bar.suspend(|| self.session.console.eprintln(&text));
            }
            self.last_text.clone_from(&line.text);
            return;
        }
        let text = if line.text.is_empty() {
            pending_text
        } else {
            source_and_text(line)
        };
        if !text.is_empty() && text != self.last_text {
            self.session.console.eprintln(&with_time(line, &text));
            self.last_text = text;
        }
    }
}

/// Returns the source of a line, such as `system/web`, followed by its text.
fn source_and_text(line: &ProgressLine) -> String {
    if line.source.is_empty() {
        line.text.clone()
    } else {
        format!("{} {}", line.source, line.text)
    }
}

fn with_time(line: &ProgressLine, text: &str) -> String {
    match Time(line.at).to_the_second().as_str() {
        "" => text.to_owned(),
        at => format!("{at} {text}"),
    }
}

/// Returns the phase and the pending conditions as one line.
fn pending(line: &ProgressLine) -> String {
    let mut parts = Vec::new();
    if !line.phase.is_empty() {
        parts.push(line.phase.clone());
    }
    if line.total > 0 {
        parts.push(format!("{}/{}", line.done, line.total));
    }
    parts.extend(line.waiting_for.iter().cloned());
    parts.join(", ")
}
