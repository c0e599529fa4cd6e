//! Reads the section `balancers`. A balancer forwards TCP or UDP ports of the ingress to target
//! ports of a service. A service's key `nlb` (network load balancer) also defines balancers.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

use std::collections::BTreeMap;

use fleet_model::{
    ids::{BalancerName, ServiceName},
    manifest::{Balancer, MAX_BALANCER_PORTS, MAX_PORTS, Port, Scheme, Service},
    port::{PortError, Protocol, TransportPort},
};

use super::super::{
    ManifestError, Report,
    fields::Fields,
    node::{Key, Node, Value},
    values,
};

type Services = BTreeMap<ServiceName, Service>;
type Balancers = BTreeMap<BalancerName, Balancer>;

/// The client networks that `scheme: internal` allows in an `nlb` entry.
const PRIVATE_NETWORKS: [&str; 6] = [
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "127.0.0.0/8",
    "fc00::/7",
    "::1/128",
];

pub(super) fn read(top: &Fields<'_>, services: &mut Services, report: &mut Report) -> Balancers {
    let mut found = Vec::new();
    // If no service is valid, that is already reported. Do not add an error for each balancer.
    if !services.is_empty() {
        for (key, node) in top.nested("balancers").entries() {
            let balancer = balancer(key, &Fields::of(node), services);
            found.extend(
                report
                    .ok_or_record(balancer)
                    .map(|b| (key.at, key.name.clone(), b)),
            );
        }
    }
    for name in services.keys() {
        for entry in top.nested("services").nested(name.as_str()).list("nlb") {
            let balancer = report.ok_or_record(nlb_entry(name, entry));
            found.extend(balancer.map(|(name, balancer)| (entry.at, name, balancer)));
        }
    }
    let mut balancers = Balancers::new();
    for (at, name, balancer) in found {
        let service = services.get_mut(&balancer.service);
        let added = service.map_or(Ok(()), |service| add_targets(service, &balancer));
        let added = added.and_then(|()| add(&mut balancers, &name, balancer));
        report.ok_or_record(added.map_err(|problem| ManifestError::at(at, problem)));
    }
    balancers
}

/// Gives a service the ports to which a balancer forwards, because Convox does not require them in
/// `ports`.
fn add_targets(service: &mut Service, balancer: &Balancer) -> Result<(), String> {
    let targets = balancer.ports.iter();
    let mut targets = targets.map(|(&port, &number)| TransportPort { number, ..port });
    service.ports.extend(targets.clone());
    // Without a health check, a frontend would get connections before it listens. A health check
    // without a path only opens a TCP connection, despite `Scheme::Http`.
    let health = &mut service.health;
    if service.port.is_none() && health.port.is_none() && health.path.is_none() {
        let tcp = targets.find(|target| target.protocol == Protocol::Tcp);
        health.port = tcp.map(|TransportPort { number, .. }| Port {
            scheme: Scheme::Http,
            number,
        });
    }
    match service.extra_ports().len() {
        0..=MAX_PORTS => Ok(()),
        _ => Err(format!(
            "service {} can have at most {MAX_PORTS} ports, including those of its balancers",
            balancer.service
        )),
    }
}

fn add(balancers: &mut Balancers, name: &str, balancer: Balancer) -> Result<(), String> {
    let name = BalancerName::parse(name).map_err(|error| error.to_string())?;
    for (other_name, other) in &*balancers {
        let mut ports = balancer.ports.keys();
        if let Some(port) = ports.find(|port| other.ports.contains_key(port)) {
            return Err(format!(
                "balancers {other_name} and {name} both listen on port {port}"
            ));
        }
    }
    let all = balancers.values().chain([&balancer]);
    if all.map(|balancer| balancer.ports.len()).sum::<usize>() > MAX_BALANCER_PORTS {
        return Err(format!(
            "the balancers of an app can have at most {MAX_BALANCER_PORTS} ports"
        ));
    }
    match balancers.insert(name.clone(), balancer) {
        None => Ok(()),
        Some(_) => Err(format!("there are two balancers named {name}")),
    }
}

fn balancer(
    key: &Key,
    fields: &Fields<'_>,
    services: &Services,
) -> Result<Balancer, ManifestError> {
    let missing = |name: &str| key.error(format!("balancer {} has no {name}", key.name));
    let service = fields.get("service").ok_or_else(|| missing("service"))?;
    let service = values::service(service, services)?;
    let ports = fields.get("ports").map(ports).transpose()?;
    let ports = ports.filter(|ports| !ports.is_empty());
    Ok(Balancer {
        service,
        ports: ports.ok_or_else(|| missing("ports"))?,
        whitelist: fields.read_all("whitelist", values::networks)?,
    })
}

/// Reads a mapping from ports to targets, or a list of `PORT:TARGET`.
fn ports(node: &Node) -> Result<BTreeMap<TransportPort, u16>, ManifestError> {
    let mut all = Vec::new();
    match &node.value {
        Value::List(items) => {
            for item in items {
                let text = scalar(item)?;
                let (listen, target) = text.split_once(':').unwrap_or((&text, &text));
                all.push((item.at, pair(listen, target, None)));
            }
        }
        _ => {
            for (key, value) in node.entries("ports")? {
                let (target, protocol) = target(value)?;
                all.push((key.at, pair(&key.name, &target, protocol.as_deref())));
            }
        }
    }
    let mut ports = BTreeMap::new();
    for (at, pair) in all {
        let (listen, target) = pair.map_err(|problem| ManifestError::at(at, problem))?;
        if ports.insert(listen, target).is_some() {
            return Err(ManifestError::at(
                at,
                format!("port {listen} appears twice"),
            ));
        }
    }
    Ok(ports)
}

/// Reads `3001` or `{port: 3001, protocol: UDP}`.
fn target(node: &Node) -> Result<(String, Option<String>), ManifestError> {
    let Value::Mapping(entries) = &node.value else {
        return Ok((scalar(node)?, None));
    };
    let is_known = |name: &str| name == "port" || name == "protocol" || name.starts_with("x-");
    if let Some((key, _)) = entries.iter().find(|(key, _)| !is_known(&key.name)) {
        let problem = format!(
            "unknown key {:?} in a port; expected port or protocol",
            key.name
        );
        return Err(key.error(problem));
    }
    let fields = Fields::of(node);
    let port = fields.get("port");
    let port =
        port.ok_or_else(|| node.error("the port of the service is missing; add port: 3000"))?;
    Ok((scalar(port)?, fields.read("protocol", values::text)?))
}

fn scalar(node: &Node) -> Result<String, ManifestError> {
    node.text_or_digits()
        .ok_or_else(|| node.must_be("a port", "a number"))
}

/// Parses a port and its target. The protocol may be given with either of them, or separately.
fn pair(
    listen: &str,
    target: &str,
    protocol: Option<&str>,
) -> Result<(TransportPort, u16), String> {
    let invalid =
        |error: PortError| format!("invalid port mapping {listen:?} to {target:?}: {error}");
    let suffixes = [listen, target].map(|text| text.split_once('/').map(|(_, suffix)| suffix));
    let protocols = suffixes.into_iter().chain([protocol]).flatten();
    let protocols: Vec<Protocol> = protocols
        .map(str::parse)
        .collect::<Result<_, _>>()
        .map_err(invalid)?;
    let protocol = protocols.first().copied().unwrap_or_default();
    if protocols.iter().any(|other| *other != protocol) {
        return Err(format!(
            "port {listen} and its target {target} have different protocols"
        ));
    }
    let number = |text: &str| {
        text.parse()
            .map(|port: TransportPort| port.number)
            .map_err(invalid)
    };
    let port = TransportPort {
        number: number(listen)?,
        protocol,
    };
    Ok((port, number(target)?))
}

/// Each entry is a balancer of its own, because it has its own whitelist.
fn nlb_entry(service: &ServiceName, node: &Node) -> Result<(String, Balancer), ManifestError> {
    let fields = Fields::of(node);
    let number = |name| fields.number(name).and_then(|n| u16::try_from(n).ok());
    let port = number("port").ok_or_else(|| node.error("an entry of nlb has no port"))?;
    let has_value = |name, word| {
        fields
            .text(name)
            .is_some_and(|text| text.eq_ignore_ascii_case(word))
    };
    if has_value("protocol", "tls") {
        return Err(node
            .error("balancers do not terminate TLS; use protocol: tcp, and serve TLS in the app"));
    }
    let mut whitelist = fields.read_all("allow_cidr", values::networks)?;
    if has_value("scheme", "internal") {
        whitelist.extend(PRIVATE_NETWORKS.map(str::to_owned));
    }
    let balancer = Balancer {
        service: service.clone(),
        ports: [(
            TransportPort::tcp(port),
            number("containerPort").unwrap_or(port),
        )]
        .into(),
        whitelist,
    };
    Ok((format!("{service}-nlb-{port}"), balancer))
}
