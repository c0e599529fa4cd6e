//! Validation of route tables, and their stored form.
//!
//! In the protobuf messages, `generation` is the version of the route table, a `Backend` is an
//! upstream, and `Admitted` is an allowlist.

use fleet_proto::internal as wire;

use super::InvalidRoutes;
use super::router::Router;

/// Applies `table` to a new router, and returns the message that the router would store.
fn round_trip(table: wire::RouteTable) -> Result<wire::RouteTable, InvalidRoutes> {
    let router = Router::<()>::new();
    router.apply(table)?;
    Ok(router.to_message().expect("a table"))
}

fn table() -> wire::RouteTable {
    let backend = |frontend_id, address: &str| wire::Backend {
        frontend_id,
        address: address.to_owned(),
        protocol: wire::backend::Protocol::Http2.into(),
        ..Default::default()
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
        cache: true,
        canary: None,
        hold_ms: 0,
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
        sign_in: None,
        purge_count: 3,
        purges: Vec::new(),
        domains: Default::default(),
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
        balancers: Vec::new(),
    };
    wire::RouteTable {
        generation: 4,
        environments: vec![routes],
        tls: Some(wire::ServedTls {
            certificates: Vec::new(),
            tickets: Some(wire::TicketKeys::default()),
            answers: vec![wire::AcmeAnswer {
                dns_name: String::new(),
                dns_value: String::new(),
                host: "www.prod.shop.test".to_owned(),
                token: "token".to_owned(),
                proof: "token.thumb".to_owned(),
                tls_alpn: true,
            }],
        }),
    }
}

#[test]
fn a_table_is_stored_as_it_was_received() {
    assert_eq!(round_trip(table()), Ok(table()));
}

#[test]
fn equivalent_spellings_are_stored_in_canonical_form() {
    let mut other = table();
    let routes = &mut other.environments[0];
    routes.hosts[0].host = "WWW.prod.shop.test.".to_owned();
    routes.admitted.as_mut().unwrap().networks[1] = "192.0.2.7".to_owned();
    // 2000 is the default, which is stored as 0. A burst without a rate limits nothing.
    routes.settings.as_mut().unwrap().hold_ms = 2_000;
    routes.requests = Some(wire::RouteLimit {
        burst: 5,
        ..wire::RouteLimit::default()
    });
    assert_eq!(round_trip(other), Ok(table()));
}

#[test]
fn two_pools_can_share_an_upstream_only_with_the_same_address() {
    let mut table = table();
    let shared = wire::ReleasePool {
        release: String::new(),
        ..table.environments[0].pools[0].clone()
    };
    table.environments[0].pools.push(shared);
    assert_eq!(round_trip(table.clone()).as_ref(), Ok(&table));
    table.environments[0].pools[1].backends[0].address = "127.0.0.1:20009".to_owned();
    assert_eq!(round_trip(table), Err(InvalidRoutes::DuplicateUpstream(7)));
}

#[test]
fn an_invalid_table_is_rejected_and_changes_nothing() {
    let router = Router::<()>::new();
    router.apply(table()).expect("a valid table");
    let error = |change: fn(&mut wire::RouteTable)| {
        let mut invalid = table();
        invalid.generation += 1;
        change(&mut invalid);
        let error = router.apply(invalid).expect_err("an invalid table");
        assert_eq!(router.to_message(), Some(table()));
        error.to_string()
    };
    type Change = fn(&mut wire::RouteTable);
    let cases: &[(Change, &str)] = &[
        (
            |t| t.environments.push(t.environments[0].clone()),
            "environment shop/prod appears twice",
        ),
        (
            |t| t.environments[0].hosts[0].host = "w w".to_owned(),
            "host \"w w\" of shop/prod is not a valid host name",
        ),
        (
            |t| t.environments[0].hosts[0].release = "R2".to_owned(),
            "host \"www.prod.shop.test\" of shop/prod refers to an unknown pool",
        ),
        (
            |t| t.environments[0].pools[0].backends[0].address = "localhost".to_owned(),
            "frontend 7 of shop/prod has the invalid address \"localhost\"",
        ),
        (
            |t| t.environments[0].pools[0].backends[0].frontend_id = 8,
            "frontend 8 appears twice",
        ),
        (
            |t| t.environments[0].pools[0].backends[1].protocol = 3,
            "frontend 8 of shop/prod uses an unknown protocol",
        ),
        (
            |t| t.environments[0].pools[0].admitted[0].networks[0] = "10.1.0.1/16".to_owned(),
            "shop/prod allows the invalid network \"10.1.0.1/16\"",
        ),
    ];
    for (change, message) in cases {
        assert_eq!(&error(*change), message);
    }
}

#[test]
fn a_delta_is_validated_together_with_the_current_table() {
    let router = Router::<()>::new();
    router.apply(table()).expect("a valid table");
    let mut upsert = table().environments;
    upsert[0].environment = "stage".to_owned();
    let delta = wire::RouteDelta {
        base_generation: 4,
        generation: 5,
        upsert,
        ..wire::RouteDelta::default()
    };
    assert_eq!(
        router.apply_delta(delta),
        Err(InvalidRoutes::DuplicateUpstream(7))
    );
    assert_eq!(router.to_message(), Some(table()));
}

/// Each ingress reports the load of its upstreams to the leader. This bounds the resulting network
/// traffic in a large cluster.
#[test]
fn the_load_report_of_an_upstream_takes_at_most_64_bytes() {
    use prost::Message as _;
    // A thousand requests a second, with latencies over four powers of two.
    let load = wire::FrontendLoad {
        frontend_id: 1_000_000,
        sent: 1000,
        requests: 1000,
        in_flight: 20,
        latency_bucket: (60..76).collect(),
        latency_count: vec![62; 16],
        ..wire::FrontendLoad::default()
    };
    let status = wire::IngressStatus {
        busy: vec![load.frontend_id],
        load: vec![load],
        ..wire::IngressStatus::default()
    };
    assert!(status.encoded_len() <= 64, "{}", status.encoded_len());
}
