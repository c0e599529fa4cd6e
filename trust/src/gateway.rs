//! Mutual TLS to the gateway of a node. Either side may have opened the TCP connection.

use std::{io, sync::Arc};

use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::{Credentials, ExpectedPeer, NodeName};

/// The ALPN id, which has the version of the gateway's protocol.
const PROTOCOL: &[u8] = b"fleet-gateway/1";

/// A connection after its handshake.
pub type Session = (TcpStream, rustls::Connection);

/// Fails unless the server is the gateway of `node`.
pub async fn connect(credentials: &Credentials, tcp: TcpStream, node: u64) -> io::Result<Session> {
    let mut config = Arc::unwrap_or_clone(credentials.client_config());
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    let (connector, name) = (
        TlsConnector::from(Arc::new(config)),
        ExpectedPeer::Node(node).host()?,
    );
    let (tcp, tls) = connector.connect(name, tcp).await?.into_inner();
    Ok((tcp, tls.into()))
}

/// Returns the session and the id of the client. Fails unless that has a certificate of this cluster.
pub async fn accept(credentials: &Credentials, tcp: TcpStream) -> io::Result<(Session, u64)> {
    let mut config = Arc::unwrap_or_clone(credentials.server_config());
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    let (tcp, tls) = TlsAcceptor::from(Arc::new(config))
        .accept(tcp)
        .await?
        .into_inner();
    let certificate = tls.peer_certificates().and_then(<[_]>::first);
    let name = certificate.and_then(NodeName::in_certificate);
    let name = name.filter(|name| name.cluster == credentials.name().cluster);
    Ok((
        (tcp, tls.into()),
        name.ok_or(io::ErrorKind::PermissionDenied)?.node,
    ))
}
