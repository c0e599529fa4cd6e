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
    SettingsError,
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

/// The value that disables a listener or a feature.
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
        Self::resolve(File::with_flags(flags)?)
    }

    /// Returns the settings as a file, for the processes that the main `fleetd` process starts. A
    /// change of this text replaces them, so it has the parsed values and not their spelling.
    pub fn to_toml(&self) -> String {
        let or_off = |address: Option<SocketAddr>| {
            address.map_or(OFF.to_owned(), |address| address.to_string())
        };
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).ok();
        let packages = Vec::from_iter(self.resource_packages.iter().map(|engine| engine.name()));
        let file = File {
            data_dir: Some(self.data_dir.clone()),
            name: Some(self.name.clone()),
            api_listen: Some(self.api_listen.to_string()),
            advertise: Some(self.advertise.to_string()),
            http_listen: Some(self.http_listen.to_string()),
            ipv6: self.ipv6,
            public_addresses: self.configured_public_addresses.as_deref().map(strings),
            proxy_protocol_from: Some(strings(&self.proxy_protocol_from)),
            trusted_proxies: Some(strings(&self.trusted_proxies)),
            connections_per_address: self.connections_per_address.map(NonZeroU32::get),
            handshakes_per_address: self.handshakes_per_address.map(NonZeroU32::get),
            cache_memory: self.cache_memory,
            client_idle_timeout: self.ingress_timeouts.client_idle,
            proxy_idle_timeout: self.ingress_timeouts.proxy_idle,
            ingress_stop_delay: self.ingress_timeouts.stop_delay,
            https_listen: Some(or_off(self.https_listen)),
            https_port: self.https_port,
            metrics_listen: Some(or_off(self.metrics_listen)),
            dns_listen: Some(or_off(self.dns_listen)),
            ssh_listen: Some(or_off(self.ssh_listen)),
            access_log: Some(self.access_log.to_string()),
            access_log_file: Some(self.access_log_file.clone()),
            domain: Some(self.domain.clone()),
            cluster_name: Some(self.cluster_name.clone()),
            roles: Some(self.roles.names()),
            resource_packages: (!packages.is_empty()).then(|| packages.join(",")),
            frontend_ports: Some(self.frontend_ports.to_string()),
            gateway_port: self.gateway_port,
            frontend_uids: Some(self.frontend_uids.to_string()),
            container_ids: Some(self.containers.ids.to_string()),
            container_network: self.containers.network.map(|network| network.to_string()),
            allow_privileged: Some(self.containers.allow_privileged),
            allow_link_local: Some(self.containers.allow_link_local),
            cdi_dirs: Some(self.containers.cdi_dirs.clone()),
            dev: Some(self.dev),
            labels: self.labels.clone(),
            raft: RaftFile {
                heartbeat_ms: millis(self.raft.heartbeat),
                election_min_ms: millis(self.raft.election_min),
                election_max_ms: millis(self.raft.election_max),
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

    fn resolve(file: File) -> Result<Self, SettingsError> {
        let ingress_timeouts = IngressTimeouts::resolve(&file)?;
        let containers = Containers::resolve(&file)?;
        let dev = file.dev.unwrap_or_default();
        let (http_default, https_default) = if dev {
            ("127.0.0.1:8080", "127.0.0.1:8443")
        } else {
            ("0.0.0.0:80", "0.0.0.0:443")
        };
        let api_listen =
            fixed_address("api_listen", &or_default(file.api_listen, "127.0.0.1:7400"))?;
        let http_listen = address("http_listen", &or_default(file.http_listen, http_default))?;
        let https = or_default(file.https_listen, https_default);
        // SSH clients connect to the same host names as those of HTTP.
        let ssh = or_default(file.ssh_listen, SocketAddr::new(http_listen.ip(), 2222));
        let advertise = or_default(file.advertise, api_listen);
        let roles = match file.roles {
            Some(roles) => roles.join(",").parse()?,
            None => Roles::default(),
        };
        let data_dir = absolute(file.data_dir, dev)?;
        let default_log = Paths::new(&data_dir).access_log();
        Ok(Self {
            name: name(file.name.unwrap_or_else(host_name))?,
            api_listen,
            advertise: advertise.parse().map_err(SettingsError::Advertise)?,
            http_listen,
            ipv6: file.ipv6,
            configured_public_addresses: (file.public_addresses.as_ref())
                .map(|all| ip_addresses(&all.join(",")))
                .transpose()?,
            ssh_listen: listener("ssh_listen", &ssh, fixed_address)?,
            proxy_protocol_from: networks("proxy_protocol_from", &file.proxy_protocol_from)?,
            trusted_proxies: networks("trusted_proxies", &file.trusted_proxies)?,
            connections_per_address: file.connections_per_address.and_then(NonZeroU32::new),
            handshakes_per_address: file.handshakes_per_address.and_then(NonZeroU32::new),
            cache_memory: file.cache_memory,
            ingress_timeouts,
            https_listen: listener("https_listen", &https, address)?,
            https_port: file.https_port,
            dns_listen: listener("dns_listen", &or_default(file.dns_listen, OFF), address)?,
            metrics_listen: metrics_address(&or_default(file.metrics_listen, OFF))?,
            access_log: or_default(file.access_log, OFF).parse()?,
            access_log_file: file.access_log_file.unwrap_or(default_log),
            data_dir,
            domain: or_default(file.domain, "localhost"),
            cluster_name: or_default(file.cluster_name, "fleet"),
            roles,
            labels: file.labels,
            resource_packages: packages(&or_default(file.resource_packages, OFF))?,
            frontend_ports: ports(&or_default(file.frontend_ports, FRONTEND_PORTS))?,
            gateway_port: file.gateway_port,
            frontend_uids: uids(&or_default(file.frontend_uids, FRONTEND_UIDS))?,
            containers,
            raft: timers(&file.raft)?,
            dev,
        })
    }
}

fn or_default(setting: Option<String>, default: impl ToString) -> String {
    setting.unwrap_or_else(|| default.to_string())
}

fn strings(values: &[impl ToString]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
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

/// Returns `None` if the listener is disabled.
fn listener(
    setting: &'static str,
    value: &str,
    parse: fn(&'static str, &str) -> Result<SocketAddr, SettingsError>,
) -> Result<Option<SocketAddr>, SettingsError> {
    (value != OFF).then(|| parse(setting, value)).transpose()
}

fn metrics_address(value: &str) -> Result<Option<SocketAddr>, SettingsError> {
    match listener("metrics_listen", value, address)? {
        Some(address) if matches!(address.port(), 0 | u16::MAX) => Err(SettingsError::MetricsPort),
        address => Ok(address),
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

fn networks(
    setting: &'static str,
    texts: &Option<Vec<String>>,
) -> Result<Vec<Network>, SettingsError> {
    let non_empty = texts.iter().flatten().filter(|text| !text.is_empty());
    non_empty
        .map(|text| text.parse::<Network>())
        .collect::<Result<_, _>>()
        .map_err(|source| SettingsError::Networks { setting, source })
}

/// Parses a comma-separated list of types such as `postgres,redis`, or `off`.
fn packages(text: &str) -> Result<Vec<Engine>, SettingsError> {
    if text == OFF {
        return Ok(Vec::new());
    }
    let engine = |name: &str| {
        // Debian has no packages of MySQL.
        let engine = Engine::named(name.trim()).filter(|engine| *engine != Engine::Mysql);
        engine.ok_or_else(|| SettingsError::ResourcePackages(name.to_owned()))
    };
    text.split(',').map(engine).collect()
}

fn ports(text: &str) -> Result<Range, SettingsError> {
    let range = range("frontend_ports", text)?;
    if range.first() < 1024 || range.last() > 65_535 {
        return Err(SettingsError::PortRange);
    }
    Ok(range)
}

fn uids(text: &str) -> Result<Range, SettingsError> {
    let range = range("frontend_uids", text)?;
    // The highest uid (-1) is invalid, and some systems use the one below (-2) for `nobody`.
    if range.first() == 0 || range.last() > u32::MAX - 2 {
        return Err(SettingsError::UidRange);
    }
    Ok(range)
}

fn range(setting: &'static str, text: &str) -> Result<Range, SettingsError> {
    text.parse()
        .map_err(|source| SettingsError::Range { setting, source })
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
