//! An OpenSSH client with its own key and configuration.

use std::path::PathBuf;
use std::process::{Output, Stdio};

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

use crate::cli::Cli;
use crate::cluster::Cluster;
use crate::{programs, wait};

/// Shell functions that make `ssh`, `scp` and `sftp` use the client's configuration file.
const FUNCTIONS: &str = r#"
ssh() { command ssh -F config "$@"; }
scp() { command scp -F config "$@"; }
sftp() { command sftp -F config "$@"; }
"#;

/// An OpenSSH client. Its configuration names the nodes `node0`, `node1` and so on, and accepts
/// only the host key that `fleet key host` prints.
pub struct SshClient {
    /// Contains `config`, `key` and `key.pub`.
    pub dir: PathBuf,
    /// A `fleet` client whose commands get the public key as standard input.
    pub cli: Cli,
}

impl SshClient {
    /// Returns whether OpenSSH is installed. Skips the test if not.
    pub fn available() -> bool {
        let installed = programs::installed("sftp").is_some();
        if !installed {
            fleet_testing::skip("OpenSSH's client is not installed");
        }
        installed
    }

    /// Generates a key and adds it with these options of `fleet key add`.
    pub async fn add(cluster: &Cluster, name: &str, options: &[&str]) -> Result<Self> {
        let client = Self::generate(cluster, name, "-t ed25519").await?;
        client
            .cli
            .ok(&[&["key", "add"], options, &[name]].concat())
            .await?;
        Ok(client)
    }

    /// Generates a key with these options of `ssh-keygen`.
    pub async fn generate(cluster: &Cluster, name: &str, options: &str) -> Result<Self> {
        let dir = cluster.path().join(format!("ssh-{name}"));
        std::fs::create_dir(&dir)?;
        let host_key = cluster.cli.ok(&["key", "host"]).await?.stdout;
        std::fs::write(dir.join("known_hosts"), format!("fleet {host_key}"))?;
        let mut config = format!(
            "BatchMode yes\nIdentitiesOnly yes\nIdentityAgent none\nIdentityFile {0}/key\n\
             HostKeyAlias fleet\nStrictHostKeyChecking yes\nUserKnownHostsFile {0}/known_hosts\n",
            dir.display()
        );
        for (index, node) in cluster.nodes.iter().enumerate() {
            let (address, port) = (node.ssh().ip(), node.ssh().port());
            config += &format!("Host node{index}\nHostName {address}\nPort {port}\n");
        }
        std::fs::write(dir.join("config"), config)?;
        let cli = cluster.cli.with_stdin(&dir.join("key.pub"));
        let client = Self { dir, cli };
        client
            .ok(&format!("ssh-keygen -q -N '' -f key {options}"))
            .await?;
        Ok(client)
    }

    /// Returns the value for `GIT_SSH_COMMAND`.
    pub fn ssh_command(&self) -> String {
        format!("ssh -F {}/config", self.dir.display())
    }

    /// Returns a command that runs a bash script in which `ssh`, `scp` and `sftp` use this
    /// configuration.
    pub fn script(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command
            .args(["-eo", "pipefail", "-c", &format!("{FUNCTIONS}{script}")])
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    /// Runs a script that must succeed, and returns its standard output.
    pub async fn ok(&self, script: &str) -> Result<String> {
        let output = self.run(script).await?;
        ensure!(output.status.success(), "{script}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a script that must exit with `code` and print `error`.
    pub async fn fails(&self, script: &str, code: i32, error: &str) -> Result<()> {
        let output = self.run(script).await?;
        let printed = String::from_utf8_lossy(&output.stderr).contains(error);
        ensure!(
            printed && output.status.code() == Some(code),
            "{script}: expected {code} and {error:?}: {output:?}"
        );
        Ok(())
    }

    async fn run(&self, script: &str) -> Result<Output> {
        let output =
            tokio::time::timeout(3 * wait::DEFAULT_DEADLINE, self.script(script).output()).await;
        Ok(output.with_context(|| format!("{script}: did not end"))??)
    }
}
