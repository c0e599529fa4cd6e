//! Captures the output of a command while it runs.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::Child;
use tokio::sync::watch;

/// How long to wait for output. It is enough for a deploy during which a test kills a process.
const DEADLINE: Duration = Duration::from_secs(120);

/// Reads standard output and standard error continuously, so that the command never blocks on a
/// pipe.
#[derive(Debug)]
pub struct LiveOutput {
    out: watch::Receiver<String>,
    err: watch::Receiver<String>,
}

impl LiveOutput {
    /// Starts to capture a command that was spawned with both outputs piped.
    pub fn capture(command: &mut Child) -> Result<LiveOutput> {
        Ok(LiveOutput {
            out: read_lines(
                command
                    .stdout
                    .take()
                    .context("standard output is not piped")?,
            ),
            err: read_lines(
                command
                    .stderr
                    .take()
                    .context("standard error is not piped")?,
            ),
        })
    }

    /// Waits until standard output contains `text`. The error includes the output so far.
    pub async fn wait_for(&mut self, text: &str) -> Result<()> {
        let printed = self.out.wait_for(|out| out.contains(text));
        let outcome = match tokio::time::timeout(DEADLINE, printed).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(_)) => "the command exited without printing",
            Err(_) => "the command did not print",
        };
        Err(anyhow!("{outcome} {text:?}:\n{}", self.so_far()))
    }

    /// Waits for the end of standard output and returns it. The error includes the output so far.
    pub async fn wait_for_end(&mut self) -> Result<String> {
        let ended = async { while self.out.changed().await.is_ok() {} };
        match tokio::time::timeout(DEADLINE, ended).await {
            Ok(()) => Ok(self.out.borrow().clone()),
            Err(_) => Err(anyhow!("the command did not exit:\n{}", self.so_far())),
        }
    }

    /// Returns standard output, followed by standard error.
    pub fn so_far(&self) -> String {
        format!("{}{}", *self.out.borrow(), *self.err.borrow())
    }
}

fn read_lines(output: impl AsyncRead + Send + Unpin + 'static) -> watch::Receiver<String> {
    let (sender, receiver) = watch::channel(String::new());
    tokio::spawn(async move {
        let mut lines = BufReader::new(output).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            sender.send_modify(|text| {
                text.push_str(&line);
                text.push('\n');
            });
        }
    });
    receiver
}
