//! What the benchmark compares fleet with: two servers under Patroni, two plain ones, and one with pgBackRest.

use std::{
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Command, Stdio},
};

use anyhow::{Result, ensure};
use serde_json::json;

use super::{TABLE, programs};
use crate::{
    etcd::Etcd,
    faults::Frozen,
    images::DEADLINE,
    ports::PortBlock,
    process,
    programs::{KillOnDrop, run},
    wait,
};

/// Two servers on loopback, which run as the user `postgres`.
pub(super) struct Pair {
    root: tempfile::TempDir,
    ports: [PortBlock; 2],
    children: Vec<KillOnDrop>,
}

impl Pair {
    fn new() -> Result<Self> {
        let pair = Self {
            root: tempfile::tempdir()?,
            ports: [PortBlock::reserve()?, PortBlock::reserve()?],
            children: Vec::new(),
        };
        std::fs::set_permissions(pair.root.path(), std::fs::Permissions::from_mode(0o700))?;
        for index in 0..2 {
            std::fs::create_dir(pair.dir(index))?;
        }
        run(Command::new("chown")
            .args(["-R", "postgres"])
            .arg(pair.root.path()))?;
        Ok(pair)
    }

    /// The second server is the synchronous standby of the first.
    pub(super) async fn plain() -> Result<Self> {
        let mut pair = Self::new()?;
        run(pair
            .command(0, "initdb")
            .args(["-D", "data", "--auth=trust"]))?;
        // Clients use TLS, as fleet's do between nodes. The standby does not.
        let certificate = "req -x509 -newkey ed25519 -nodes -subj /CN=plain \
                           -keyout data/server.key -out data/server.crt";
        run(pair.command(0, "openssl").args(certificate.split(' ')))?;
        for index in 0..2 {
            if index == 1 {
                let source = pair.url(0) + "?sslmode=disable";
                run(pair
                    .command(1, "pg_basebackup")
                    .args(["-D", "data", "-R", "-c", "fast", "-d", &source]))?;
            }
            let port = pair.ports[index].api().port().to_string();
            pair.spawn(
                index,
                "postgres",
                &[
                    "-D",
                    "data",
                    "-p",
                    &port,
                    "-k",
                    ".",
                    "--ssl=on",
                    "--synchronous_standby_names=*",
                ],
            )?;
            wait::until("a plain server", async || sql(&pair.url(index), "SELECT")).await?;
        }
        pair.until_replicating().await?;
        Ok(pair)
    }

    /// Starts only the first server, which archives with pgBackRest. `options` describe its repository.
    pub(super) async fn with_pgbackrest(options: &str) -> Result<Self> {
        let mut pair = Self::new()?;
        run(pair
            .command(0, "initdb")
            .args(["-D", "data", "--auth=trust"]))?;
        let (dir, port) = (
            pair.dir(0).display().to_string(),
            pair.ports[0].api().port(),
        );
        let configuration = format!(
            "[global]\n{options}\nlock-path={dir}\nlog-path={dir}\nspool-path={dir}\n\
             [main]\npg1-path={dir}/data\npg1-port={port}\npg1-socket-path={dir}\n"
        );
        std::fs::write(pair.dir(0).join("backrest.conf"), configuration)?;
        pair.start_first("true").await?;
        Ok(pair)
    }

    pub(super) fn pgbackrest(&self, arguments: &[&str]) -> Result<String> {
        let configuration = format!("--config={}/backrest.conf", self.dir(0).display());
        run(self
            .command(0, "pgbackrest")
            .args([&configuration, "--stanza=main"])
            .args(arguments))
    }

    /// Starts the first server, and waits until it accepts writes.
    pub(super) async fn start_first(&mut self, archive_command: &str) -> Result<()> {
        let (dir, port) = (
            self.dir(0).display().to_string(),
            self.ports[0].api().port().to_string(),
        );
        let archive = format!("--archive_command={}", archive_command.replace("DIR", &dir));
        self.spawn(
            0,
            "postgres",
            &[
                "-D",
                "data",
                "-p",
                &port,
                "-k",
                &dir,
                "--archive_mode=on",
                &archive,
            ],
        )?;
        let is_writable = async || sql(&self.url(0), "SELECT txid_current()");
        wait::until_within("a plain server", DEADLINE * 30, is_writable)
            .await
            .map(drop)
    }

    pub(super) fn stop_first(&self) -> Result<()> {
        run(self
            .command(0, "pg_ctl")
            .args(["-D", "data", "--timeout=600", "stop"]))
        .map(drop)
    }

    pub(super) fn delete_first(&self) -> Result<()> {
        Ok(std::fs::remove_dir_all(self.dir(0).join("data"))?)
    }

    /// Sets only the names, addresses and accounts. All timers have their defaults.
    pub(super) async fn patroni(etcd: &Etcd, scope: &str) -> Result<Self> {
        let mut pair = Self::new()?;
        for index in 0..2 {
            let (address, api) = (pair.ports[index].api(), pair.ports[index].http());
            let account = |name| json!({"username": name, "password": "unused"});
            let configuration = json!({
                "scope": scope,
                "name": format!("server{index}"),
                "etcd3": {"hosts": etcd.addresses()},
                "restapi": {"listen": api, "connect_address": api},
                "bootstrap": {"dcs": {"postgresql": {}}, "initdb": [{"auth": "trust"}]},
                "watchdog": {"mode": "off"},
                "postgresql": {
                    "listen": address,
                    "connect_address": address,
                    "data_dir": pair.dir(index).join("data"),
                    "pgpass": pair.dir(index).join("pgpass"),
                    "parameters": {"unix_socket_directories": "."},
                    "authentication": {"superuser": account("postgres"), "replication": account("replicator")},
                },
            });
            std::fs::write(
                pair.dir(index).join("patroni.yml"),
                configuration.to_string(),
            )?;
            pair.spawn(index, "patroni", &["patroni.yml"])?;
        }
        sql(&pair.url(pair.until_replicating().await?), TABLE)?;
        Ok(pair)
    }

    /// Returns the index of the primary.
    pub(super) async fn until_replicating(&self) -> Result<usize> {
        let query = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND replay_lsn IS NOT NULL";
        wait::until_within("a standby", DEADLINE, async || {
            let streams = |index| sql(&self.url(index), query).is_ok_and(|it| it.trim() == "1");
            let first = streams(0);
            ensure!(first || streams(1), "neither server has one");
            Ok(usize::from(!first))
        })
        .await
    }

    pub(super) fn kill(&self, index: usize) {
        let paused = Vec::from_iter(
            process::of_node(&self.dir(index))
                .into_iter()
                .flat_map(Frozen::new),
        );
        for frozen in &paused {
            drop(frozen.process.kill());
        }
    }

    pub(super) fn port(&self, index: usize) -> u16 {
        self.ports[index].api().port()
    }

    pub(super) fn url(&self, index: usize) -> String {
        format!("postgres://postgres@{}/postgres", self.ports[index].api())
    }

    /// Leads to the server that accepts writes, without the delay of a proxy.
    pub(super) fn primary_url(&self) -> String {
        let [first, second] = self.ports.each_ref().map(PortBlock::api);
        format!("postgres://postgres@{first},{second}/postgres?target_session_attrs=read-write")
    }

    fn dir(&self, index: usize) -> PathBuf {
        self.root.path().join(index.to_string())
    }

    fn command(&self, index: usize, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        command
            .args([
                "--reuid=postgres",
                "--regid=postgres",
                "--clear-groups",
                program,
            ])
            .current_dir(self.dir(index));
        command
            .env_clear()
            .env("PATH", format!("{}:/usr/bin", programs().display()))
            .env("LANG", "C.UTF-8");
        command
    }

    fn spawn(&mut self, index: usize, program: &str, arguments: &[&str]) -> Result<()> {
        let child = self
            .command(index, program)
            .args(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        self.children.push(KillOnDrop(child));
        Ok(())
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.children
            .iter_mut()
            .for_each(|child| drop(child.0.kill()));
        (0..2).for_each(|index| self.kill(index));
    }
}

pub(super) fn sql(url: &str, text: &str) -> Result<String> {
    run(Command::new(programs().join("psql")).args([url, "-XAtc", text]))
}
