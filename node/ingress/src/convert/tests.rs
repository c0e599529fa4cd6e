use super::*;

fn table() -> wire::RouteTable {
    let backend = |frontend_id, address: &str| wire::Backend {
        frontend_id,
        address: address.to_owned(),
        protocol: wire::backend::Protocol::Http2.into(),
    };
    let admitted = |networks: &[&str]| wire::Admitted {
        networks: networks.iter().map(|text| (*text).to_owned()).collect(),
    };
    let host = |host: &str| wire::HostRoute {
        host: host.to_owned(),
        release: "R1".to_owned(),
        service: "www".to_owned(),
    };
    let pool = wire::ReleasePool {
        release: "R1".to_owned(),
        service: "www".to_owned(),
        backends: vec![
            backend(7, "127.0.0.1:20000"),
            backend(8, "node-2.test:20001"),
        ],
        response_timeout_ms: 90_000,
        sticky_key: vec![7; 32].into(),
        drain_ms: Some(0),
        streams_requests: true,
        admitted: vec![admitted(&["10.1.0.0/16"]), admitted(&[])],
    };
    let routes = wire::EnvironmentRoutes {
        app: "shop".to_owned(),
        environment: "prod".to_owned(),
        active_release: "R1".to_owned(),
        maintenance: false,
        hosts: vec![host("www.prod.shop.test"), host("*.www.prod.shop.test")],
        pools: vec![pool],
        settings: Some(wire::RouteSettings {
            response_timeout_ms: 5_000,
            hold_ms: 0,
        }),
        certificate: "shop".to_owned(),
        redirect: true,
        admitted: Some(admitted(&["10.0.0.0/8", "192.0.2.7/32", "2001:db8::/32"])),
        requests: None,
        address_requests: Some(wire::RouteLimit {
            in_flight: 3,
            per_second: 10,
            burst: 20,
        }),
        body_bytes: 1 << 20,
    };
    wire::RouteTable {
        generation: 4,
        environments: vec![routes],
        tls: Some(wire::ServedTls {
            certificates: Vec::new(),
            tickets: Some(wire::TicketKeys::default()),
            answers: vec![wire::AcmeAnswer {
                host: "www.prod.shop.test".to_owned(),
                token: "token".to_owned(),
                proof: "token.thumb".to_owned(),
                tls_alpn: true,
            }],
        }),
    }
}

#[test]
fn there_and_back() {
    let spec = spec_from_wire(table()).expect("a sound table");
    assert_eq!(spec_to_wire(&spec), table());
}

#[test]
fn a_frontend_may_be_in_two_pools_of_its_environment() {
    let mut table = table();
    let shared = wire::ReleasePool {
        release: String::new(),
        ..table.environments[0].pools[0].clone()
    };
    table.environments[0].pools.push(shared);
    let spec = spec_from_wire(table.clone()).expect("a sound table");
    assert_eq!(spec_to_wire(&spec), table);
    table.environments[0].pools[1].backends[0].address = "127.0.0.1:20009".to_owned();
    assert_eq!(spec_from_wire(table), Err(Nonsense::Frontend(7)));
}

#[test]
fn nonsense_is_refused_as_a_whole() {
    let refusal = |change: fn(&mut wire::RouteTable)| {
        let mut wire = table();
        change(&mut wire);
        spec_from_wire(wire).expect_err("nonsense").to_string()
    };
    type Change = fn(&mut wire::RouteTable);
    let table: &[(Change, &str)] = &[
        (
            |t| t.environments.push(t.environments[0].clone()),
            "environment shop/prod comes twice",
        ),
        (
            |t| t.environments[0].hosts[0].host = "w w".to_owned(),
            "host \"w w\" of shop/prod is no host name",
        ),
        (
            |t| t.environments[0].hosts[0].release = "R2".to_owned(),
            "host \"www.prod.shop.test\" of shop/prod points at no pool",
        ),
        (
            |t| t.environments[0].pools[0].backends[0].address = "localhost".to_owned(),
            "frontend 7 of shop/prod has the address \"localhost\", which is none",
        ),
        (
            |t| t.environments[0].pools[0].backends[0].frontend_id = 8,
            "frontend 8 comes twice",
        ),
        (
            |t| t.environments[0].pools[0].backends[1].protocol = 3,
            "frontend 8 of shop/prod speaks a protocol that is not known here",
        ),
        (
            |t| t.environments[0].pools[0].admitted[0].networks[0] = "10.1.0.1/16".to_owned(),
            "shop/prod lets in \"10.1.0.1/16\", which is no network",
        ),
    ];
    for (change, sentence) in table {
        assert_eq!(&refusal(*change), sentence);
    }
}

/// docs/autoscaling.md says what reports cost.
#[test]
fn the_load_of_a_frontend_takes_at_most_64_bytes() {
    use prost::Message as _;
    // A thousand requests a second, with latencies over four powers of two.
    let counted = super::super::load::Delta {
        sent: 1000,
        requests: 1000,
        latency: (60..76).map(|bucket| (bucket, 62)).collect(),
        ..Default::default()
    };
    let load = FrontendLoad {
        id: 1_000_000,
        in_flight: 20,
        ejected: false,
        counted,
    };
    let status = wire::IngressStatus {
        busy: vec![load.id],
        load: vec![load_to_wire(load)],
        ..wire::IngressStatus::default()
    };
    assert!(status.encoded_len() <= 64, "{}", status.encoded_len());
}
