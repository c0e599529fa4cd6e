//! The manifest keys that forward public TCP or UDP ports to a service: the section `balancers`,
//! and `nlb` (network load balancer) within a service.

use fleet_model::manifest::Manifest;

use super::super::parse;

const SERVICES: &str = "services: {web: {command: x, port: 3000}, mqtt: {command: x}}\n";

/// Returns the balancer's name, the public port and the service's port, for each forwarded port.
fn ports(manifest: &Manifest) -> Vec<String> {
    let all = manifest.balancer_ports();
    all.map(|port| format!("{} {} {}", port.name, port.requested, port.target))
        .collect()
}

#[test]
fn every_form_of_ports_is_read() {
    for form in [
        "{53: {protocol: UDP, port: 5353}, 443: 3000}",
        "{53/udp: 5353, '443': {port: '3000'}}",
        "['53:5353/udp', '443:3000']",
    ] {
        let manifest = parse(&format!(
            "{SERVICES}balancers: {{a: {{service: web, ports: {form}}}}}"
        ))
        .unwrap();
        assert_eq!(
            ports(&manifest),
            ["a 53/udp 5353/udp", "a 443/tcp 3000/tcp"],
            "{form}"
        );
        let web = &manifest.services[&manifest.balancers.values().next().unwrap().service];
        assert_eq!(web.extra_ports(), ["5353/udp".parse().unwrap()].into());
        assert_eq!(web.health.port, None);
    }
}

#[test]
fn a_service_without_a_port_is_health_checked_at_its_first_tcp_target() {
    let balancer = "balancers: {a: {service: mqtt, ports: {1/udp: 11, 2: 12, 3: 13}}}";
    let manifest = parse(&format!("{SERVICES}{balancer}")).unwrap();
    let mqtt = manifest.services.values().next().unwrap();
    assert_eq!(mqtt.health.port.as_ref().map(|port| port.number), Some(12));
}

#[test]
fn each_entry_of_nlb_is_a_balancer() {
    let nlb = "[{port: 8443, containerPort: 443, scheme: public}, {port: 50051, scheme: internal}]";
    let manifest = parse(&format!("services: {{api: {{command: x, nlb: {nlb}}}}}")).unwrap();
    assert_eq!(manifest.unsupported(), None);
    assert_eq!(
        ports(&manifest),
        [
            "api-nlb-50051 50051/tcp 50051/tcp",
            "api-nlb-8443 8443/tcp 443/tcp"
        ]
    );
    let restricted = manifest.balancers.values().map(|b| !b.whitelist.is_empty());
    assert!(restricted.eq([true, false]));
    let tls = parse("services: {api: {command: x, nlb: [{port: 1, protocol: tls}]}}");
    assert!(tls.unwrap_err().problem.contains("do not terminate TLS"));
}

#[test]
fn a_whitelist_must_not_expand_to_nothing() {
    let balancer = "balancers: {a: {service: web, ports: {1: 1}, whitelist: '${OFFICE}'}}";
    let manifest = parse(&format!("{SERVICES}{balancer}")).unwrap();
    let error = manifest.interpolate(&Default::default()).unwrap_err();
    assert!(
        error.contains("no network") && error.contains("balancer a"),
        "{error}"
    );
}

#[test]
fn invalid_balancers_are_refused() {
    let many: Vec<_> = (1..=33).map(|port| format!("{port}: {port}")).collect();
    let many = format!("a: {{service: web, ports: {{{}}}}}", many.join(", "));
    for (balancers, expected) in [
        ("a:", "balancer a has no service"),
        ("a: {service: web}", "balancer a has no ports"),
        ("a: {service: web, ports: []}", "balancer a has no ports"),
        ("A: {service: web, ports: {1: 1}}", "lowercase letter"),
        ("a: {service: db, ports: {1: 1}}", "no service \"db\""),
        ("a: {service: web, ports: {0: 1}}", "from 1 to 65535"),
        ("a: {service: web, ports: {1: 65536}}", "from 1 to 65535"),
        ("a: {service: web, ports: {1: }}", "must be a number"),
        (
            "a: {service: web, ports: {1: {protocol: UDP}}}",
            "is missing",
        ),
        (
            "a: {service: web, ports: {1: {port: 1, protocol: SCTP}}}",
            "tcp or udp",
        ),
        (
            "a: {service: web, ports: {1: {port: 1, protcol: UDP}}}",
            "unknown key",
        ),
        (
            "a: {service: web, ports: ['1/tcp:1/udp']}",
            "different protocols",
        ),
        (
            "a: {service: web, ports: ['1:1', '1:2']}",
            "port 1/tcp appears twice",
        ),
        (
            "a: {service: web, ports: {1: 1}}, b: {service: mqtt, ports: {1: 2}}",
            "a and b both listen on port 1/tcp",
        ),
        (&many, "at most 32 ports"),
    ] {
        let error = parse(&format!("{SERVICES}balancers: {{{balancers}}}")).unwrap_err();
        assert!(error.problem.contains(expected), "{balancers}: {error}");
    }
}

#[test]
fn a_service_can_serve_tls_on_its_own_port() {
    for scheme in ["https", "secure-grpc"] {
        let manifest = parse(&format!(
            "services: {{www: {{command: x, port: '{scheme}:443'}}}}"
        ))
        .unwrap();
        assert_eq!(manifest.unsupported(), None);
        assert!(
            manifest
                .services
                .values()
                .all(|www| www.runtime.tls && www.checks_with_tls(None))
        );
    }
}
