//! The servers that a cluster calls in these scenarios.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use fleet_cluster_tests::binaries::source_root;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::programs::KillOnDrop;
use fleet_cluster_tests::wait;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;

use super::with_input;

/// Serves JSON until the test ends, and returns its URL. `respond` gets that URL too.
pub(super) async fn http(
    respond: impl Fn(&str, Request<String>) -> (u16, Value) + Send + Sync + 'static,
) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let shared = Arc::new((url.clone(), respond));
    let service = service_fn(move |request: Request<Incoming>| {
        let shared = shared.clone();
        async move {
            let (parts, body) = request.into_parts();
            let text = String::from_utf8(body.collect().await?.to_bytes().into())?;
            let (status, body) = shared.1(&shared.0, Request::from_parts(parts, text));
            anyhow::Ok(
                Response::builder()
                    .status(status)
                    .body(Full::new(Bytes::from(body.to_string())))?,
            )
        }
    });
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(
                http1::Builder::new().serve_connection(TokioIo::new(socket), service.clone()),
            );
        }
    });
    Ok(url)
}

pub(super) fn header<'a>(request: &'a Request<String>, name: &str) -> &'a str {
    request
        .headers()
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// aiosmtpd.
pub(super) struct MailServer {
    address: SocketAddr,
    maildir: PathBuf,
    _process: KillOnDrop,
}

impl MailServer {
    /// Starts it, and makes it the server of the cluster.
    pub(super) async fn start(cluster: &Cluster, password: &str) -> Result<Self> {
        let (address, maildir) = (cluster.nodes[0].ports.spare(), cluster.path().join("mail"));
        let mut python = Command::new("/usr/bin/python3");
        python
            .arg("-B")
            .arg(source_root().join("cluster-tests/fixtures/mail_server.py"));
        python
            .args([&address.port().to_string(), password])
            .arg(&maildir)
            .stderr(Stdio::null());
        let server = Self {
            address,
            maildir,
            _process: KillOnDrop(python.spawn()?),
        };
        wait::until("the mail server (python3-aiosmtpd)", async || {
            Ok(TcpStream::connect(address)?)
        })
        .await?;
        server.configure(cluster, "smtp+plain", password).await?;
        Ok(server)
    }

    pub(super) async fn configure(
        &self,
        cluster: &Cluster,
        scheme: &str,
        password: &str,
    ) -> Result<String> {
        let line = format!(
            "notifications smtp {scheme}://{} --from fleet@example.org --username fleet",
            self.address
        );
        with_input(cluster, &cluster.cli, &format!("{password}\r\n"))?
            .line(&line)
            .await
    }

    pub(super) fn received(&self) -> Result<String> {
        let files = std::fs::read_dir(self.maildir.join("new"))?;
        files
            .map(|file| Ok(std::fs::read_to_string(file?.path())?))
            .collect()
    }
}
