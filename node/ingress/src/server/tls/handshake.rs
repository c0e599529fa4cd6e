//! Limits the number and duration of TLS handshakes, which are the most expensive work that an
//! unauthenticated client can cause.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fleet_trust::{ACME_TLS_1, PendingConnections, WebAcceptor, WebStream};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The time limit for a handshake. A slower client is an attacker or has a broken network.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of concurrent handshakes. Each holds a few kilobytes while it waits for the
/// client. A core needs about half a second for so many, which is longer than most round trips.
const MAX_CONCURRENT: usize = 4_096;

#[derive(Debug)]
pub(crate) struct Handshaker {
    acceptor: WebAcceptor,
    pending: Arc<PendingConnections>,
}

impl Handshaker {
    pub(crate) fn new(acceptor: WebAcceptor) -> Self {
        Self {
            acceptor,
            pending: PendingConnections::new(MAX_CONCURRENT),
        }
    }

    /// Performs the handshake. Returns `None` for an ACME `tls-alpn-01` challenge, which needs only
    /// the handshake.
    ///
    /// `client` is `None` for a trusted proxy, which would be the first to be evicted, and is not
    /// counted.
    pub(crate) async fn accept(
        &self,
        client: Option<IpAddr>,
        tcp: TcpStream,
    ) -> io::Result<Option<WebStream>> {
        let mut stream = self.accept_within(client, tcp, HANDSHAKE_TIMEOUT).await?;
        // No data may follow the handshake of a challenge (RFC 8737, section 3).
        if stream.get_ref().1.alpn_protocol() != Some(ACME_TLS_1) {
            return Ok(Some(stream));
        }
        stream.shutdown().await?;
        Ok(None)
    }

    async fn accept_within(
        &self,
        client: Option<IpAddr>,
        tcp: TcpStream,
        limit: Duration,
    ) -> io::Result<WebStream> {
        let handshake = async {
            // A client that has sent nothing has caused no work.
            tcp.peek(&mut [0]).await?;
            let handshake = std::pin::pin!(self.acceptor.accept(tcp));
            match client {
                Some(client) => self.pending.admit(client).run(handshake).await?,
                None => handshake.await,
            }
        };
        timeout(limit, handshake).await?
    }
}

#[cfg(test)]
mod tests {
    use fleet_trust::{CertResolver, Identity, TicketKeys};
    use tokio::net::TcpListener;

    use super::*;

    struct NoCertificates;

    impl CertResolver for NoCertificates {
        fn identity(&self, _: Option<&str>) -> Option<Identity> {
            None
        }

        fn tickets(&self) -> Arc<TicketKeys> {
            Arc::new(TicketKeys::new([], 0, 0))
        }
    }

    fn handshaker(limit: usize) -> Handshaker {
        Handshaker {
            acceptor: WebAcceptor::new(Arc::new(NoCertificates)).unwrap(),
            pending: PendingConnections::new(limit),
        }
    }

    /// Returns the client's and the server's end, after `sent` has arrived.
    async fn connection(sent: &[u8]) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        if !sent.is_empty() {
            client.write_all(sent).await.unwrap();
            server.readable().await.unwrap();
        }
        (client, server)
    }

    #[tokio::test]
    async fn stalled_handshakes_displace_only_those_of_their_own_address() {
        let (handshaker, mut clients, mut handshakes) = (handshaker(3), Vec::new(), Vec::new());
        for host in [None, Some(1), Some(2), Some(2), Some(2), Some(3)] {
            // The first byte of a TLS handshake record.
            let (client, server) = connection(&[0x16]).await;
            let address = host.map(|it: u8| [192, 0, 2, it].into());
            let mut handshake = Box::pin(handshaker.accept(address, server));
            assert!(futures::poll!(&mut handshake).is_pending());
            clients.push(client);
            handshakes.push(handshake);
        }
        let mut has_ended = Vec::new();
        for handshake in &mut handshakes {
            has_ended.push(futures::poll!(handshake).is_ready());
        }
        assert_eq!(has_ended, [false, false, true, true, false, false]);
    }

    #[tokio::test]
    async fn a_silent_client_is_not_counted_and_times_out() {
        let (handshaker, (_client, server)) = (handshaker(0), connection(&[]).await);
        let (client, limit) = (Some([192, 0, 2, 1].into()), Duration::from_millis(50));
        let result = handshaker.accept_within(client, server, limit).await;
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
