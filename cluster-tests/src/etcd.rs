//! A local etcd cluster, for comparison in benchmarks.

mod secure;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

pub(crate) use self::secure::SecureEtcd;
use crate::ports::PortBlock;
use crate::process::{self, Process};
use crate::wait;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The values of etcd's timer flags. etcd picks an election timeout between `election_ms` and twice
/// that.
#[derive(Debug, Clone, Copy)]
pub struct Timers {
    pub heartbeat_ms: u32,
    pub election_ms: u32,
}

/// Three members on loopback. They are killed when the value is dropped.
#[derive(Debug)]
pub struct Etcd {
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    name: String,
    /// etcd uses the port `api()` for clients and `http()` for its peers.
    ports: PortBlock,
    arguments: Vec<String>,
    program: PathBuf,
    child: Option<Child>,
}

impl Etcd {
    /// Starts three members below `root` and waits until they have a leader.
    pub async fn start(program: &Path, root: &Path, timers: Timers) -> Result<Etcd> {
        Self::start_with(program, root, timers, None).await
    }

    /// With a file that has a certificate and its key, peers use TLS, and so do clients at `https()`.
    async fn start_with(
        program: &Path,
        root: &Path,
        timers: Timers,
        pem: Option<&str>,
    ) -> Result<Etcd> {
        let scheme = if pem.is_some() { "https" } else { "http" };
        let blocks: Vec<PortBlock> = (0..3)
            .map(|_| PortBlock::reserve())
            .collect::<Result<_>>()?;
        let peers: Vec<String> = blocks
            .iter()
            .enumerate()
            .map(|(index, ports)| format!("m{index}={scheme}://{}", ports.http()))
            .collect();
        let peers = peers.join(",");
        let mut etcd = Etcd {
            members: Vec::new(),
        };
        for (index, ports) in blocks.into_iter().enumerate() {
            let name = format!("m{index}");
            let (mut client, peer) = (
                format!("http://{}", ports.api()),
                format!("{scheme}://{}", ports.http()),
            );
            client.extend(pem.map(|_| format!(",https://{}", ports.https())));
            let tls = pem
                .into_iter()
                .flat_map(|it| ["--cert-file", it, "--key-file", it, "--peer-auto-tls"]);
            let dir = root.join(&name).to_string_lossy().into_owned();
            let flags = [
                ("--name", &name),
                ("--data-dir", &dir),
                ("--listen-client-urls", &client),
                ("--advertise-client-urls", &client),
                ("--listen-peer-urls", &peer),
                ("--initial-advertise-peer-urls", &peer),
                ("--initial-cluster", &peers),
                ("--heartbeat-interval", &timers.heartbeat_ms.to_string()),
                ("--election-timeout", &timers.election_ms.to_string()),
            ];
            let arguments = flags
                .iter()
                .flat_map(|(flag, value)| [(*flag).to_owned(), (*value).clone()])
                .chain(tls.map(str::to_owned))
                .collect();
            etcd.members.push(Member {
                name,
                ports,
                arguments,
                program: program.to_path_buf(),
                child: None,
            });
        }
        for index in 0..3 {
            etcd.restart(index)?;
        }
        etcd.wait_until_ready().await?;
        Ok(etcd)
    }

    /// Starts a member with its existing data, if it has any.
    pub fn restart(&mut self, index: usize) -> Result<()> {
        let member = &mut self.members[index];
        let child = Command::new(&member.program)
            .args(&member.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("starting etcd {}", member.name))?;
        member.child = Some(child);
        Ok(())
    }

    pub fn kill(&mut self, index: usize) -> Result<()> {
        if let Some(mut child) = self.members[index].child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    pub fn processes(&self) -> Result<Vec<Process>> {
        let children = self
            .members
            .iter()
            .filter_map(|member| member.child.as_ref());
        children.map(process::of_child).collect()
    }

    /// Returns the client address of every member.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.members
            .iter()
            .map(|member| member.ports.api())
            .collect()
    }

    /// Waits until all members follow the same leader, and returns its index.
    pub async fn wait_until_ready(&self) -> Result<usize> {
        wait::until("etcd to have a leader", async || {
            let mut leaders = Vec::new();
            for address in self.addresses() {
                let status = post(address, "/v3/maintenance/status", "{}").await?;
                let id = |value: &serde_json::Value| value.as_str().map(str::to_owned);
                let (own, leader) = (id(&status["header"]["member_id"]), id(&status["leader"]));
                let leader = leader.filter(|leader| leader != "0").context("no leader")?;
                leaders.push((own == Some(leader.clone()), leader));
            }
            ensure!(
                leaders.iter().all(|(_, leader)| *leader == leaders[0].1),
                "{leaders:?}"
            );
            let leads = leaders.iter().position(|(leads, _)| *leads);
            leads.with_context(|| format!("{leaders:?}"))
        })
        .await
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for index in 0..self.members.len() {
            // The member may have exited already.
            drop(self.kill(index));
        }
    }
}

/// Writes one key. Returns when a majority has stored it.
pub async fn put(address: SocketAddr) -> Result<()> {
    // "key" and "value", in base64.
    let body = r#"{"key":"a2V5","value":"dmFsdWU="}"#;
    post(address, "/v3/kv/put", body).await.map(drop)
}

/// The first fields of `etcdserverpb.PutRequest`.
#[derive(Clone, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// Like [`put`], over gRPC. The JSON gateway would add to etcd's CPU time.
pub async fn put_grpc(
    channel: Channel,
    token: Option<&str>,
    key: Vec<u8>,
    value: Vec<u8>,
) -> Result<()> {
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await?;
    let mut request = tonic::Request::new(PutRequest { key, value });
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse()?);
    }
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
    let codec = ProstCodec::<PutRequest, ()>::default();
    client.unary(request, path, codec).await?;
    Ok(())
}

/// Sends one request to etcd's JSON gateway on a new connection.
async fn post(address: SocketAddr, path: &str, body: &str) -> Result<serde_json::Value> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
        ensure!(head.starts_with("HTTP/1.1 200"), "{response}");
        serde_json::from_str(body).with_context(|| response.clone())
    };
    tokio::time::timeout(CALL_TIMEOUT, exchange)
        .await
        .map_err(|_| anyhow!("{address} does not respond"))?
}
