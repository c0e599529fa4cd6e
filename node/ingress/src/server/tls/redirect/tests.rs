use std::sync::Arc;

use fleet_proto::internal as wire;

use super::*;
use crate::tests::tls::certificates::TestCertificate;

/// Returns a table in which all environments use self-signed certificates.
fn table() -> Arc<Table<()>> {
    table_with_tls(false, "self-signed", wire::ServedTls::default())
}

fn table_with_tls(redirect: bool, certificate: &str, tls: wire::ServedTls) -> Arc<Table<()>> {
    let environment = |name: &str, host: &str| wire::EnvironmentRoutes {
        app: "shop".to_owned(),
        environment: name.to_owned(),
        hosts: vec![wire::HostRoute {
            host: host.to_owned(),
            ..wire::HostRoute::default()
        }],
        pools: vec![wire::ReleasePool::default()],
        certificate: certificate.to_owned(),
        redirect,
        ..wire::EnvironmentRoutes::default()
    };
    let router = Router::new();
    let table = wire::RouteTable {
        generation: 1,
        environments: vec![
            environment("prod", "*.prod.test"),
            environment("qa", "qa.test"),
        ],
        tls: Some(tls),
    };
    router.apply(table).unwrap();
    router.current.load_full()
}

fn target(host: &str, uri: &str) -> RequestTarget {
    let method = if uri == "*" { "OPTIONS" } else { "GET" };
    let request = Request::builder()
        .method(method)
        .uri(uri)
        .header(HOST, host);
    RequestTarget::parse(&request.body(()).unwrap(), "http").unwrap()
}

#[test]
fn a_tls_connection_serves_one_environment() {
    let table = table();
    for (sni, host, proceeds) in [
        (Some("www.prod.test"), "www.prod.test", true),
        // One connection can serve all hosts of an environment.
        (Some("www.prod.test"), "api.prod.test:8443", true),
        (Some("www.prod.test"), "qa.test", false),
        // An unknown host proceeds to its 404 page.
        (Some("www.prod.test"), "unknown.test", true),
        // These connections got a self-signed certificate, which prod uses too.
        (None, "www.prod.test", true),
        (Some("unknown.test"), "www.prod.test", true),
    ] {
        let transport = Transport::tls(sni);
        let decision = transport.decide(&table, "https", &target(host, "/"));
        let expected = if proceeds {
            Decision::Proceed
        } else {
            Decision::Misdirected
        };
        assert_eq!(decision, expected, "{sni:?} {host}");
    }
    let host = HeaderValue::from_static("www.prod.test");
    let headers_with_host = HeaderMap::from_iter([(HOST, host)]);
    let needs_check =
        |transport: Transport, headers: &HeaderMap| transport.needs_check(&table, headers);
    assert!(
        !needs_check(Transport::tls(Some("WWW.prod.test.")), &headers_with_host),
        "a Host header that matches the SNI name must skip `decide`"
    );
    assert!(needs_check(
        Transport::tls(Some("qa.test")),
        &headers_with_host
    ));
    assert!(needs_check(
        Transport::tls(Some("www.prod.test")),
        &HeaderMap::new()
    ));
    assert!(!needs_check(
        Transport::Plain { https: Some(443) },
        &headers_with_host
    ));
}

#[test]
fn a_redirect_needs_the_setting_an_https_port_and_a_certificate_for_the_host() {
    let tls = wire::ServedTls {
        certificates: vec![TestCertificate::new(&["www.prod.test"]).to_message("shop")],
        ..wire::ServedTls::default()
    };
    let (on, off) = (
        table_with_tls(true, "shop", tls.clone()),
        table_with_tls(false, "shop", tls),
    );
    let redirect = |table: &Table<()>, https, host: &str, uri: &str| {
        let decision = Transport::Plain { https }.decide(table, "http", &target(host, uri));
        match decision {
            Decision::Redirect(location) => location.to_str().unwrap().to_owned(),
            other => format!("{other:?}"),
        }
    };
    for (port, host, uri, location) in [
        (
            443,
            "WWW.prod.test",
            "/a?b=//c",
            "https://www.prod.test/a?b=//c",
        ),
        (443, "www.prod.test:8080", "/", "https://www.prod.test/"),
        (
            8443,
            "www.prod.test:8080",
            "/a%0d%0ab",
            "https://www.prod.test:8443/a%0d%0ab",
        ),
        (443, "www.prod.test", "*", "https://www.prod.test/"),
        (443, "unknown.test", "/", "Proceed"),
        // The certificate does not cover this host.
        (443, "api.prod.test", "/", "Proceed"),
    ] {
        assert_eq!(
            redirect(&on, Some(port), host, uri),
            location,
            "{host} {uri}"
        );
    }
    assert_eq!(
        redirect(&on, None, "www.prod.test", "/"),
        "Proceed",
        "HTTPS is not served here"
    );
    assert_eq!(redirect(&off, Some(443), "www.prod.test", "/"), "Proceed");
    // A proxy in front has already terminated the client's TLS.
    let transport = Transport::Plain { https: Some(443) };
    let decision = transport.decide(&on, "https", &target("www.prod.test", "/"));
    assert_eq!(decision, Decision::Proceed);
}
