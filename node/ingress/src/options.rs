//! The configuration of an ingress.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fleet_network::Dialer;

use crate::cache::memory::DEFAULT_MIB;
use crate::config::{AccessLogMode, Network, Node};
use crate::limit::connection_limits::PerIpLimits;
use crate::limit::{self, BufferLimits, Timeouts};
use crate::proxy::upstream::tcp_connect::KEEPALIVE;
use crate::stream::listeners::BalancerOptions;
use crate::trust::Trust;

/// How long startup waits if there is no stored table, in which case every response would be 503.
const FIRST_TABLE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Options {
    pub cluster_id: String,
    pub node_id: u64,
    pub trust: Trust,
    /// The API addresses (host:port) of control nodes. Those in the stored table are added.
    pub control: Vec<String>,
    /// Provides further addresses of control nodes when the session to them fails.
    pub node: Option<Node>,
    /// The path of the stored route table.
    pub table_path: PathBuf,
    pub stop_lock: PathBuf,
    pub dialer: Arc<Dialer>,
    /// The options for public TCP and UDP ports.
    pub balancers: BalancerOptions,
    /// Connections from these networks must begin with a PROXY header.
    pub proxy_protocol_sources: Vec<Network>,
    /// The proxies whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<Network>,
    pub per_ip: PerIpLimits,
    /// The public HTTPS port, if it differs from the listener's.
    pub https_port: Option<NonZeroU16>,
    pub timeouts: Timeouts,
    /// The limits for buffered request bodies. Their files are in the directory of `table_path`.
    pub buffers: BufferLimits,
    pub cache_mib: u32,
    /// The time from the command to retire or stop until WebSockets are closed.
    pub drain_timeout: Duration,
    /// How long requests may continue after `drain_timeout`, if another process has taken over.
    pub retire_timeout: Duration,
    /// The listen address for metrics, if they are enabled.
    pub metrics: Option<SocketAddr>,
    pub(crate) dns: Option<SocketAddr>,
    pub access_log: AccessLogMode,
    pub access_log_file: PathBuf,
    /// How long to wait for the first table before all requests get 503.
    pub first_table_timeout: Duration,
}

impl Options {
    pub(crate) fn of(node: &Node) -> Self {
        let (paths, host) = (node.paths(), node.settings.advertise.host());
        let control_addresses = node.control_addresses();
        Self {
            cluster_id: node.identity.cluster_id.clone(),
            node_id: node.identity.node_id,
            trust: node.trust.clone(),
            control: control_addresses.iter().map(ToString::to_string).collect(),
            node: Some(node.clone()),
            table_path: paths.route_table(),
            stop_lock: paths.stop_lock(),
            dialer: Dialer::new(node.trust.clone(), node.paths(), host, KEEPALIVE),
            balancers: BalancerOptions::from(&node.settings),
            proxy_protocol_sources: node.settings.proxy_protocol_from.clone(),
            trusted_proxies: node.settings.trusted_proxies.clone(),
            per_ip: PerIpLimits {
                connections: node.settings.connections_per_address,
                handshakes: node.settings.handshakes_per_address,
            },
            https_port: node.settings.https_port,
            timeouts: node.settings.ingress_timeouts.into(),
            buffers: BufferLimits::default(),
            cache_mib: node.settings.cache_memory.unwrap_or(DEFAULT_MIB),
            drain_timeout: limit::DRAIN_TIMEOUT,
            retire_timeout: limit::RETIRE_TIMEOUT,
            metrics: node.settings.metrics_listen,
            dns: node.settings.dns_listen,
            access_log: node.settings.access_log,
            access_log_file: node.settings.access_log_file.clone(),
            first_table_timeout: FIRST_TABLE_TIMEOUT,
        }
    }
}
