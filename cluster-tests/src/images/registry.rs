//! A `docker-registry` process on loopback.

use std::fs::File;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use serde_json::json;
use tempfile::TempDir;

use super::{DEADLINE, base_image};
use crate::cluster::Cluster;
use crate::ports::PortBlock;
use crate::programs::{KillOnDrop, run};
use crate::wait;

/// bcrypt of [`Registry::PASSWORD`].
const PASSWORD_HASH: &str = "$2b$04$IZV8Ybvr0t6ARk3BUBTo7uxS1BFOaj2ZJh5SmXWYsIkENCqg7bDBa";

/// Runs until it is dropped.
#[derive(Debug)]
pub struct Registry {
    _process: KillOnDrop,
    ports: PortBlock,
    dir: TempDir,
}

impl Registry {
    pub const USER: &str = "tester";
    pub const PASSWORD: &str = "correct-horse";

    /// Starts an empty registry that needs no login.
    pub async fn start() -> Result<Registry> {
        Self::spawn(false).await
    }

    /// Starts an empty registry that requires [`Self::USER`] and [`Self::PASSWORD`].
    pub async fn start_private() -> Result<Registry> {
        Self::spawn(true).await
    }

    /// Starts a registry with one base image, and makes it the cluster's mirror of Docker Hub.
    pub async fn start_mirror(cluster: &Cluster, base: &str) -> Result<Registry> {
        let registry = Self::start().await?;
        registry.add_base(base)?;
        let address = registry.address().to_string();
        cluster
            .cli
            .ok(&["registries", "add", "docker.io", "--mirror", &address])
            .await?;
        Ok(registry)
    }

    async fn spawn(private: bool) -> Result<Registry> {
        let (dir, ports) = (tempfile::tempdir()?, PortBlock::reserve()?);
        let mut config = json!({
            "version": "0.1",
            "http": {"addr": ports.http().to_string()},
            "storage": {"filesystem": {"rootdirectory": dir.path()}},
        });
        if private {
            let users = dir.path().join("htpasswd");
            std::fs::write(&users, format!("{}:{PASSWORD_HASH}\n", Self::USER))?;
            config["auth"] = json!({"htpasswd": {"realm": "test", "path": users}});
        }
        std::fs::write(dir.path().join("config.yml"), config.to_string())?;
        let process = Command::new("docker-registry")
            .args(["serve", "config.yml"])
            .current_dir(dir.path())
            .stdout(File::create(dir.path().join("access.log"))?)
            .stderr(Stdio::null())
            .spawn()
            .context("starting docker-registry")?;
        let registry = Registry {
            _process: KillOnDrop(process),
            ports,
            dir,
        };
        wait::until_within("the registry to listen", DEADLINE, async || {
            Ok(tokio::net::TcpStream::connect(registry.address()).await?)
        })
        .await?;
        Ok(registry)
    }

    pub fn address(&self) -> SocketAddr {
        self.ports.http()
    }

    /// Pushes a [base image](base_image) and returns its full reference.
    pub fn add_base(&self, name: &str) -> Result<String> {
        self.add_as(name, &format!("library/{name}"))
    }

    /// Like [`Self::add_base`], under any repository and tag.
    pub fn add_as(&self, name: &str, path: &str) -> Result<String> {
        let reference = format!("{}/{path}", self.address());
        run(Command::new("skopeo")
            .args([
                "copy",
                "--dest-tls-verify=false",
                &Self::login_option("--dest-creds"),
            ])
            .arg(format!("dir:{}", base_image(name)?.display()))
            .arg(format!("docker://{reference}")))?;
        Ok(reference)
    }

    /// Returns the digest of each blob that was downloaded from a repository, once per download.
    pub fn downloads(&self, repository: &str) -> Result<Vec<String>> {
        let log = std::fs::read_to_string(self.dir.path().join("access.log"))?;
        let request = format!("\"GET /v2/{repository}/blobs/");
        let digests = log.lines().filter_map(|line| {
            let (digest, _) = line.split_once(&request)?.1.split_once(" HTTP/1.1\" 20")?;
            Some(digest.to_owned())
        });
        Ok(digests.collect())
    }

    /// Returns the command-line option `name` with the user and the password as its value.
    pub(super) fn login_option(name: &str) -> String {
        format!("{name}={}:{}", Self::USER, Self::PASSWORD)
    }
}
