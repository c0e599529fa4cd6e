//! Waits for a goal and prints the progress.
//!
//! On a terminal, the pending conditions are shown in one line that is updated in place. In a pipe,
//! every change is a new line. With `-o json`, no progress is printed.

mod summary;

use std::collections::BTreeSet;

use fleet_proto::v1::progress_client::ProgressClient;
use fleet_proto::v1::{ProgressLine, ProgressOutcome, WaitRequest, WaitTarget};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use self::summary::Summary;
use crate::connection::Next;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{escape, to_the_second};
use crate::session::Session;

/// Waits until the goal is reached, and returns the last line.
///
/// # Errors
/// Exit code 1 if the goal can no longer be reached, or 6 on a timeout.
pub(crate) async fn wait(
    session: &mut Session,
    target: WaitTarget,
) -> Result<ProgressLine, Failure> {
    follow(session, target, Manner::Waiting).await
}

/// Waits for the end of a promotion. With `verbose` it prints the time, subject and text of every
/// step, as Convox does. Otherwise it prints a [`Summary`].
///
/// # Errors
/// As for [`wait`]. Ctrl-C, a lost connection and `--timeout` detach from the rollout with exit
/// code 6, and the hint shows `reattach`. The rollout continues.
pub(crate) async fn story(
    session: &mut Session,
    target: WaitTarget,
    rest: &str,
    verbose: bool,
) -> Result<ProgressLine, Failure> {
    let manner = if verbose {
        Manner::Story
    } else {
        Manner::Summary
    };
    let told = tokio::select! {
        told = follow(session, target, manner) => told,
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::new(
            Exit::TimedOut,
            "INTERRUPTED",
            "Detached. The deploy continues.",
        )),
    };
    told.map_err(|mut failure| {
        if failure.exit == Exit::TimedOut {
            failure.hint = Some(format!("to follow it: {rest}"));
        }
        failure
    })
}

/// Waits for a goal such as a build, and prints its log. Without `verbose` it shows only the last line,
/// below the current task.
///
/// # Errors
/// As [`wait`].
pub(crate) async fn log(
    session: &mut Session,
    target: WaitTarget,
    verbose: bool,
) -> Result<ProgressLine, Failure> {
    let manner = if verbose {
        Manner::Log
    } else {
        Manner::LastLine
    };
    follow(session, target, manner).await
}

/// How progress is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Manner {
    /// The pending conditions, on standard error.
    Waiting,
    /// Every step of a rollout, on standard output.
    Story,
    /// Every line of a build log, on standard output.
    Log,
    /// The last line of a build, below the current task.
    LastLine,
    Summary,
}

async fn follow(
    session: &mut Session,
    target: WaitTarget,
    manner: Manner,
) -> Result<ProgressLine, Failure> {
    let connection = session.connection().await?;
    let mut teller = Teller::new(session, manner, &target);
    let last = connection
        .follow(
            &mut teller,
            |teller: &Teller<'_>| {
                let mut target = target.clone();
                target.since_index = target.since_index.max(teller.resume_at());
                target.log_offset = teller.log_offset;
                WaitRequest {
                    target: Some(target),
                }
            },
            |channel, request| async move { ProgressClient::new(channel).wait(request).await },
            |teller, line: ProgressLine| {
                teller.tell(&line)?;
                Ok(if line.r#final {
                    Next::Stop(line)
                } else {
                    Next::More
                })
            },
        )
        .await;
    teller.stop();
    let line = last?;
    match line.outcome() {
        ProgressOutcome::Ok => Ok(line),
        ProgressOutcome::Timeout => Err(Failure::new(Exit::TimedOut, "TIMED_OUT", line.text)),
        ProgressOutcome::Failed | ProgressOutcome::Unspecified => {
            Err(Failure::new(Exit::Failed, "FAILED", line.text))
        }
    }
}

/// Prints progress lines and records where to resume a broken stream.
struct Teller<'a> {
    session: &'a mut Session,
    manner: Manner,
    bar: Option<ProgressBar>,
    /// The last log index received.
    seen: u64,
    told: String,
    /// The number of bytes of the build log received.
    log_offset: u64,
    /// The source and text of the printed steps. Each occurs once in a rollout.
    steps: BTreeSet<(String, String)>,
    summary: Summary,
}

impl<'a> Teller<'a> {
    fn new(session: &'a mut Session, manner: Manner, target: &WaitTarget) -> Self {
        let console = &session.console;
        let in_task = matches!(manner, Manner::LastLine | Manner::Summary);
        let bar = (console.errors_are_terminal && !console.is_json() && !in_task).then(spinner);
        Self {
            session,
            manner,
            bar,
            seen: 0,
            told: String::new(),
            log_offset: 0,
            steps: BTreeSet::new(),
            summary: Summary::new(target),
        }
    }

    /// Returns the index at which a new stream starts. One log entry can produce several steps, and
    /// only some may have arrived. So the last entry is requested again, and printed steps are
    /// skipped.
    fn resume_at(&self) -> u64 {
        match self.manner {
            Manner::Story => self.seen.saturating_sub(1),
            _ => self.seen,
        }
    }

    fn tell(&mut self, line: &ProgressLine) -> Result<(), Failure> {
        self.seen = self.seen.max(line.log_index);
        self.log_offset = self.log_offset.max(line.log_offset);
        // The last line of a failure is printed as the error message.
        let failed = line.r#final && line.outcome() != ProgressOutcome::Ok;
        match self.manner {
            Manner::Summary => self.summary.show(&mut self.session.console, line),
            _ if self.session.console.is_json() || failed => Ok(()),
            Manner::LastLine => {
                let console = &self.session.console;
                console.task_details(&[format!("  {:.76}", line.text)]);
                console.task_waits_for(Some(format!("{:.76}", line.text)));
                Ok(())
            }
            Manner::Story | Manner::Log => self.tell_step(line),
            Manner::Waiting => {
                self.tell_wait(line);
                Ok(())
            }
        }
    }

    /// Prints one step. Only a terminal shows the pending conditions between steps.
    fn tell_step(&mut self, line: &ProgressLine) -> Result<(), Failure> {
        if let Some(bar) = &self.bar {
            bar.set_message(escape(&waiting(line)));
        }
        if line.source.is_empty() {
            return Ok(());
        }
        let step = (line.source.clone(), line.text.clone());
        if self.manner == Manner::Story && !self.steps.insert(step) {
            return Ok(());
        }
        let text = match self.manner {
            Manner::Log => line.text.clone(),
            _ => stamped(line, &what_happened(line)),
        };
        match &self.bar {
            Some(bar) => bar.suspend(|| self.session.console.line(&text)),
            None => self.session.console.line(&text),
        }
    }

    fn tell_wait(&mut self, line: &ProgressLine) {
        let waits = waiting(line);
        if let Some(bar) = &self.bar {
            bar.set_message(escape(&waits));
            if !line.text.is_empty() && line.text != self.told {
                let text = stamped(line, &what_happened(line));
                bar.suspend(|| self.session.console.remark(&text));
            }
            self.told.clone_from(&line.text);
            return;
        }
        let text = if line.text.is_empty() {
            waits
        } else {
            what_happened(line)
        };
        if !text.is_empty() && text != self.told {
            self.session.console.remark(&stamped(line, &text));
            self.told = text;
        }
    }

    fn stop(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Returns the source of a line followed by its text.
fn what_happened(line: &ProgressLine) -> String {
    if line.source.is_empty() {
        line.text.clone()
    } else {
        format!("{} {}", line.source, line.text)
    }
}

fn stamped(line: &ProgressLine, text: &str) -> String {
    match to_the_second(line.at.as_ref()).as_str() {
        "" => text.to_owned(),
        at => format!("{at} {text}"),
    }
}

/// Returns the phase and the pending conditions as one line.
fn waiting(line: &ProgressLine) -> String {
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

fn spinner() -> ProgressBar {
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(std::time::Duration::from_millis(120));
    bar
}
