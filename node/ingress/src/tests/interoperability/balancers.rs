//! haproxy and nginx as load balancers in front of one ingress. The scenario `load_balancers` in
//! cluster-tests runs them in front of a whole cluster.
//!
//! The body of a response from `MockUpstream::start(id)` is that id.

use fleet_proto::internal::backend::Protocol;

use super::{command, installed, output, serve};
use crate::protocol::HEALTH_PATH;
use crate::tests::control::MockControl;
use crate::tests::harness::{HOST, Setup, table};
use crate::tests::http2::manual_upstream;
use crate::tests::mock_upstream::MockUpstream;
use crate::tests::raw_connection::RawConnection;
use crate::tests::upstreams::{EARLY_HINTS, FINAL_RESPONSE};

#[tokio::test(flavor = "multi_thread")]
async fn x_forwarded_proto_shows_whether_haproxy_terminated_tls() {
    if !installed(&["haproxy", "curl"]) {
        return;
    }
    let (control, upstream) = (MockControl::start().await, MockUpstream::start(1).await);
    let mut setup = Setup::new(&[&control]);
    setup.proxy_protocol_sources = vec!["127.0.0.1".parse().unwrap()];
    let ingress = setup.serve(&control, table(1, &[&upstream])).await;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let params = rcgen::CertificateParams::new([HOST.to_owned()]).unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let key = fleet_trust::NodeKey::from_pkcs8(&key.serialize_der()).unwrap();
    let pem =
        fleet_trust::certificates_to_pem([certificate.der()]) + &fleet_trust::key_to_pem(&key);
    let directory = setup.directory.path();
    std::fs::write(directory.join("tls.pem"), pem).unwrap();
    for (bind, scheme) in [("ssl crt tls.pem", "https"), ("", "http")] {
        let configuration = format!(
            "global\n maxconn 100\nlisten l\n mode tcp\n timeout connect 20s\n timeout client 20s\n \
             timeout server 20s\n bind fd@3 {bind}\n option httpchk {HEALTH_PATH}\n \
             server s {} send-proxy-v2-ssl check\n",
            ingress.address
        );
        std::fs::write(directory.join("haproxy.cfg"), configuration).unwrap();
        // `serve` passes the listening socket as standard input. The shell moves it to fd 3.
        let line = "exec haproxy -db -f haproxy.cfg 3<&0 </dev/null";
        let (_haproxy, address) = serve(command("sh").args(["-c", line]).current_dir(directory));
        let mut curl = command("curl");
        curl.args([
            "-sSk",
            "-m",
            "20",
            "--noproxy",
            "*",
            "-H",
            &format!("Host: {HOST}"),
        ]);
        assert_eq!(
            output(curl.arg(format!("{scheme}://{address}/"))).await,
            "1"
        );
        let received = upstream.requests().pop().unwrap();
        assert_eq!(received.headers["x-forwarded-proto"], scheme);
        assert_eq!(
            received.headers["x-forwarded-port"],
            address.port().to_string()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_final_response_after_early_hints_passes_through_nginx() {
    if !installed(&["nginx"]) {
        return;
    }
    let (control, (listener, routes)) = (
        MockControl::start().await,
        manual_upstream(Protocol::Http1).await,
    );
    let mut setup = Setup::new(&[&control]);
    setup.trusted = vec!["127.0.0.1".parse().unwrap()];
    let ingress = setup.serve(&control, routes).await;
    let nginx =
        crate::tests::request_smuggling::nginx::Nginx::start("nginx", ingress.address).unwrap();
    let mut client = RawConnection::connect(nginx.address).await;
    client.get(HOST, "/").await;
    let mut upstream = RawConnection::accept(&listener).await;
    upstream.send([EARLY_HINTS, FINAL_RESPONSE].concat()).await;
    let response = client.response().await;
    assert_eq!((response.status, &*response.text()), (200, "ok"));
}
