//! Runs `fleet` as a user would, and captures its output.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::process::{Child, Command};

use crate::wait;

// The exit codes of `fleet`.
pub const USAGE: i32 = 2;
pub const REFUSED: i32 = 3;
pub const NOT_FOUND: i32 = 4;
pub const UNREACHABLE: i32 = 5;

/// The timeout of a command that [`Cli::run`] runs, including one with `--wait`. It covers an
/// image build that shares the CPU with other scenarios.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(360);
/// Added to commands that must succeed, so that they survive a short stall of the machine. By
/// default, `fleet` reports the cluster as unreachable after two seconds.
const LONG_TIMEOUT_FLAG: [&str; 2] = ["--timeout", "350s"];

/// A user's shell: a home directory, a working directory and the variables that select a cluster.
#[derive(Debug, Clone)]
pub struct Cli {
    program: PathBuf,
    home: PathBuf,
    dir: PathBuf,
    stdin: PathBuf,
    variables: Vec<(String, String)>,
}

/// The result of one command.
#[derive(Debug, Clone)]
pub struct Output {
    pub command: String,
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
    pub took: Duration,
}

impl Cli {
    pub fn new(program: &Path, home: &Path) -> Cli {
        Cli {
            program: program.to_path_buf(),
            home: home.to_path_buf(),
            dir: home.to_path_buf(),
            stdin: PathBuf::from("/dev/null"),
            variables: Vec::new(),
        }
    }

    /// Returns a copy with another working directory.
    #[must_use]
    pub fn in_dir(&self, dir: &Path) -> Cli {
        Cli {
            dir: dir.to_path_buf(),
            ..self.clone()
        }
    }

    /// Returns a copy with a file as standard input.
    #[must_use]
    pub fn with_stdin(&self, file: &Path) -> Cli {
        Cli {
            stdin: file.to_path_buf(),
            ..self.clone()
        }
    }

    /// Returns a copy with one more environment variable.
    #[must_use]
    pub fn with_env(&self, name: &str, value: &str) -> Cli {
        let mut other = self.clone();
        other
            .variables
            .retain(|(existing_name, _)| existing_name != name);
        other.variables.push((name.to_owned(), value.to_owned()));
        other
    }

    /// Returns the added environment variables.
    pub fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.variables
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Runs a command with any exit code. Fails only if the command cannot be started or times out.
    pub async fn run(&self, arguments: &[&str]) -> Result<Output> {
        let began = Instant::now();
        let command = format!("fleet {}", arguments.join(" "));
        let child = self.command(arguments)?.output();
        let output = tokio::time::timeout(COMMAND_TIMEOUT, child)
            .await
            .with_context(|| format!("`{command}` did not end within {COMMAND_TIMEOUT:?}"))?
            .with_context(|| format!("running `{command}`"))?;
        Ok(Output {
            command,
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            took: began.elapsed(),
        })
    }

    /// Runs a command that must succeed.
    pub async fn ok(&self, arguments: &[&str]) -> Result<Output> {
        let output = match arguments.contains(&LONG_TIMEOUT_FLAG[0]) {
            true => self.run(arguments).await?,
            false => self.run(&[&LONG_TIMEOUT_FLAG, arguments].concat()).await?,
        };
        ensure!(output.code == 0, "{output}");
        Ok(output)
    }

    /// Like [`Self::ok`], for arguments that single spaces separate. Returns the trimmed output.
    pub async fn line(&self, line: &str) -> Result<String> {
        Ok(self
            .ok(&Vec::from_iter(line.split(' ')))
            .await?
            .stdout
            .trim()
            .to_owned())
    }

    /// Like [`Self::ok`], but adds `-o json` and parses the output.
    pub async fn json(&self, arguments: &[&str]) -> Result<serde_json::Value> {
        self.ok(&[arguments, &["-o", "json"]].concat())
            .await?
            .json()
    }

    /// Repeats a command until it succeeds, for example during an election.
    pub async fn retry(&self, arguments: &[&str]) -> Result<Output> {
        wait::until("a command to succeed", async || self.ok(arguments).await).await
    }

    /// Repeats a command until it reports that the cluster is unreachable.
    pub async fn wait_until_unreachable(&self, arguments: &[&str]) -> Result<Output> {
        let attempt = async || self.expect_failure(UNREACHABLE, &[], arguments).await;
        wait::until("the cluster to be unreachable", attempt).await
    }

    /// Runs a command that must exit with `code` and print every text in `expected_messages` on
    /// standard error.
    pub async fn expect_failure(
        &self,
        code: i32,
        expected_messages: &[&str],
        arguments: &[&str],
    ) -> Result<Output> {
        let output = self.run(arguments).await?;
        ensure!(output.code == code, "exit code {code} expected: {output}");
        for words in expected_messages {
            ensure!(
                output.stderr.contains(words),
                "no {words:?} on standard error: {output}"
            );
        }
        Ok(output)
    }

    /// Starts a command without waiting for it.
    pub fn spawn(&self, arguments: &[&str]) -> Result<Child> {
        let command = format!("fleet {}", arguments.join(" "));
        self.command(arguments)?
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting `{command}`"))
    }

    /// Returns the command, for callers that set its standard streams.
    pub fn command(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(&self.program);
        command
            .args(arguments)
            .current_dir(&self.dir)
            .env("HOME", &self.home)
            .env("XDG_CONFIG_HOME", self.home.join(".config"))
            .env("TZ", "UTC")
            .env_remove("FLEET_APP")
            .envs(self.variables.iter().map(|(name, value)| (name, value)))
            .stdin(std::fs::File::open(&self.stdin)?)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Ok(command)
    }
}

impl Output {
    /// Parses standard output.
    pub fn json(&self) -> Result<serde_json::Value> {
        serde_json::from_str(&self.stdout).with_context(|| self.to_string())
    }
}

impl std::fmt::Display for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(
            f,
            "`{}` ended with {} after {:?}",
            self.command, self.code, self.took
        )?;
        writeln!(f, "stdout: {}", self.stdout.trim_end())?;
        write!(f, "stderr: {}", self.stderr.trim_end())
    }
}
