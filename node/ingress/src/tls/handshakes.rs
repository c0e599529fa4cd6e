//! Handshakes, bounded: they are the most expensive thing that a stranger can ask for.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use fleet_trust::{WebAcceptor, WebStream};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::counted::whose;

/// From the first byte to the last, and for a place before that. Slower is an attack or a broken path.
const TIME: Duration = Duration::from_secs(10);

/// At once. Each holds some kilobytes and waits for its client; what they cost in CPU they cost one
/// after the other, so more would only make all of them slower.
const AT_ONCE: usize = 1_024;

/// Of one address, and of those that share a bucket with it: who begins handshakes and does not go on holds up
/// few others.
const OF_A_BUCKET: usize = AT_ONCE / 8;
const BUCKETS: usize = 256;

#[derive(Debug)]
pub(crate) struct Handshakes {
    acceptor: WebAcceptor,
    places: Semaphore,
    /// Addresses have theirs by a keyed hash: nobody can choose whom he is with.
    buckets: Vec<Semaphore>,
    hasher: RandomState,
}

impl Handshakes {
    pub(crate) fn new(acceptor: WebAcceptor) -> Self {
        Self {
            acceptor,
            places: Semaphore::new(AT_ONCE),
            buckets: (0..BUCKETS).map(|_| Semaphore::new(OF_A_BUCKET)).collect(),
            hasher: RandomState::new(),
        }
    }

    /// A connection whose client has shaken hands in time; `None` when the handshake was all that
    /// was asked for.
    /// `client` is none where it comes for many, and may have all places.
    pub(crate) async fn greet(
        &self,
        client: Option<IpAddr>,
        tcp: TcpStream,
    ) -> io::Result<Option<WebStream>> {
        let mut stream = self.greet_within(client, tcp, TIME).await?;
        if !stream.is_over() {
            return Ok(Some(stream));
        }
        stream.shutdown().await?;
        Ok(None)
    }

    async fn greet_within(
        &self,
        client: Option<IpAddr>,
        tcp: TcpStream,
        limit: Duration,
    ) -> io::Result<WebStream> {
        let greeted = async {
            // Who says nothing holds no place.
            tcp.peek(&mut [0]).await?;
            let _of_bucket = match client {
                Some(client) => Some(self.bucket(client).acquire().await),
                None => None,
            };
            let _place = self.places.acquire().await.map_err(io::Error::other)?;
            self.acceptor.accept(tcp).await
        };
        timeout(limit, greeted).await?
    }

    fn bucket(&self, client: IpAddr) -> &Semaphore {
        let hash = self.hasher.hash_one(whose(client));
        &self.buckets[hash as usize % BUCKETS]
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fleet_trust::{Identity, Shows, TicketKeys};
    use tokio::net::TcpListener;

    use super::*;

    struct Nothing;

    impl Shows for Nothing {
        fn identity(&self, _: Option<&str>) -> Option<Identity> {
            None
        }

        fn tickets(&self) -> Arc<TicketKeys> {
            Arc::new(TicketKeys::new([], 0, 0))
        }
    }

    #[tokio::test]
    async fn who_begins_and_does_not_go_on_holds_up_few_others() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let acceptor = WebAcceptor::new(Arc::new(Nothing)).unwrap();
        let handshakes = Arc::new(Handshakes::new(acceptor));
        let (mut silent, mut greeted) = (Vec::new(), tokio::task::JoinSet::new());
        for _ in 0..OF_A_BUCKET + 10 {
            let mut client = TcpStream::connect(address).await.unwrap();
            // The first byte of a record that holds a handshake.
            client.write_all(&[0x16]).await.unwrap();
            silent.push(client);
            let (accepted, _) = listener.accept().await.unwrap();
            let handshakes = Arc::clone(&handshakes);
            greeted.spawn(async move {
                let client = Some([192, 0, 2, 1].into());
                handshakes.greet_within(client, accepted, TIME).await
            });
        }
        let patience = tokio::time::Instant::now() + TIME / 2;
        let free = || handshakes.places.available_permits();
        while free() > AT_ONCE - OF_A_BUCKET {
            assert!(tokio::time::Instant::now() < patience, "{} free", free());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(
            handshakes.bucket([192, 0, 2, 1].into()).available_permits(),
            0
        );
        assert_eq!(free(), AT_ONCE - OF_A_BUCKET);
    }

    #[tokio::test]
    async fn whoever_says_nothing_is_let_go() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let silent = TcpStream::connect(address).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let handshakes = Handshakes::new(WebAcceptor::new(Arc::new(Nothing)).unwrap());
        let limit = Duration::from_millis(50);
        let greeted = handshakes.greet_within(Some(address.ip()), accepted, limit);
        let mut greeted = std::pin::pin!(greeted);
        assert!(futures::poll!(greeted.as_mut()).is_pending());
        let free = || handshakes.places.available_permits();
        assert_eq!(free(), AT_ONCE, "it holds no place");
        let error = greeted.await.expect_err("no handshake");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        drop(silent);
    }
}
