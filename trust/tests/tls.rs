//! Connections between nodes with the same and with different authorities.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fleet_trust::{
    Authority, Caller, ClientConfig, Credentials, ExpectedPeer, Fingerprint, Incoming,
    NODE_CERTIFICATE_LIFETIME, NodeKey, connector, pinned_client_config,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tonic::transport::server::Connected as _;
use tower::Service as _;

fn new_authority() -> Authority {
    Authority::generate("c1", SystemTime::now()).unwrap()
}

/// Returns the credentials of the node `id`, signed at `now`, which trust all of `trusted`.
fn node(
    issuer: &Authority,
    id: u64,
    roles: &[&str],
    now: SystemTime,
    trusted: &[&Authority],
) -> Credentials {
    let key = NodeKey::generate().unwrap();
    let signed = issuer
        .sign(id, roles.iter().copied(), &key.public(), now)
        .unwrap();
    let authorities = trusted.iter().map(|a| a.certificate().clone()).collect();
    Credentials::new(&signed.certificate, &key, authorities, signed.begins).unwrap()
}

/// Starts a server with these credentials. Returns its address and the callers that it accepts.
async fn serve(server: Credentials) -> (String, mpsc::UnboundedReceiver<Caller>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("https://{}", listener.local_addr().unwrap());
    let server = Arc::new(server);
    let mut incoming = Incoming::new(listener, move || server.clone());
    let (accepted, callers) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(Ok(mut connection)) = incoming.next().await {
            let _ = accepted.send(connection.connect_info());
            connection.write_all(b"!").await.unwrap();
            connection.flush().await.unwrap();
        }
    });
    (uri, callers)
}

/// Connects to a server with the credentials `server`. Returns the caller as the server sees it, or
/// the error.
async fn call(
    server: Credentials,
    expected: ExpectedPeer,
    tls: Arc<ClientConfig>,
) -> Result<Caller, String> {
    let (uri, mut callers) = serve(server).await;
    let mut connector = connector(expected, move || tls.clone());
    let connection = connector.call(uri.parse().unwrap()).await;
    let mut stream = connection.map_err(|error| error.to_string())?.into_inner();
    // With TLS 1.3, a client only learns on its first read that its certificate was refused.
    let mut answer = [0];
    let read = stream.read_exact(&mut answer).await;
    read.map_err(|error| error.to_string())?;
    Ok(callers.recv().await.unwrap())
}

#[tokio::test]
async fn nodes_of_one_authority_authenticate_each_other() {
    let (authority, now) = (new_authority(), SystemTime::now());
    let server = || node(&authority, 1, &["control"], now, &[&authority]);
    let worker = node(&authority, 7, &["worker"], now, &[&authority]);
    for expected in [ExpectedPeer::Control, ExpectedPeer::Node(1)] {
        let caller = call(server(), expected, worker.client_config())
            .await
            .unwrap();
        let peer = caller.peer.unwrap();
        assert_eq!(
            (peer.name.node, peer.authority),
            (7, authority.fingerprint())
        );
        assert!(peer.name.has_role("worker") && !peer.name.has_role("control"));
    }
}

#[tokio::test]
async fn a_client_refuses_an_unexpected_node() {
    let (authority, now) = (new_authority(), SystemTime::now());
    let client = node(&authority, 7, &["worker"], now, &[&authority]).client_config();
    let control = node(&authority, 1, &["control"], now, &[&authority]);
    let worker = node(&authority, 2, &["worker"], now, &[&authority]);
    for (server, expected) in [
        (control, ExpectedPeer::Node(2)),
        (worker, ExpectedPeer::Control),
    ] {
        let error = call(server, expected, client.clone()).await.unwrap_err();
        assert!(error.contains("not valid for name"), "{error}");
    }
}

#[tokio::test]
async fn both_sides_refuse_another_authority() {
    let (ours, theirs, now) = (new_authority(), new_authority(), SystemTime::now());
    let server = || node(&ours, 1, &["control"], now, &[&ours]);
    let foreign = node(&theirs, 7, &["control"], now, &[&theirs]);
    let error = call(server(), ExpectedPeer::Control, foreign.client_config())
        .await
        .unwrap_err();
    assert!(error.contains("certificate"), "{error}");
    // The server also refuses a foreign client that trusts the server's authority.
    let foreign = node(&theirs, 7, &["control"], now, &[&theirs, &ours]);
    let error = call(server(), ExpectedPeer::Control, foreign.client_config())
        .await
        .unwrap_err();
    assert!(
        error.contains("UnknownCA") || error.contains("DecryptError"),
        "{error}"
    );
}

#[tokio::test]
async fn peers_refuse_expired_certificates_but_accept_those_from_the_future() {
    let (authority, now) = (new_authority(), SystemTime::now());
    let hour = Duration::from_secs(3600);
    let valid_node = || node(&authority, 1, &["control"], now, &[&authority]);
    for (signed_at, is_valid) in [
        (now - NODE_CERTIFICATE_LIFETIME + hour, true),
        (now - NODE_CERTIFICATE_LIFETIME - hour, false),
        // These were signed by an authority whose clock is ahead.
        (now + 2 * hour, true),
        (now + 10 * NODE_CERTIFICATE_LIFETIME, true),
    ] {
        // `node` accepts even an expired certificate. Only peers check the dates.
        let other = || node(&authority, 2, &["control"], signed_at, &[&authority]);
        let as_client = call(valid_node(), ExpectedPeer::Control, other().client_config()).await;
        assert_eq!(as_client.is_ok(), is_valid, "{as_client:?}");
        let as_server = call(other(), ExpectedPeer::Control, valid_node().client_config()).await;
        assert_eq!(as_server.is_ok(), is_valid, "{as_server:?}");
    }
}

#[tokio::test]
async fn a_client_connects_with_only_a_fingerprint() {
    let (authority, other, now) = (new_authority(), new_authority(), SystemTime::now());
    let server = || node(&authority, 1, &["control"], now, &[&authority, &other]);
    let pinned_to = |authorities: &[&Authority]| {
        let fingerprints: Vec<Fingerprint> = authorities.iter().map(|a| a.fingerprint()).collect();
        pinned_client_config(&fingerprints).unwrap()
    };
    let caller = call(server(), ExpectedPeer::Control, pinned_to(&[&authority]))
        .await
        .unwrap();
    assert_eq!(caller.peer, None, "the client has no certificate");
    call(
        server(),
        ExpectedPeer::Control,
        pinned_to(&[&other, &authority]),
    )
    .await
    .unwrap();
    for (expected, wrong) in [
        (ExpectedPeer::Control, pinned_to(&[&other])),
        (ExpectedPeer::Control, pinned_to(&[])),
        (ExpectedPeer::Node(2), pinned_to(&[&authority])),
    ] {
        let error = call(server(), expected, wrong).await.unwrap_err();
        assert!(error.contains("certificate"), "{error}");
    }
}

#[tokio::test]
async fn nodes_connect_during_a_rotation_of_the_authority() {
    let (old, new, now) = (new_authority(), new_authority(), SystemTime::now());
    let server = node(&new, 1, &["control"], now, &[&old, &new]);
    let client = node(&old, 7, &["worker"], now, &[&old, &new]);
    let caller = call(server, ExpectedPeer::Control, client.client_config())
        .await
        .unwrap();
    assert_eq!(caller.peer.unwrap().authority, old.fingerprint());
}
