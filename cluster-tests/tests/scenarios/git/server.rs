//! A Git server: `git upload-pack` for one repository, behind SSH with one authorised key.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use anyhow::Result;
use fleet_ssh::{Backend, KeyPair, Login, Program, PublicKey, Server, Session};
use tokio::io::copy;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::{Notify, RwLock};

#[derive(Clone)]
pub(super) struct GitServer {
    pub(super) url: String,
    pub(super) host_key: String,
    /// Fetches wait while this is locked for writing.
    pub(super) fetch_lock: Arc<RwLock<()>>,
    pub(super) fetch_started: Arc<Notify>,
    repository: PathBuf,
    authorised_fingerprint: String,
}

impl GitServer {
    /// Starts the server, which runs until the test ends. `deploy_key` is the authorised public
    /// key.
    pub(super) async fn start(repository: PathBuf, deploy_key: &str) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let key = KeyPair::from_seed(&[1; 32]);
        let this = Self {
            url: format!("ssh://git@{}/shop.git", listener.local_addr()?),
            host_key: key.public_openssh(),
            fetch_lock: Arc::default(),
            fetch_started: Arc::default(),
            repository,
            authorised_fingerprint: PublicKey::parse(deploy_key)?.fingerprint,
        };
        let (server, backend) = (Arc::new(Server::new(key)), this.clone());
        tokio::spawn(async move {
            while let Ok((socket, client)) = listener.accept().await {
                let (server, backend) = (server.clone(), backend.clone());
                tokio::spawn(async move { server.serve(socket, client.ip(), backend).await });
            }
        });
        Ok(this)
    }
}

impl Backend for GitServer {
    async fn accepts(&self, fingerprint: &str) -> bool {
        fingerprint == self.authorised_fingerprint
    }

    async fn revoked(&self, _: &str) {
        std::future::pending().await
    }

    fn may_forward(&self, _: &Login) -> Result<(), String> {
        Err("not allowed".to_owned())
    }

    async fn run(&self, _: &Login, program: Program, mut session: Session) -> Result<u32, String> {
        assert_eq!(
            program,
            Program::Command("git-upload-pack '/shop.git'".to_owned())
        );
        self.fetch_started.notify_one();
        drop(self.fetch_lock.read().await);
        let mut git = Command::new("git")
            .arg("upload-pack")
            .arg(&self.repository)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| error.to_string())?;
        let (mut stdin, mut stdout) = git.stdin.take().zip(git.stdout.take()).ok_or("no pipes")?;
        tokio::spawn(async move { copy(&mut session.stdio.stdin, &mut stdin).await });
        let sent = copy(&mut stdout, &mut session.stdio.stdout).await;
        Ok(sent.is_err().into())
    }
}
