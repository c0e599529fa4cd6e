//! Resolves and validates the settings. The order of precedence is flag, environment variable,
//! file, default.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::{NonZeroU16, NonZeroU32};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fleet_model::data::resource::engine::Engine;

use super::file::{File, RaftFile};
use super::{
    AccessLogMode, Containers, Endpoint, Flags, IngressTimeouts, Network, Paths, Range, Roles,
    SettingsError, packages,
};

/// The resolved settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub data_dir: PathBuf,
    pub name: String,
    pub api_listen: SocketAddr,
    /// The address at which other nodes reach the API. They reach this node's gateway at the same
    /// host.
    pub advertise: Endpoint,
    pub http_listen: SocketAddr,
    /// See [`Self::ipv6_address`].
    pub ipv6: Option<bool>,
    /// See [`Self::public_addresses`].
    pub configured_public_addresses: Option<Vec<IpAddr>>,
    /// The load balancers whose connections to the ingress start with a PROXY header.
    pub proxy_protocol_from: Vec<Network>,
    /// The proxies whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<Network>,
    /// The limit for concurrent ingress connections from one address. `None` is unlimited.
    pub connections_per_address: Option<NonZeroU32>,
    /// The limit for TLS handshakes per second from one address. `None` is unlimited.
    pub handshakes_per_address: Option<NonZeroU32>,
    /// In MiB. `None` is the default of the ingress.
    pub cache_memory: Option<u32>,
    pub ingress_timeouts: IngressTimeouts,
    /// `None` disables HTTPS.
    pub https_listen: Option<SocketAddr>,
    /// The public HTTPS port. `None` means the port of `https_listen`.
    pub https_port: Option<NonZeroU16>,
    /// `None` disables SSH.
    pub ssh_listen: Option<SocketAddr>,
    /// The ingress serves its metrics here, and the control process on the next port. `None`
    /// disables both.
    pub metrics_listen: Option<SocketAddr>,
    pub dns_listen: Option<SocketAddr>,
    pub access_log: AccessLogMode,
    pub access_log_file: PathBuf,
    /// Applies only to a cluster that is created on this node.
    pub domain: String,
    /// Applies only to a cluster that is created on this node.
    pub cluster_name: String,
    pub roles: Roles,
    pub labels: BTreeMap<String, String>,
    /// The types of databases and caches that this node runs from its installed packages instead of
    /// container images.
    pub resource_packages: Vec<Engine>,
    pub frontend_ports: Range,
    pub gateway_port: Option<NonZeroU16>,
    pub frontend_uids: Range,
    pub containers: Containers,
    pub raft: RaftTimers,
    /// A one-node cluster that initialises itself.
    pub dev: bool,
}

/// The timers that determine how fast a dead leader is detected. The defaults elect a new leader
/// within two seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimers {
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
}

/// The value that disables a listener.
const OFF: &str = "off";

/// Default range of frontend ports: below the ephemeral range of Linux (32768-60999), so that
/// outgoing connections do not take them.
const FRONTEND_PORTS: Range = Range::new(20_000, 29_999);

/// The default range of frontend uids. It avoids regular users, the dynamic users of systemd and
/// the ranges in `/etc/subuid`.
const FRONTEND_UIDS: Range = Range::new(700_000, 799_999);

impl Default for RaftTimers {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(1000),
        }
    }
}

impl Settings {
    /// Reads the file that `flags` name, if any, and resolves every setting.
    pub fn load(flags: &Flags) -> Result<Self, SettingsError> {
        let file = match &flags.config {
            Some(path) => read(path)?,
            None => File::default(),
        };
        Self::resolve(flags, file)
    }

    /// Returns the settings as a file, for the processes that the main `fleetd` process starts.
    pub fn to_toml(&self) -> String {
        let file = File {
            data_dir: Some(self.data_dir.clone()),
            name: Some(self.name.clone()),
            api_listen: Some(self.api_listen.to_string()),
            advertise: Some(self.advertise.to_string()),
            http_listen: Some(self.http_listen.to_string()),
            ipv6: self.ipv6,
            public_addresses: (self.configured_public_addresses.as_ref())
                .map(|all| all.iter().map(ToString::to_string).collect()),
            proxy_protocol_from: Some(network_strings(&self.proxy_protocol_from)),
            trusted_proxies: Some(network_strings(&self.trusted_proxies)),
            connections_per_address: self.connections_per_address.map(NonZeroU32::get),
            handshakes_per_address: self.handshakes_per_address.map(NonZeroU32::get),
            cache_memory: self.cache_memory,
            client_idle_timeout: self.ingress_timeouts.client_idle,
            proxy_idle_timeout: self.ingress_timeouts.proxy_idle,
            ingress_stop_delay: self.ingress_timeouts.stop_delay,
            https_listen: Some(
                self.https_listen
                    .map_or_else(|| OFF.to_owned(), |address| address.to_string()),
            ),
            https_port: self.https_port,
            ssh_listen: Some(
                self.ssh_listen
                    .map_or_else(|| OFF.to_owned(), |address| address.to_string()),
            ),
            dns_listen: self.dns_listen.map(|address| address.to_string()),
            metrics_listen: self.metrics_listen.map(|address| address.to_string()),
            access_log: Some(self.access_log.to_string()),
            access_log_file: Some(self.access_log_file.clone()),
            domain: Some(self.domain.clone()),
            cluster_name: Some(self.cluster_name.clone()),
            roles: Some(self.roles.names()),
            resource_packages: packages::format(&self.resource_packages),
            frontend_ports: Some(self.frontend_ports.to_string()),
            gateway_port: self.gateway_port,
            frontend_uids: Some(self.frontend_uids.to_string()),
            container_ids: self.containers.configured_ids.map(|ids| ids.to_string()),
            container_network: self.containers.network.map(|network| network.to_string()),
            allow_privileged: self.containers.allow_privileged.then_some(true),
            allow_link_local: self.containers.allow_link_local.then_some(true),
            cdi_dirs: self.containers.configured_cdi_dirs.clone(),
            dev: Some(self.dev),
            labels: self.labels.clone(),
            raft: RaftFile {
                heartbeat_ms: Some(millis(self.raft.heartbeat)),
                election_min_ms: Some(millis(self.raft.election_min)),
                election_max_ms: Some(millis(self.raft.election_max)),
            },
        };
        // Serialising strings, numbers and maps cannot fail.
        toml::to_string(&file).unwrap_or_default()
    }

    pub fn paths(&self) -> Paths {
        Paths::new(&self.data_dir)
    }

    /// Returns the IPv6 address at which the ingress listens in addition to `address`. An upgraded
    /// node has none by default, because its firewall may cover only IPv4.
    pub fn ipv6_address(&self, address: SocketAddr) -> Option<SocketAddr> {
        let is_wanted = self
            .ipv6
            .unwrap_or_else(|| self.paths().ipv6_default().exists());
        (is_wanted && address.ip() == IpAddr::from([0_u8; 4]) && address.port() != 0)
            .then(|| SocketAddr::from(([0_u16; 8], address.port())))
    }

    /// Returns the addresses at which visitors reach the ingress.
    pub fn public_addresses(&self) -> Vec<IpAddr> {
        let advertised = self.advertise.host().parse().ok();
        let advertised = advertised.filter(|it| !fleet_model::traffic::addresses::is_private(*it));
        (self.configured_public_addresses.clone()).unwrap_or_else(|| Vec::from_iter(advertised))
    }

    /// Whether machines other than this one can reach the API.
    pub fn api_is_exposed(&self) -> bool {
        !self.api_listen.ip().is_loopback()
    }

    /// The port for the gateway. `None` for a node that may share its machine with others.
    pub fn preferred_gateway_port(&self) -> Option<u16> {
        let host = self.advertise.host();
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let default = (!is_loopback && self.advertise.port() == 7400).then_some(7401);
        self.gateway_port.map(NonZeroU16::get).or(default)
    }

    fn resolve(flags: &Flags, file: File) -> Result<Self, SettingsError> {
        let ingress_timeouts = IngressTimeouts::resolve(flags, &file)?;
        let containers = Containers::resolve(flags, &file)?;
        let dev = flags.dev || file.dev.unwrap_or_default();
        let text = |flag: &Option<String>, file: Option<String>, default: &str| {
            flag.clone().or(file).unwrap_or_else(|| default.to_owned())
        };
        let (http_default, https_default) = match dev {
            true => ("127.0.0.1:8080", "127.0.0.1:8443"),
            false => ("0.0.0.0:80", "0.0.0.0:443"),
        };
        let api = text(&flags.api_listen, file.api_listen, "127.0.0.1:7400");
        let http = text(&flags.http_listen, file.http_listen, http_default);
        let https = text(&flags.https_listen, file.https_listen, https_default);
        let api_listen = fixed_address("api_listen", &api)?;
        let http_listen = address("http_listen", &http)?;
        let advertise = text(&flags.advertise, file.advertise, &api_listen.to_string());
        let listed = file.roles.map(|roles| roles.join(","));
        let roles = match flags.roles.clone().or(listed) {
            Some(roles) => roles.parse()?,
            None => Roles::default(),
        };
        let metrics = text(&flags.metrics_listen, file.metrics_listen, OFF);
        let data_dir = absolute(flags.data_dir.clone().or(file.data_dir), dev)?;
        Ok(Self {
            name: name(text(&flags.name, file.name, &host_name()))?,
            api_listen,
            advertise: advertise.parse().map_err(SettingsError::Advertise)?,
            http_listen,
            ipv6: flags.ipv6.or(file.ipv6),
            configured_public_addresses: (flags.public_addresses.clone())
                .or(file.public_addresses.map(|all| all.join(",")))
                .map(|text| ip_addresses(&text))
                .transpose()?,
            ssh_listen: ssh_address(flags.ssh_listen.clone().or(file.ssh_listen), http_listen)?,
            proxy_protocol_from: networks(
                "proxy_protocol_from",
                flags.proxy_protocol_from.as_deref(),
                file.proxy_protocol_from,
            )?,
            trusted_proxies: networks(
                "trusted_proxies",
                flags.trusted_proxies.as_deref(),
                file.trusted_proxies,
            )?,
            connections_per_address: limit(
                flags.connections_per_address,
                file.connections_per_address,
            ),
            handshakes_per_address: limit(
                flags.handshakes_per_address,
                file.handshakes_per_address,
            ),
            cache_memory: flags.cache_memory.or(file.cache_memory),
            ingress_timeouts,
            https_listen: match https.as_str() {
                OFF => None,
                https => Some(address("https_listen", https)?),
            },
            https_port: flags.https_port.or(file.https_port),
            dns_listen: match text(&flags.dns_listen, file.dns_listen, OFF).as_str() {
                OFF => None,
                dns => Some(address("dns_listen", dns)?),
            },
            metrics_listen: match metrics.as_str() {
                OFF => None,
                metrics => Some(metrics_address(metrics)?),
            },
            access_log: text(&flags.access_log, file.access_log, OFF).parse()?,
            access_log_file: flags
                .access_log_file
                .clone()
                .or(file.access_log_file)
                .unwrap_or_else(|| Paths::new(&data_dir).access_log()),
            data_dir,
            domain: text(&flags.domain, file.domain, "localhost"),
            cluster_name: text(&flags.cluster_name, file.cluster_name, "fleet"),
            roles,
            labels: labels(&flags.labels, file.labels)?,
            resource_packages: packages::parse(
                flags.resource_packages.clone().or(file.resource_packages),
            )?,
            frontend_ports: ports(flags.frontend_ports.clone().or(file.frontend_ports))?,
            gateway_port: flags.gateway_port.or(file.gateway_port),
            frontend_uids: uids(flags.frontend_uids.clone().or(file.frontend_uids))?,
            containers,
            raft: timers(&file.raft)?,
            dev,
        })
    }
}

fn read(path: &Path) -> Result<File, SettingsError> {
    let text = std::fs::read_to_string(path).map_err(|source| SettingsError::Read {
        path: path.to_owned(),
        source,
    })?;
    toml::from_str(&text).map_err(|source| SettingsError::Parse {
        path: path.to_owned(),
        source: Box::new(source),
    })
}

fn address(setting: &'static str, value: &str) -> Result<SocketAddr, SettingsError> {
    value.parse().map_err(|_| SettingsError::Address {
        setting,
        value: value.to_owned(),
    })
}

fn ip_addresses(text: &str) -> Result<Vec<IpAddr>, SettingsError> {
    let all = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    all.map(|it| {
        it.parse()
            .map_err(|_| SettingsError::PublicAddress(it.to_owned()))
    })
    .collect()
}

fn fixed_address(setting: &'static str, value: &str) -> Result<SocketAddr, SettingsError> {
    let address = address(setting, value)?;
    match address.port() {
        0 => Err(SettingsError::PortZero { setting }),
        _ => Ok(address),
    }
}

fn ssh_address(
    value: Option<String>,
    http: SocketAddr,
) -> Result<Option<SocketAddr>, SettingsError> {
    match value.as_deref() {
        None => Ok(Some(default_ssh(http))),
        Some(OFF) => Ok(None),
        Some(value) => fixed_address("ssh_listen", value).map(Some),
    }
}

/// Uses the IP address of HTTP, because SSH clients connect to the same host names.
fn default_ssh(http: SocketAddr) -> SocketAddr {
    SocketAddr::new(http.ip(), 2222)
}

fn metrics_address(value: &str) -> Result<SocketAddr, SettingsError> {
    let address = address("metrics_listen", value)?;
    match address.port() {
        0 | u16::MAX => Err(SettingsError::MetricsPort),
        _ => Ok(address),
    }
}

/// Node names are restricted, because they are used in tables and file names.
pub fn is_node_name(text: &str) -> bool {
    let legal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=63).contains(&text.len()) && !text.starts_with('-') && text.chars().all(legal)
}

fn name(text: String) -> Result<String, SettingsError> {
    if is_node_name(&text) {
        Ok(text)
    } else {
        Err(SettingsError::Name(text))
    }
}

/// Returns `None`, which is unlimited, for 0 and for a missing value.
fn limit(flag: Option<u32>, file: Option<u32>) -> Option<NonZeroU32> {
    flag.or(file).and_then(NonZeroU32::new)
}

fn network_strings(networks: &[Network]) -> Vec<String> {
    networks.iter().map(ToString::to_string).collect()
}

fn networks(
    setting: &'static str,
    flag: Option<&str>,
    file: Option<Vec<String>>,
) -> Result<Vec<Network>, SettingsError> {
    let network_strings = match flag {
        Some(flag) => flag.split(',').map(|text| text.trim().to_owned()).collect(),
        None => file.unwrap_or_default(),
    };
    let non_empty = network_strings.iter().filter(|text| !text.is_empty());
    non_empty
        .map(|text| text.parse::<Network>())
        .collect::<Result<_, _>>()
        .map_err(|source| SettingsError::Networks { setting, source })
}

fn labels(
    flags: &[String],
    mut labels: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, SettingsError> {
    for flag in flags {
        let pair = flag.split_once('=').filter(|(key, _)| !key.is_empty());
        let (key, value) = pair.ok_or_else(|| SettingsError::Label(flag.clone()))?;
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}

fn ports(text: Option<String>) -> Result<Range, SettingsError> {
    let range = range("frontend_ports", text, FRONTEND_PORTS)?;
    if range.first() < 1024 || range.last() > 65_535 {
        return Err(SettingsError::PortRange);
    }
    Ok(range)
}

fn uids(text: Option<String>) -> Result<Range, SettingsError> {
    let range = range("frontend_uids", text, FRONTEND_UIDS)?;
    // The highest uid (-1) is invalid, and some systems use the one below (-2) for `nobody`.
    if range.first() == 0 || range.last() > u32::MAX - 2 {
        return Err(SettingsError::UidRange);
    }
    Ok(range)
}

fn range(
    setting: &'static str,
    text: Option<String>,
    default: Range,
) -> Result<Range, SettingsError> {
    match text {
        Some(text) => text
            .parse()
            .map_err(|source| SettingsError::Range { setting, source }),
        None => Ok(default),
    }
}

fn timers(file: &RaftFile) -> Result<RaftTimers, SettingsError> {
    let default = RaftTimers::default();
    let pick = |ms: Option<u64>, default| ms.map_or(default, Duration::from_millis);
    let timers = RaftTimers {
        heartbeat: pick(file.heartbeat_ms, default.heartbeat),
        election_min: pick(file.election_min_ms, default.election_min),
        election_max: pick(file.election_max_ms, default.election_max),
    };
    let ordered = !timers.heartbeat.is_zero()
        && timers.heartbeat.saturating_mul(2) <= timers.election_min
        && timers.election_min < timers.election_max;
    if ordered {
        Ok(timers)
    } else {
        Err(SettingsError::Timers)
    }
}

/// Makes the path absolute, because managed processes have their own working directories.
fn absolute(data_dir: Option<PathBuf>, dev: bool) -> Result<PathBuf, SettingsError> {
    let path = data_dir.unwrap_or_else(|| default_data_dir(dev));
    std::path::absolute(&path).map_err(|source| SettingsError::DataDir { path, source })
}

fn default_data_dir(dev: bool) -> PathBuf {
    let home = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| Path::new(&home).join(".local/state")));
    match home {
        Some(home) if dev => home.join("fleet-dev"),
        _ => PathBuf::from("/var/lib/fleet"),
    }
}

/// The first label of the host name, as a node name.
fn host_name() -> String {
    let uname = rustix::system::uname();
    let host = uname.nodename().to_string_lossy().to_ascii_lowercase();
    let first = host.split('.').next().unwrap_or_default();
    let legal = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let name: String = first.chars().map(legal).take(63).collect();
    match name.trim_matches('-') {
        "" => "node".to_owned(),
        name => name.to_owned(),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
