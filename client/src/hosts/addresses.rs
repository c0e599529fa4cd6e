//! Chooses the addresses of each host from the results of probes.
//!
//! A public address is preferred, because invitations and later nodes use what a node advertises.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use itertools::Itertools as _;

use super::facts::{Facts, SETTINGS_FILE};
use super::ports;
use crate::failure::Result;

pub(super) const MAX_CANDIDATES: usize = 8;

/// A connection to try. It is displayed as `remote.sh` expects it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Probe {
    pub(super) host: String,
    pub(super) port: u16,
    /// What the listener must send, because many machines have the same private addresses. Empty
    /// for a running node.
    pub(super) greeting: String,
}

/// The probes that succeeded.
#[derive(Default)]
pub(super) struct Reached {
    /// From each host, with its destination.
    pub(super) by_hosts: Vec<(String, BTreeSet<Probe>)>,
    pub(super) by_client: BTreeSet<Probe>,
}

/// The addresses at which a host may be reachable, the best one first.
pub(super) struct Candidates<'a> {
    pub(super) facts: &'a Facts,
    pub(super) greeting: String,
    hosts: Vec<String>,
    port: u16,
    /// The settings determine the advertised address, which is the first.
    is_fixed: bool,
    /// The control nodes have public addresses, and so may not reach a private one.
    needs_public: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// host:port, for the other nodes.
    pub(crate) advertise: String,
    /// host:port of the API, if it has one that this machine reaches.
    pub(crate) for_client: Option<String>,
    /// For DNS records. Empty without an ingress.
    pub(crate) public: Vec<IpAddr>,
    pub(super) listen: SocketAddr,
    pub(super) warnings: Vec<String>,
}

impl Probe {
    /// Returns the probe of the running node at `address`.
    pub(super) fn of_node(address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        Some(Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().ok()?,
            greeting: String::new(),
        })
    }

    pub(super) fn address(&self) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        }
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|it| it.is_loopback())
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = format!("{} {} {}", self.host, self.port, self.greeting);
        f.write_str(line.trim_end())
    }
}

impl Reached {
    /// Returns the hosts from which `probe` has failed.
    pub(super) fn failed_on(&self, probe: &Probe) -> Vec<&str> {
        let failed = self.by_hosts.iter().filter(|it| !it.1.contains(probe));
        failed.map(|it| it.0.as_str()).collect()
    }
}

impl<'a> Candidates<'a> {
    /// `control` is a control node that is not among the hosts. It cannot probe them, so its address
    /// is the only evidence of the network that it shares with them.
    pub(super) fn new(facts: &'a Facts, greeting: String, control: Option<&Probe>) -> Self {
        let mut ips = [&facts.ssh_addresses[..], &facts.own_addresses].concat();
        ips.sort_by_key(|it| (is_private(*it), it.is_ipv6()));
        let control = control.and_then(Probe::ip);
        if let Some(control) = control.filter(|it| is_private(*it)) {
            let nearest = ips.iter().min_by_key(|it| bits(**it) ^ bits(control));
            ips.splice(..0, nearest.copied());
        }
        let listen = facts.settings.api_listen;
        let listen = listen.filter(|it| !it.ip().is_unspecified());
        let fixed = (facts.settings.advertise.clone())
            .or(listen.map(|it| it.to_string()))
            .or(facts.identity.as_ref().map(|_| "127.0.0.1:7400".to_owned()))
            .and_then(|it| Probe::of_node(&it));
        let hosts = fixed.iter().map(|it| it.host.clone());
        let hosts = hosts.chain(ips.iter().map(IpAddr::to_string));
        Self {
            facts,
            greeting,
            hosts: hosts.unique().collect(),
            port: fixed.as_ref().map_or(facts.api_port(), |it| it.port),
            is_fixed: fixed.is_some(),
            needs_public: fixed.is_none() && control.is_some_and(|it| !is_private(it)),
        }
    }

    /// Returns the probes of the API and the gateway, at the first `count` addresses.
    pub(super) fn probes(&self, count: usize) -> impl Iterator<Item = Probe> {
        let api = self.api().take(count);
        api.flat_map(|it| [self.gateway(&it), it])
    }

    pub(super) fn choose(&self, reached: &Reached) -> Result<Addresses> {
        let (facts, is_control) = (self.facts, self.facts.has_role("control"));
        let advertise = self.advertised(reached)?;
        let for_client = self.api().find(|it| reached.by_client.contains(it));
        let mut warnings = Vec::new();
        if is_control && for_client.is_none() {
            let (host, port) = (&facts.destination, self.port);
            warnings.push(format!(
                "this machine does not reach TCP port {port} of {host}"
            ));
        }
        let gateway = self.gateway(&advertise);
        if let [host, ..] = reached.failed_on(&gateway)[..]
            && facts.identity.is_none()
        {
            let address = gateway.address();
            warnings.push(format!(
                "{host} does not reach {address}, so traffic to its apps takes a slower path"
            ));
        }
        let is_own = |ip: &IpAddr| facts.own_addresses.contains(ip);
        let confirmed = self.api().filter_map(|it| {
            let answered = reached.by_client.contains(&it) || reached.failed_on(&it).is_empty();
            it.ip()
                .filter(|ip| !is_private(*ip) && (answered || is_own(ip)))
        });
        let client_ip = for_client.as_ref().and_then(Probe::ip);
        let public = confirmed.chain(client_ip).chain(advertise.ip()).take(1);
        let public = facts
            .settings
            .public_addresses
            .clone()
            .unwrap_or(public.collect());
        let has_ipv6 = [client_ip, advertise.ip()]
            .iter()
            .flatten()
            .any(IpAddr::is_ipv6);
        let listen = match advertise
            .ip()
            .filter(|it| is_own(it) && client_ip == Some(*it))
        {
            Some(ip) => ip,
            None if has_ipv6 => Ipv6Addr::UNSPECIFIED.into(),
            None => Ipv4Addr::UNSPECIFIED.into(),
        };
        Ok(Addresses {
            advertise: advertise.address(),
            for_client: for_client.filter(|_| is_control).map(|it| it.address()),
            public: if facts.has_role("ingress") {
                public
            } else {
                Vec::new()
            },
            listen: SocketAddr::new(listen, facts.api_port()),
            warnings,
        })
    }

    /// All hosts must reach the API of a control node, also that node itself. Other nodes open
    /// their connections themselves if they have to.
    fn advertised(&self, reached: &Reached) -> Result<Probe> {
        let count = if self.is_fixed { 1 } else { MAX_CANDIDATES };
        let all = Vec::from_iter(self.api().take(count));
        let facts = self.facts;
        let is_control = facts.has_role("control");
        let set_it = format!("set api_listen or advertise in {SETTINGS_FILE} on that host");
        let Some(first) = all.first().filter(|it| !it.is_loopback()) else {
            return Err(facts.refusal("it has only a loopback address").hint(set_it));
        };
        let in_reach = |it: &&Probe| !self.needs_public || !it.ip().is_some_and(is_private);
        let mut reachable = all.iter().filter(|it| reached.failed_on(it).is_empty());
        if let Some(best) = reachable.find(in_reach).or((!is_control).then_some(first)) {
            return Ok(best.clone());
        }
        let reasons = all.iter().map(|it| match reached.failed_on(it).join(", ") {
            hosts if hosts.is_empty() => {
                format!("\n{} is private, unlike the control nodes", it.address())
            }
            hosts => format!("\n{} is not reachable from {hosts}", it.address()),
        });
        let reasons = String::from_iter(reasons);
        let hint = match facts.identity {
            Some(_) => "it is a node already; see fleet node status there".to_owned(),
            None => format!(
                "{}. NAT must forward port {}, also for the host itself. Or {set_it}",
                ports::firewall_hint(facts),
                self.port
            ),
        };
        let problem = format!("it has no address that all nodes reach:{reasons}");
        Err(facts.refusal(problem).hint(hint))
    }

    pub(super) fn api(&self) -> impl Iterator<Item = Probe> {
        self.hosts.iter().take(MAX_CANDIDATES).map(|host| Probe {
            host: host.clone(),
            port: self.port,
            greeting: self.greeting.clone(),
        })
    }

    fn gateway(&self, api: &Probe) -> Probe {
        Probe {
            port: self.facts.gateway_port(),
            ..api.clone()
        }
    }
}

/// Whether the internet cannot reach an address.
pub(super) fn is_private(address: IpAddr) -> bool {
    match address {
        // 100.64.0.0/10 is the shared address space of RFC 6598.
        IpAddr::V4(ip) => {
            ip.is_private()
                || ip.is_link_local()
                || matches!(ip.octets(), [127, ..] | [100, 64..128, ..])
        }
        IpAddr::V6(ip) => ip.segments()[0] >> 13 != 1,
    }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUBLIC: &str = "203.0.113.1";
    const PRIVATE: &str = "10.0.0.1";

    /// Returns `advertise listen for_client public` of a host behind NAT, or the refusal. The host
    /// reaches the addresses `by_host`, and this machine those `by_client`.
    fn choose(settings: &str, control: &str, by_host: &[&str], by_client: &[&str]) -> String {
        let facts = Facts {
            ssh_addresses: vec![PUBLIC.parse().unwrap()],
            own_addresses: ["172.17.0.1", PRIVATE].map(|it| it.parse().unwrap()).into(),
            settings: toml::from_str(settings).unwrap(),
            ..Facts::default()
        };
        let candidates = Candidates::new(&facts, "hi".to_owned(), Probe::of_node(control).as_ref());
        let probes = |hosts: &[&str]| {
            let all = candidates.probes(MAX_CANDIDATES);
            all.filter(|it| hosts.contains(&&*it.host)).collect()
        };
        let reached = Reached {
            by_hosts: vec![("one".to_owned(), probes(by_host))],
            by_client: probes(by_client),
        };
        match candidates.choose(&reached) {
            Ok(it) => {
                let client = it.for_client.unwrap_or("-".to_owned());
                format!("{} {} {client} {:?}", it.advertise, it.listen, it.public)
            }
            Err(refusal) => refusal.message,
        }
    }

    #[test]
    fn behind_nat_the_public_address_is_advertised_if_all_reach_it() {
        assert_eq!(
            choose("", "", &[PUBLIC, PRIVATE], &[PUBLIC]),
            "203.0.113.1:7400 0.0.0.0:7400 203.0.113.1:7400 [203.0.113.1]"
        );
        assert_eq!(
            choose("", "", &[PRIVATE], &[PUBLIC]),
            "10.0.0.1:7400 0.0.0.0:7400 203.0.113.1:7400 [203.0.113.1]"
        );
    }

    #[test]
    fn the_address_of_a_jump_host_or_proxy_is_not_used() {
        assert_eq!(
            choose("", "", &[PRIVATE], &[PRIVATE]),
            "10.0.0.1:7400 10.0.0.1:7400 10.0.0.1:7400 [10.0.0.1]"
        );
    }

    #[test]
    fn only_a_control_node_must_be_reachable() {
        let refusal = choose("", "", &[], &[PUBLIC]);
        assert!(
            refusal.contains("203.0.113.1:7400 is not reachable from one"),
            "{refusal}"
        );
        assert!(choose("roles = ['worker']", "", &[], &[]).ends_with(" - []"));
    }

    #[test]
    fn a_configured_address_is_checked_and_never_replaced() {
        let settings = "api_listen = '0.0.0.0:7400'\nadvertise = 'one.example.org:7500'";
        assert!(
            choose(settings, "", &["one.example.org", PUBLIC], &[])
                .starts_with("one.example.org:7500 ")
        );
        assert!(choose(settings, "", &[PUBLIC], &[]).contains("no address that all nodes reach"));
        assert!(choose("api_listen = '127.0.0.1:7400'", "", &[PUBLIC], &[]).contains("loopback"));
    }

    #[test]
    fn a_later_node_joins_the_network_of_the_control_nodes() {
        let all = [PUBLIC, PRIVATE, "172.17.0.1"];
        assert!(choose("", "10.0.0.9:7400", &all, &[PUBLIC]).starts_with("10.0.0.1:7400 "));
        assert!(choose("", "203.0.113.9:7400", &all, &[PUBLIC]).starts_with("203.0.113.1:7400 "));
        assert!(choose("", "203.0.113.9:7400", &[PRIVATE], &[PRIVATE]).contains("is private"));
    }
}
