//! Captures the output of a command while it runs.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::Child;
use tokio::sync::watch;

/// The deadline for a short rollout during which a process is killed.
const PATIENCE: Duration = Duration::from_secs(120);

/// Reads standard output and standard error continuously, so that the command never blocks on a
/// pipe.
#[derive(Debug)]
pub struct Told {
    out: watch::Receiver<String>,
    err: watch::Receiver<String>,
}

impl Told {
    /// Starts to capture a command that was spawned with both outputs piped.
    pub fn by(command: &mut Child) -> Result<Told> {
        Ok(Told {
            out: hear(command.stdout.take().context("it has a standard output")?),
            err: hear(command.stderr.take().context("it has a standard error")?),
        })
    }

    /// Waits until standard output contains `text`. The error includes the output so far.
    pub async fn until(&mut self, text: &str) -> Result<()> {
        let said = self.out.wait_for(|out| out.contains(text));
        let outcome = match tokio::time::timeout(PATIENCE, said).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(_)) => "it ended before it said",
            Err(_) => "it does not say",
        };
        Err(anyhow!("{outcome} {text:?}:\n{}", self.so_far()))
    }

    /// Waits for the end of standard output and returns it. The error includes the output so far.
    pub async fn to_the_end(&mut self) -> Result<String> {
        let ended = async { while self.out.changed().await.is_ok() {} };
        match tokio::time::timeout(PATIENCE, ended).await {
            Ok(()) => Ok(self.out.borrow().clone()),
            Err(_) => Err(anyhow!("it does not end:\n{}", self.so_far())),
        }
    }

    /// Returns standard output, followed by standard error.
    pub fn so_far(&self) -> String {
        format!("{}{}", *self.out.borrow(), *self.err.borrow())
    }
}

fn hear(output: impl AsyncRead + Send + Unpin + 'static) -> watch::Receiver<String> {
    let (told, heard) = watch::channel(String::new());
    tokio::spawn(async move {
        let mut lines = BufReader::new(output).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            told.send_modify(|text| {
                text.push_str(&line);
                text.push('\n');
            });
        }
    });
    heard
}
