//! The command line of `fleetd`. An absent flag is `None`, so that the settings file can supply it.
//! docs/reference/settings.md is generated from the help texts.

use std::num::NonZeroU16;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use serde::{Serialize, Serializer};

/// Without a subcommand, `fleetd` runs the agent, which starts the other processes.
#[derive(Debug, Parser)]
#[command(
    name = "fleetd",
    version,
    about = "The daemon that runs on every machine of a fleet"
)]
// Every flag can also follow the subcommand.
#[command(mut_args(|flag| flag.global(true)))]
pub struct Cli {
    #[command(subcommand)]
    pub process: Option<Process>,
    #[command(flatten)]
    pub flags: Flags,
}

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum Process {
    /// Run Raft, the state and the API (started by the agent)
    #[command(hide = true)]
    Control,
    /// Run the HTTP proxy (started by the agent)
    #[command(hide = true)]
    Ingress,
    /// Carry the traffic of apps between nodes (started by the agent)
    #[command(hide = true)]
    Gateway,
    /// Run the supervisor, the parent of the node's other processes (started by the agent)
    #[command(hide = true)]
    Hold,
    /// Stop the frontends and all processes of this node
    Stop {
        /// Stop every node on this machine that runs this program
        #[arg(long)]
        all: bool,
    },
    /// Replace the processes of the nodes on this machine with this program; frontends keep running
    Upgrade,
    /// Check that this program can run the node, and exit
    Check,
    /// Confirm that the data directory was moved here and that its node runs nowhere else
    Moved,
}

// Serialises as the keys of the settings file that it overrides. A doc comment would become help.
#[derive(Clone, Debug, Default, Args, Serialize)]
pub struct Flags {
    /// TOML file with settings [default: none]
    #[arg(long, env = "FLEETD_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,
    /// Directory for all data of this node [default: /var/lib/fleet, with --dev
    /// ~/.local/state/fleet-dev]
    #[arg(long, env = "FLEETD_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Name of this node [default: the host name]
    ///
    /// It cannot be changed after init or join.
    #[arg(long, env = "FLEETD_NAME")]
    pub name: Option<String>,
    /// Address of the API [default: 127.0.0.1:7400]
    ///
    /// A cluster of several machines needs an address that the other nodes can reach.
    #[arg(long, env = "FLEETD_API_LISTEN", value_name = "ADDRESS:PORT")]
    pub api_listen: Option<String>,
    /// Address at which other nodes reach the API [default: the value of --api-listen]
    ///
    /// They reach the frontends of this node at the same host. Required if --api-listen is a
    /// wildcard address.
    #[arg(long, env = "FLEETD_ADVERTISE", value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Address of the ingress for HTTP [default: 0.0.0.0:80, with --dev 127.0.0.1:8080]
    ///
    /// `[::]:80` serves IPv4 and IPv6 with one socket. It overlaps the default, so a running node
    /// uses --ipv6 instead.
    #[arg(long, env = "FLEETD_HTTP_LISTEN", value_name = "ADDRESS:PORT")]
    pub http_listen: Option<String>,
    /// Also serve HTTP and HTTPS on `[::]` if they are on 0.0.0.0 [default: true, but false on a node
    /// that joined its cluster with an older version]
    #[arg(
        long,
        env = "FLEETD_IPV6",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub ipv6: Option<bool>,
    /// Addresses at which visitors reach the ingress, for `fleet cluster dns` [default: that of
    /// --advertise, if it is public]
    ///
    /// Comma-separated. In the file, a list.
    #[arg(long, env = "FLEETD_PUBLIC_ADDRESSES", value_name = "ADDRESSES")]
    #[serde(serialize_with = "as_list")]
    pub public_addresses: Option<String>,
    /// Load balancers whose connections to the ingress must start with a PROXY header [default:
    /// none]
    ///
    /// Comma-separated addresses and networks, such as `10.0.0.0/8,192.0.2.7`. In the file, a list.
    #[arg(long, env = "FLEETD_PROXY_PROTOCOL_FROM", value_name = "NETWORKS")]
    #[serde(serialize_with = "as_list")]
    pub proxy_protocol_from: Option<String>,
    /// Proxies whose X-Forwarded-For, -Proto and -Port headers the ingress trusts [default: none]
    ///
    /// Comma-separated addresses and networks. In the file, a list.
    #[arg(long, env = "FLEETD_TRUSTED_PROXIES", value_name = "NETWORKS")]
    #[serde(serialize_with = "as_list")]
    pub trusted_proxies: Option<String>,
    /// Limit for concurrent ingress connections from one address; 0 is unlimited [default: 0]
    #[arg(long, env = "FLEETD_CONNECTIONS_PER_ADDRESS", value_name = "N")]
    pub connections_per_address: Option<u32>,
    /// Limit for TLS handshakes per second from one address; 0 is unlimited [default: 0]
    ///
    /// The same number is allowed in a burst.
    #[arg(long, env = "FLEETD_HANDSHAKES_PER_ADDRESS", value_name = "N")]
    pub handshakes_per_address: Option<u32>,
    /// MiB that the ingress may use for the cached responses of all apps [default: 256]
    #[arg(long, env = "FLEETD_CACHE_MEMORY", value_name = "MIB")]
    pub cache_memory: Option<u32>,
    /// Seconds after which the ingress closes an idle client connection, 1 to 86400 [default: 75]
    #[arg(long, env = "FLEETD_CLIENT_IDLE_TIMEOUT", value_name = "SECONDS")]
    pub client_idle_timeout: Option<u32>,
    /// The idle timeout for connections from --trusted-proxies, 1 to 86400 [default: 920]
    ///
    /// It must exceed the proxy's own timeout (Google Cloud: 600, Cloudflare: 900), or requests
    /// occasionally fail with 502.
    #[arg(long, env = "FLEETD_PROXY_IDLE_TIMEOUT", value_name = "SECONDS")]
    pub proxy_idle_timeout: Option<u32>,
    /// Seconds for which a stopping ingress fails health checks but keeps serving, 0 to 25
    /// [default: 10]
    #[arg(long, env = "FLEETD_INGRESS_STOP_DELAY", value_name = "SECONDS")]
    pub ingress_stop_delay: Option<u32>,
    /// Address of the ingress for HTTPS, or "off" [default: 0.0.0.0:443, with --dev 127.0.0.1:8443]
    ///
    /// `[::]:443` serves IPv4 and IPv6, as described for --http-listen.
    #[arg(long, env = "FLEETD_HTTPS_LISTEN", value_name = "ADDRESS:PORT")]
    pub https_listen: Option<String>,
    /// Public HTTPS port, if a load balancer or NAT changes it [default: the port of
    /// --https-listen]
    ///
    /// Plain HTTP is redirected to this port, and it is reported to frontends.
    #[arg(long, env = "FLEETD_HTTPS_PORT", value_name = "PORT")]
    pub https_port: Option<NonZeroU16>,
    /// Address for SSH on control and ingress nodes, or "off" [default: port 2222 at the address of
    /// --http-listen]
    #[arg(long, env = "FLEETD_SSH_LISTEN", value_name = "ADDRESS:PORT")]
    pub ssh_listen: Option<String>,
    /// Address for the metrics of the ingress, or "off" [default: off]
    ///
    /// The control process uses the next port. Neither requires authentication.
    #[arg(long, env = "FLEETD_METRICS_LISTEN", value_name = "ADDRESS:PORT")]
    pub metrics_listen: Option<String>,
    /// Where the ingress answers DNS-01 challenges, such as 192.0.2.7:53 [default: off]
    #[arg(long, env = "FLEETD_DNS_LISTEN", value_name = "ADDRESS:PORT")]
    pub dns_listen: Option<String>,
    /// Requests that the ingress logs: off, all, or 1/N [default: off]
    ///
    /// 1/N logs a random sample of one in N requests, and all failed requests.
    #[arg(long, env = "FLEETD_ACCESS_LOG", value_name = "off|all|1/N")]
    pub access_log: Option<String>,
    /// File of the access log [default: ingress/access.log in the data directory]
    #[arg(long, env = "FLEETD_ACCESS_LOG_FILE", value_name = "FILE")]
    pub access_log_file: Option<PathBuf>,
    /// Domain of a cluster that is created on this node [default: localhost]
    #[arg(long, env = "FLEETD_DOMAIN")]
    pub domain: Option<String>,
    /// Name of a cluster that is created on this node [default: fleet]
    ///
    /// Frontends see it as RACK.
    #[arg(long, env = "FLEETD_CLUSTER_NAME", value_name = "NAME")]
    pub cluster_name: Option<String>,
    /// Roles of this node, comma-separated [default: control,worker,ingress]
    ///
    /// They cannot be changed after init or join. In the file, a list.
    #[arg(long, env = "FLEETD_ROLES")]
    #[serde(serialize_with = "as_list")]
    pub roles: Option<String>,
    /// Label of this node; may be repeated [default: none]
    ///
    /// Services select nodes by labels, and are spread over the values of `zone`. In the file, a
    /// table.
    #[arg(long = "label", value_name = "KEY=VALUE")]
    #[serde(skip)]
    pub labels: Vec<String>,
    /// Types of resources that run from this node's packages instead of images [default: off]
    ///
    /// Comma-separated: postgres, postgis, mariadb, redis, valkey, memcached.
    #[arg(long, env = "FLEETD_RESOURCE_PACKAGES", value_name = "TYPES")]
    pub resource_packages: Option<String>,
    /// Ports for frontends [default: 20000-29999]
    ///
    /// Other machines cannot connect to them.
    #[arg(long, env = "FLEETD_FRONTEND_PORTS", value_name = "FIRST-LAST")]
    pub frontend_ports: Option<String>,
    /// TCP port on which other nodes reach the frontends, with mutual TLS [default: 7401]
    ///
    /// Without this setting, the node takes the first free port of `frontend_ports` if 7401 is in
    /// use, or if it advertises loopback or another port than 7400.
    #[arg(long, env = "FLEETD_GATEWAY_PORT", value_name = "PORT")]
    pub gateway_port: Option<NonZeroU16>,
    /// User ids for frontends, if fleetd runs as root [default: 700000-799999]
    #[arg(long, env = "FLEETD_FRONTEND_UIDS", value_name = "FIRST-LAST")]
    pub frontend_uids: Option<String>,
    /// Host user and group ids for containers, 65536 for each [default: 1073741824-1342177279]
    #[arg(long, env = "FLEETD_CONTAINER_IDS", value_name = "FIRST-LAST")]
    pub container_ids: Option<String>,
    /// IPv4 addresses for outbound traffic of containers [default: an unused private range]
    #[arg(long, env = "FLEETD_CONTAINER_NETWORK", value_name = "CIDR")]
    pub container_network: Option<String>,
    /// Run services with `privileged: true` or host paths [default: off]
    ///
    /// Everyone who can deploy then has root access to this machine.
    #[arg(
        long,
        env = "FLEETD_ALLOW_PRIVILEGED",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub allow_privileged: Option<bool>,
    /// Let containers and builds reach link-local addresses [default: off]
    ///
    /// These include the metadata service of a cloud, which has the credentials of the machine.
    #[arg(
        long,
        env = "FLEETD_ALLOW_LINK_LOCAL",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub allow_link_local: Option<bool>,
    /// Directories with CDI specifications, which describe the GPUs [default: /etc/cdi,/var/run/cdi]
    ///
    /// Comma-separated. In the file, a list.
    #[arg(
        long,
        env = "FLEETD_CDI_DIRS",
        value_name = "DIRS",
        value_delimiter = ','
    )]
    pub cdi_dirs: Option<Vec<PathBuf>>,
    /// Create a one-node cluster on loopback, for development [default: off]
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dev: bool,
}

/// A flag has commas where the file has a list.
fn as_list<S: Serializer>(flag: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    let items = flag.as_ref().map(|text| text.split(',').map(str::trim));
    items.map(Vec::from_iter).serialize(serializer)
}
