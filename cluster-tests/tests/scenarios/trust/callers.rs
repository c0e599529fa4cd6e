//! Callers with missing or wrong credentials, on every internal port of the nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::wait;
use fleet_proto::internal::raft_client::RaftClient;
use fleet_proto::internal::worker_sessions_client::WorkerSessionsClient;
use fleet_proto::internal::{self as wire, RaftVoteRequest, worker_report::Report};
use fleet_proto::v1;
use fleet_trust::{
    Authority, CertificateDer, Credentials, ExpectedPeer, NodeKey, certificates_from_pem,
    connector, key_from_pem, pinned_client_config,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// Long enough for a daemon on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Checks every listening port except the public ones (HTTP, HTTPS and SSH) and the metrics ports,
/// which an operator enables explicitly and which have no authentication.
pub(super) async fn all_ports_require_authentication(
    cluster: &Cluster,
    worker: usize,
) -> Result<()> {
    let first_node = &cluster.nodes[0];
    let gateways = [first_node.gateway(), cluster.nodes[worker].gateway()];
    for address in gateways {
        wait::until("a gateway", async || Ok(TcpStream::connect(address).await?)).await?;
        plain_text_is_refused(address).await?;
    }
    let mut ports = BTreeSet::new();
    for node in &cluster.nodes {
        let mut node_ports = super::ports::listening(node)?;
        node_ports.remove(&node.http().port());
        node_ports.remove(&node.https().port());
        node_ports.remove(&node.ssh().port());
        let metrics = node.metrics().port();
        node_ports.retain(|port| ![metrics, metrics + 1].contains(port));
        ports.extend(node_ports);
    }
    ports.retain(|port| gateways.iter().all(|it| it.port() != *port));
    let expected: BTreeSet<u16> = [first_node.api().port()].into();
    ensure!(
        ports == expected,
        "listening on {ports:?}, expected {expected:?}"
    );
    for port in ports {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        plain_text_is_refused(address).await?;
        callers_without_a_certificate_are_refused(address, cluster).await?;
        a_node_with_another_ca_cannot_connect(address).await?;
        a_worker_can_open_only_its_own_session(address, &cluster.nodes[worker]).await?;
        a_node_cannot_claim_another_id(address, first_node).await?;
    }
    Ok(())
}

/// A plain-text request gets a TLS alert or no response, and the connection is closed.
async fn plain_text_is_refused(address: SocketAddr) -> Result<()> {
    for hello in [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0"[..],
        b"GET / HTTP/1.1\r\n\r\n",
    ] {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(hello).await?;
        let mut response = Vec::new();
        // A reset also counts as closed.
        let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut response)).await;
        let _ = read.with_context(|| format!("{address} keeps a plain-text connection open"))?;
        const ALERT: u8 = 21;
        ensure!(
            response.first().is_none_or(|kind| *kind == ALERT),
            "{address} responded in plain text: {response:?}"
        );
    }
    Ok(())
}

/// Calls over TLS without a client certificate: with no token, a wrong token, and the operator's
/// token, which is valid only for the public API.
async fn callers_without_a_certificate_are_refused(
    address: SocketAddr,
    cluster: &Cluster,
) -> Result<()> {
    let tls = pinned_client_config(&[cluster.credentials.ca_fingerprint.parse()?])?;
    let connector = connector(ExpectedPeer::Control, move || tls.clone());
    let channel = endpoint(address)?.connect_with_connector(connector).await?;
    let mut caller = Caller {
        channel,
        cluster: String::new(),
        node: 1,
        token: None,
    };
    let operator = Some(cluster.credentials.operator_token.clone());
    for token in [None, Some("0".repeat(64)), operator.clone()] {
        caller.token = token;
        for (service, refusal) in caller.call_all_services().await {
            let admitted = caller.token == operator && service == "api";
            let expected = (!admitted).then_some(Code::Unauthenticated);
            ensure!(
                refusal == expected,
                "{service} without a certificate: {refusal:?}"
            );
        }
    }
    Ok(())
}

async fn a_node_with_another_ca_cannot_connect(address: SocketAddr) -> Result<()> {
    let authority = Authority::generate("c1", SystemTime::now())?;
    let key = NodeKey::generate()?;
    let roles = ["control", "worker", "ingress"];
    let signed = authority.sign(1, roles, &key.public(), SystemTime::now())?;
    let authorities = vec![authority.certificate().clone()];
    let credentials = Credentials::new(&signed.certificate, &key, authorities, signed.begins)?;
    // The caller rejects the node's certificate before the node can reject the caller's.
    let connected = Caller::node(address, credentials).await;
    ensure!(
        connected.is_err(),
        "a node with another CA connected to {address}"
    );
    Ok(())
}

/// A worker's certificate allows it only to open its own session.
async fn a_worker_can_open_only_its_own_session(address: SocketAddr, node: &Node) -> Result<()> {
    let mut caller = Caller::node(address, NodeIdentity::read(node)?.credentials()?).await?;
    let id = caller.node;
    for claimed_id in [id, 1] {
        caller.node = claimed_id;
        for (service, refusal) in caller.call_all_services().await {
            let is_own_session = service == "worker session" && claimed_id == id;
            // Its own session is accepted, or refused because one is already open.
            let expected = match is_own_session {
                true => refusal.is_none_or(|code| code == Code::AlreadyExists),
                false => refusal == Some(Code::PermissionDenied),
            };
            ensure!(
                expected,
                "{service} as node {claimed_id} by worker {id}: {refusal:?}"
            );
        }
    }
    Ok(())
}

/// A control node's certificate is not valid for another node id.
async fn a_node_cannot_claim_another_id(address: SocketAddr, first_node: &Node) -> Result<()> {
    let mut caller = Caller::node(address, NodeIdentity::read(first_node)?.credentials()?).await?;
    caller.node = 1000;
    for (service, refusal) in caller.call_all_services().await {
        // The API does not check a node id, because control nodes forward the calls of operators.
        let expected = (service != "api").then_some(Code::PermissionDenied);
        ensure!(
            refusal == expected,
            "{service} as node 1000 by node 1: {refusal:?}"
        );
    }
    Ok(())
}

/// The certificate of a removed node is refused although it has not expired.
pub(super) async fn a_removed_node_is_refused(cluster: &Cluster, worker: usize) -> Result<()> {
    let credentials = NodeIdentity::read(&cluster.nodes[worker])?.credentials()?;
    let caller = Caller::node(cluster.nodes[0].api(), credentials).await?;
    cluster.api(0)?.remove_node(caller.node).await?;
    wait::until("the removed node to be refused", async || {
        for (service, refusal) in caller.call_all_services().await {
            let expected = Some(Code::PermissionDenied);
            ensure!(
                refusal == expected,
                "{service} by a removed node: {refusal:?}"
            );
        }
        Ok(())
    })
    .await
}

/// Returns the current certificates of the nodes.
pub(super) fn certificates(cluster: &Cluster) -> Result<Vec<NodeIdentity>> {
    cluster.nodes.iter().map(NodeIdentity::read).collect()
}

/// A caller that trusts the new CA but presents a certificate from the old one is refused.
pub(super) async fn old_certificates_are_refused(
    before: &NodeIdentity,
    after: &NodeIdentity,
    address: SocketAddr,
) -> Result<()> {
    let mut identity = before.clone();
    identity
        .authorities
        .extend(after.authorities.iter().cloned());
    let caller = Caller::node(address, identity.credentials()?).await?;
    let status = caller
        .vote()
        .await
        .err()
        .context("the old certificate was accepted")?;
    // The TLS handshake fails, so there is no gRPC status from the server.
    let rpc_refusals = [
        Code::PermissionDenied,
        Code::Unauthenticated,
        Code::InvalidArgument,
    ];
    ensure!(
        !rpc_refusals.contains(&status.code()),
        "the old certificate passed the TLS handshake: {status}"
    );
    Ok(())
}

/// The certificate, the key and the trusted CAs of a node.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct NodeIdentity {
    certificate: CertificateDer<'static>,
    key: String,
    authorities: Vec<CertificateDer<'static>>,
}

impl NodeIdentity {
    fn read(node: &Node) -> Result<Self> {
        let file = std::fs::read_to_string(node.dir.join("trust/node.toml"))?;
        let file: toml::Table = toml::from_str(&file)?;
        let field = |name: &str| {
            let text = file.get(name).and_then(toml::Value::as_str);
            text.with_context(|| format!("no {name} in node.toml"))
        };
        let certificates = certificates_from_pem(field("certificate")?)?;
        let authorities = std::fs::read_to_string(node.dir.join("trust/authorities.pem"))?;
        Ok(Self {
            certificate: certificates.into_iter().next().context("no certificate")?,
            key: field("key")?.to_owned(),
            authorities: certificates_from_pem(&authorities)?,
        })
    }

    fn credentials(&self) -> Result<Credentials> {
        let key = key_from_pem(&self.key).context("no key")?;
        let authorities = self.authorities.clone();
        let credentials = Credentials::new(&self.certificate, &key, authorities, SystemTime::now());
        credentials.context("certificate, key and authorities do not match")
    }
}

fn endpoint(address: SocketAddr) -> Result<Endpoint> {
    Ok(Endpoint::from_shared(format!("https://{address}"))?.connect_timeout(TIMEOUT))
}

/// A connection, and the identity that the caller claims on it.
struct Caller {
    channel: Channel,
    cluster: String,
    node: u64,
    token: Option<String>,
}

impl Caller {
    /// Connects with the identity from the certificate.
    async fn node(address: SocketAddr, credentials: Credentials) -> Result<Self> {
        let name = credentials.name().clone();
        let connector = connector(ExpectedPeer::Control, move || credentials.client_config());
        let channel = endpoint(address)?.connect_with_connector(connector).await;
        Ok(Self {
            channel: channel.with_context(|| format!("connecting to {address}"))?,
            cluster: name.cluster,
            node: name.node,
            token: None,
        })
    }

    /// Calls each kind of service once, and returns the error codes.
    async fn call_all_services(&self) -> Vec<(&'static str, Option<Code>)> {
        let code = |response: Result<(), Status>| response.err().map(|status| status.code());
        vec![
            ("api", code(self.api().await)),
            ("consensus", code(self.vote().await)),
            ("worker session", code(self.open_session().await)),
        ]
    }

    async fn api(&self) -> Result<(), Status> {
        let mut client = v1::nodes_client::NodesClient::new(self.channel.clone());
        let request = v1::ListNodesRequest {
            stale: true,
            ..Default::default()
        };
        client.list(self.request(request)?).await.map(drop)
    }

    async fn vote(&self) -> Result<(), Status> {
        let mut client = RaftClient::new(self.channel.clone());
        let mut request = self.request(RaftVoteRequest::default())?;
        request
            .metadata_mut()
            .insert("fleet-from-node", self.node.into());
        client.vote(request).await.map(drop)
    }

    async fn open_session(&self) -> Result<(), Status> {
        let hello = wire::WorkerHello {
            cluster_id: self.cluster.clone(),
            node_id: self.node,
            ..Default::default()
        };
        let hello = wire::WorkerReport {
            report: Some(Report::Hello(hello)),
        };
        let mut client = WorkerSessionsClient::new(self.channel.clone());
        let reports = self.request(tokio_stream::once(hello))?;
        client.session(reports).await.map(drop)
    }

    fn request<M>(&self, message: M) -> Result<Request<M>, Status> {
        let mut request = Request::new(message);
        request.set_timeout(TIMEOUT);
        if let Some(token) = &self.token {
            let bearer = format!("Bearer {token}").parse();
            let bearer = bearer.map_err(|_| Status::internal("a token is ASCII"))?;
            request.metadata_mut().insert("authorization", bearer);
        }
        Ok(request)
    }
}
