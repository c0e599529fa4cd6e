//! Registers a node, and writes its certificate.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use anyhow::{Context as _, Result};
use fleet_local::{
    config::{Flags, Identity, Node, Peers, Settings},
    trust::{self, CertificateWithKey},
};
use fleet_model::cluster::{format::FormatLevel, node::Role};
use fleet_proto::internal::{NodeRole, RegisterRequest, membership_client::MembershipClient};
use fleet_trust::{ExpectedPeer, JoinToken, connector, pinned_client_config};
use serde::{Deserialize, Serialize};
use tonic::transport::Endpoint;

/// The nodes of one process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Options {
    /// A number gives a node its name and its loopback address.
    pub workers: Vec<u32>,
    pub ingresses: Vec<u32>,
    pub cluster_size: u32,
    /// The zone of the workers.
    pub zone: usize,
    /// The parent of the data directories.
    pub root: PathBuf,
    pub control: SocketAddr,
    pub token: String,
}

pub(crate) async fn join(options: &Options, number: u32, role: Role) -> Result<Node> {
    let (name, token) = (format!("sim{number}"), options.token.parse::<JoinToken>()?);
    let advertise = format!("{}:7400", Ipv4Addr::from_bits(0x7f40_0001 + number));
    let settings = Settings::load(&Flags {
        data_dir: Some(options.root.join(&name)),
        advertise: Some(advertise.clone()),
        ..Flags::default()
    })?;
    let zone = (role == Role::Worker).then_some(options.zone);
    let (paths, role) = (
        settings.paths(),
        zone.map_or(NodeRole::Ingress, |_| NodeRole::Worker),
    );
    let (key, request_id) = (
        trust::read_or_create_joining_key(&paths)?,
        format!("join-of-{name}"),
    );
    let request = RegisterRequest {
        name: name.clone(),
        http_advertise: advertise.clone(),
        advertise,
        roles: vec![role.into()],
        labels: zone
            .iter()
            .map(|it| ("zone".to_owned(), it.to_string()))
            .collect(),
        architecture: std::env::consts::ARCH.to_owned(),
        format_level: FormatLevel::LATEST.0,
        token_id: token.id.clone(),
        token_secret: token.secret().to_vec().into(),
        public_key: key.public().as_bytes().to_vec().into(),
        proof: key.prove(&request_id)?.0.into(),
        request_id,
    };
    let (tls, endpoint) = (
        pinned_client_config(&[token.authority])?,
        Endpoint::from_shared(format!("https://{}", options.control))?,
    );
    let channel = endpoint
        .connect_with_connector(connector(ExpectedPeer::Control, move || tls.clone()))
        .await?;
    let response = MembershipClient::new(channel)
        .register(request)
        .await?
        .into_inner();
    trust::write_authorities(
        &paths,
        &Vec::from_iter(response.authorities.iter().map(|it| it.to_vec().into())),
    )?;
    CertificateWithKey::from_wire(response.certificate.context("no certificate")?, key)
        .write(&paths)?;
    Peers::parse(&response.control_addresses).write(&paths)?;
    let identity = Identity {
        version: Identity::VERSION,
        cluster_id: response.cluster_id,
        cluster_name: response.cluster_name,
        node_id: response.node_id,
        name,
        domain: response.domain,
        roles: vec![role.as_str_name().to_lowercase()],
        log_epoch: response.generation,
    };
    identity.write(&paths)?;
    Ok(Node::load(settings)?)
}
