//! Limits the number and duration of TLS handshakes, which are the most expensive work that an
//! unauthenticated client can cause.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use fleet_trust::{WebAcceptor, WebStream};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::limit::per_ip::client_key;

/// The time limit for a handshake, including the wait for a permit. A slower client is an attacker
/// or has a broken network.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of concurrent handshakes. Each holds a few kilobytes while it waits for the
/// client. More concurrency would only slow all of them down, because they compete for the CPU.
const MAX_CONCURRENT: usize = 1_024;

/// Client addresses are hashed into buckets, and each bucket has this limit. A client that stalls
/// its handshakes therefore blocks few others.
const MAX_PER_BUCKET: usize = MAX_CONCURRENT / 8;
const BUCKETS: usize = 256;

#[derive(Debug)]
pub(crate) struct Handshaker {
    acceptor: WebAcceptor,
    permits: Semaphore,
    buckets: Vec<Semaphore>,
    /// Randomly keyed, so that an attacker cannot choose an address in another client's bucket.
    hasher: RandomState,
}

impl Handshaker {
    pub(crate) fn new(acceptor: WebAcceptor) -> Self {
        Self {
            acceptor,
            permits: Semaphore::new(MAX_CONCURRENT),
            buckets: (0..BUCKETS)
                .map(|_| Semaphore::new(MAX_PER_BUCKET))
                .collect(),
            hasher: RandomState::new(),
        }
    }

    /// Performs the handshake. Returns `None` for an ACME `tls-alpn-01` challenge, which needs only
    /// the handshake.
    ///
    /// `client` is `None` for a trusted proxy, which has no per-address limit.
    pub(crate) async fn accept(
        &self,
        client: Option<IpAddr>,
        tcp: TcpStream,
    ) -> io::Result<Option<WebStream>> {
        let mut stream = self.accept_within(client, tcp, HANDSHAKE_TIMEOUT).await?;
        if !stream.is_acme_challenge() {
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
            // A client that has sent nothing takes no permit.
            tcp.peek(&mut [0]).await?;
            let _bucket_permit = match client {
                Some(client) => Some(self.bucket(client).acquire().await),
                None => None,
            };
            let _permit = self.permits.acquire().await.map_err(io::Error::other)?;
            self.acceptor.accept(tcp).await
        };
        timeout(limit, handshake).await?
    }

    fn bucket(&self, client: IpAddr) -> &Semaphore {
        let hash = self.hasher.hash_one(client_key(client));
        &self.buckets[hash as usize % BUCKETS]
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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

    #[tokio::test]
    async fn stalled_handshakes_of_one_address_take_only_its_share() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let acceptor = WebAcceptor::new(Arc::new(NoCertificates)).unwrap();
        let handshakes = Arc::new(Handshaker::new(acceptor));
        let (mut stalled_clients, mut handshake) = (Vec::new(), tokio::task::JoinSet::new());
        for _ in 0..MAX_PER_BUCKET + 10 {
            let mut client = TcpStream::connect(address).await.unwrap();
            // The first byte of a TLS handshake record.
            client.write_all(&[0x16]).await.unwrap();
            stalled_clients.push(client);
            let (accepted, _) = listener.accept().await.unwrap();
            let handshakes = Arc::clone(&handshakes);
            handshake.spawn(async move {
                let client = Some([192, 0, 2, 1].into());
                handshakes
                    .accept_within(client, accepted, HANDSHAKE_TIMEOUT)
                    .await
            });
        }
        let deadline = tokio::time::Instant::now() + HANDSHAKE_TIMEOUT / 2;
        let free = || handshakes.permits.available_permits();
        while free() > MAX_CONCURRENT - MAX_PER_BUCKET {
            assert!(tokio::time::Instant::now() < deadline, "{} free", free());
            tokio::task::yield_now().await;
        }
        assert_eq!(
            handshakes.bucket([192, 0, 2, 1].into()).available_permits(),
            0
        );
        assert_eq!(free(), MAX_CONCURRENT - MAX_PER_BUCKET);
    }

    #[tokio::test]
    async fn a_silent_client_takes_no_permit_and_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let silent_client = TcpStream::connect(address).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let handshakes = Handshaker::new(WebAcceptor::new(Arc::new(NoCertificates)).unwrap());
        let limit = Duration::from_millis(50);
        let handshake = handshakes.accept_within(Some(address.ip()), accepted, limit);
        let mut handshake = std::pin::pin!(handshake);
        assert!(futures::poll!(handshake.as_mut()).is_pending());
        let free = || handshakes.permits.available_permits();
        assert_eq!(free(), MAX_CONCURRENT, "the client holds a permit");
        let error = handshake.await.expect_err("no handshake");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        drop(silent_client);
    }
}
