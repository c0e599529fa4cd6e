//! What a handshake negotiates. Nodes use only TLS 1.3, although the library supports 1.2 for clients
//! of the ingress.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::SystemTime;

use fleet_trust::{
    Authority, CertResolver, Credentials, Identity, Incoming, NodeKey, TicketKeys, WebAcceptor,
    pinned_client_config,
};
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

fn node(authority: &Authority) -> Credentials {
    let key = NodeKey::generate().unwrap();
    let signed = authority
        .sign(1, ["control"], &key.public(), SystemTime::now())
        .unwrap();
    let authorities = vec![authority.certificate().clone()];
    Credentials::new(&signed.certificate, &key, authorities, signed.begins).unwrap()
}

fn client_config(
    authority: &Authority,
    versions: &[&'static SupportedProtocolVersion],
) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(authority.certificate().clone()).unwrap();
    let provider = fleet_trust::provider();
    let builder = ClientConfig::builder_with_provider(provider);
    let mut config = builder
        .with_protocol_versions(versions)
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}

fn host() -> ServerName<'static> {
    "control.fleet.internal".try_into().unwrap()
}

#[tokio::test]
async fn a_node_accepts_only_tls_1_3() {
    let authority = Authority::generate("c1", SystemTime::now()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let credentials = Arc::new(node(&authority));
    let _incoming = Incoming::new(listener, move || credentials.clone());
    for (versions, accepted) in [
        (&[&version::TLS12][..], false),
        (&[&version::TLS12, &version::TLS13], true),
    ] {
        let connector = TlsConnector::from(Arc::new(client_config(&authority, versions)));
        let tcp = TcpStream::connect(address).await.unwrap();
        let handshake = connector.connect(host(), tcp).await;
        assert_eq!(
            handshake.is_ok(),
            accepted,
            "{:?}",
            handshake.as_ref().err()
        );
        if let Ok(stream) = handshake {
            let version = stream.get_ref().1.protocol_version();
            assert_eq!(version, Some(rustls::ProtocolVersion::TLSv1_3));
        }
    }
}

#[tokio::test]
async fn clients_of_a_node_use_only_tls_1_3() {
    let authority = Authority::generate("c1", SystemTime::now()).unwrap();
    let credentials = node(&authority);
    // A server with a valid certificate that supports only TLS 1.2.
    let certified = CertificateWithKey::issued_by(&authority);
    let provider = fleet_trust::provider();
    let mut server = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(certified.chain, certified.key)
        .unwrap();
    server.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(server));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let _ = acceptor.accept(tcp).await;
        }
    });
    let pinned = pinned_client_config(&[authority.fingerprint()]).unwrap();
    for client in [credentials.client_config(), pinned] {
        let tcp = TcpStream::connect(address).await.unwrap();
        let error = TlsConnector::from(client)
            .connect(host(), tcp)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("ProtocolVersion"), "{error}");
    }
    // The version was the cause: a client that allows TLS 1.2 accepts the same server.
    let tcp = TcpStream::connect(address).await.unwrap();
    let client = Arc::new(client_config(&authority, &[&version::TLS12]));
    TlsConnector::from(client)
        .connect(host(), tcp)
        .await
        .unwrap();
}

/// With P-384, a burst of new connections overloads a gateway.
#[tokio::test]
async fn nodes_exchange_keys_with_x25519() {
    let authority = Authority::generate("c1", SystemTime::now()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tcp = TcpStream::connect(listener.local_addr().unwrap()).await;
    let credentials = Arc::new(node(&authority));
    let connector = TlsConnector::from(credentials.client_config());
    let _incoming = Incoming::new(listener, move || credentials.clone());
    let stream = connector.connect(host(), tcp.unwrap()).await.unwrap();
    let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), rustls::NamedGroup::X25519);
}

#[tokio::test]
async fn an_ingress_uses_p384_only_if_the_client_has_nothing_else() {
    let authority = Authority::generate("c1", SystemTime::now()).unwrap();
    let acceptor = WebAcceptor::new(Arc::new(CertificateWithKey::issued_by(&authority))).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(authority.certificate().clone()).unwrap();
    for groups in [
        vec![X25519, SECP256R1, SECP384R1],
        vec![SECP256R1, SECP384R1],
        vec![SECP384R1],
    ] {
        let (expected, mut provider) = (groups[0].name(), fleet_trust::provider());
        Arc::make_mut(&mut provider).kx_groups = groups;
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await;
        let client = TlsConnector::from(Arc::new(config)).connect(host(), tcp.unwrap());
        let server = acceptor.accept(listener.accept().await.unwrap().0);
        let (client, _server) = tokio::try_join!(client, server).unwrap();
        let session = client.get_ref().1;
        let group = session.negotiated_key_exchange_group().unwrap();
        assert_eq!(group.name(), expected);
        // Otherwise the server has asked for another key share.
        assert_eq!(session.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}

/// A node's certificate and key, for a custom server.
struct CertificateWithKey {
    chain: Vec<rustls::pki_types::CertificateDer<'static>>,
    key: rustls::pki_types::PrivateKeyDer<'static>,
}

impl CertificateWithKey {
    fn issued_by(authority: &Authority) -> Self {
        let key = NodeKey::generate().unwrap();
        let signed = authority
            .sign(1, ["control"], &key.public(), SystemTime::now())
            .unwrap();
        Self {
            chain: vec![signed.certificate, authority.certificate().clone()],
            key: rustls::pki_types::PrivatePkcs8KeyDer::from(key.to_pkcs8()).into(),
        }
    }
}

impl CertResolver for CertificateWithKey {
    fn identity(&self, _: Option<&str>) -> Option<Identity> {
        Identity::new(&self.chain, self.key.secret_der()).ok()
    }

    fn tickets(&self) -> Arc<TicketKeys> {
        Arc::new(TicketKeys::new([], 0, 0))
    }
}
