//! `ports`, the ports of health checks, and `links`.

use fleet_model::{
    ids::ServiceName,
    manifest::{Service, Variables},
};

use super::super::{parse, report};

fn www(keys: &str) -> Service {
    let manifest = parse(&format!("services: {{www: {{{keys}}}}}")).unwrap();
    manifest.services.into_values().next().unwrap()
}

fn extra_ports(service: &Service) -> String {
    let ports: Vec<_> = service
        .extra_ports()
        .iter()
        .map(|p| p.to_string())
        .collect();
    ports.join(" ")
}

#[test]
fn all_forms_of_ports_are_read() {
    let service = www(
        "port: 80, ports: [80, 80/udp, '81', {port: 82, protocol: UDP}, {port: 83}], \
         agent: {ports: [84/tcp, 81]}",
    );
    assert_eq!(extra_ports(&service), "80/udp 81/tcp 82/udp 83/tcp 84/tcp");
    assert!(service.agent);
}

#[test]
fn invalid_ports_are_errors() {
    let many: Vec<_> = (1..=33).collect();
    for (ports, expected) in [
        ("5000", "ports must be a list"),
        ("[0]", "a port is a number from 1 to 65535"),
        ("[65536]", "a port is a number from 1 to 65535"),
        ("['80:3000']", "must have the form 5000 or 5001/udp"),
        ("[53/sctp]", "the protocol is tcp or udp"),
        ("[{port: 53, protocol: 17}]", "the protocol is tcp or udp"),
        ("[{port: 53, proto: udp}]", "unknown key \"proto\""),
        (&format!("{many:?}"), "at most 32 entries"),
    ] {
        let error = parse(&format!("services: {{www: {{ports: {ports}}}}}")).unwrap_err();
        assert!(error.problem.contains(expected), "{ports}: {error}");
    }
}

#[test]
fn a_check_port_is_stored_only_if_it_differs_from_the_service_port() {
    let same = "port: 'grpc:80', health: {port: 80}, liveness: {path: /, port: 80}, \
                startupProbe: {tcpSocketPort: '80'}";
    let service = www(same);
    assert_eq!(service.health.port, None);
    assert_eq!(service.liveness.unwrap().port, None);
    assert_eq!(service.startup.unwrap().port, None);

    let service = www(
        "port: 80, health: {port: 81}, liveness: {path: /, port: 82}, \
         startupProbe: {tcpSocketPort: 83}",
    );
    assert_eq!(extra_ports(&service), "81/tcp 82/tcp 83/tcp");
    assert_eq!(service.declared_ports().count(), 1);
}

#[test]
fn a_check_port_is_compared_with_the_service_port_after_interpolation() {
    let manifest = parse("services: {www: {port: '${P}', health: {port: 80}}}").unwrap();
    for (value, expected) in [("80", ""), ("81", "80/tcp")] {
        let variables = Variables::unit("P".into(), value.into());
        let services = manifest.interpolate(&variables).unwrap().services;
        assert_eq!(extra_ports(services.values().next().unwrap()), expected);
    }
}

#[test]
fn links_to_missing_services_or_services_without_ports_are_warnings() {
    let text = "services: {www: {links: [my-api, job, gone]}, my-api: {ports: [53/udp]}, job: {}}";
    let report = report("fleet.yml", text);
    assert_eq!(report.errors, []);
    let warnings: Vec<_> = report.warnings.iter().map(|w| &w.problem).collect();
    assert_eq!(
        warnings,
        [
            "the link from service www to \"job\" has no effect: it has no port",
            "the link from service www to \"gone\" has no effect: there is no such service"
        ]
    );
    let name = |name| ServiceName::parse(name).unwrap();
    let links = &report.manifest.services[&name("www")].links;
    assert_eq!(*links, [name("my-api")].into());
}

#[test]
fn allow_names_apps_and_environments() {
    assert_eq!(
        www("allow: [shop/prod, admin]").allow,
        ["shop/prod", "admin"]
    );
    let with = |entries: &str| parse(&format!("services: {{www: {{allow: ['{entries}']}}}}"));
    for entry in ["*", "shop/", "a/b/c", "10.0.0.0/8"] {
        let error = with(entry).unwrap_err().to_string();
        assert!(error.contains("as shop or shop/prod"), "{error}");
    }
    assert!(with(&"shop,".repeat(65)).is_err());
    // An unset variable must not widen the entry to the whole app.
    let template = with("shop/${STAGE}").unwrap();
    assert!(template.interpolate(&Variables::new()).is_err());
}
