//! Writes to the cluster during a fault, and checks that no acknowledged write is lost.

use anyhow::{Result, ensure};

use crate::cli::Cli;
use crate::workload::RunningLoad;

/// A sequence of writes with unique names. By default, each write creates an app.
#[derive(Debug, Default)]
pub struct Writes {
    /// If set, each write sets a variable of this app instead.
    app: Option<&'static str>,
    attempts: usize,
    acknowledged: Vec<String>,
}

impl Writes {
    /// Returns writes that set variables of `app`.
    pub fn variables_of(app: &'static str) -> Writes {
        Writes {
            app: Some(app),
            ..Writes::default()
        }
    }

    /// Attempts one write, and records it if it is acknowledged.
    pub async fn write(&mut self, cli: &Cli) -> Result<()> {
        self.attempts += 1;
        let (value, command) = match self.app {
            None => (
                format!("write-{:04}", self.attempts),
                vec!["apps", "create"],
            ),
            Some(_) => (format!("V{}=set", self.attempts), vec!["env", "set"]),
        };
        cli.ok(&[command, vec![&value], self.app_flag()].concat())
            .await?;
        self.acknowledged.push(value);
        Ok(())
    }

    /// Attempts one write per 50 requests of `load`, until the future is dropped.
    pub async fn write_during(&mut self, cli: &Cli, load: &RunningLoad) -> Result<()> {
        loop {
            // Writes may fail during the fault.
            drop(self.write(cli).await);
            load.wait_for_requests(50).await?;
        }
    }

    /// Checks that at least one write was acknowledged, and that all of them are stored.
    pub async fn check(&self, cli: &Cli) -> Result<()> {
        ensure!(!self.acknowledged.is_empty(), "no write was acknowledged");
        let list = if self.app.is_some() { "env" } else { "apps" };
        let stored = cli
            .ok(&[vec![list], self.app_flag()].concat())
            .await?
            .stdout;
        for value in &self.acknowledged {
            ensure!(stored.contains(value), "{value} was lost:\n{stored}");
        }
        Ok(())
    }

    fn app_flag(&self) -> Vec<&str> {
        self.app.into_iter().flat_map(|app| ["-a", app]).collect()
    }
}
