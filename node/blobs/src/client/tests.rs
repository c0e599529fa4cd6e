//! Tests of fetching an object from its replicas.
#![allow(clippy::unwrap_used)]

use std::{
    pin::Pin,
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use fleet_proto::internal::{
    Chunk, HasRequest, HasResponse,
    blobs_server::{Blobs, BlobsServer},
};
use futures::{Stream, StreamExt as _, stream};
use tonic::{Request, Response};

use super::*;
use crate::{Service, digest};
use fleet_local::trust::testing::TestAuthority;

static AUTHORITY: LazyLock<TestAuthority> = LazyLock::new(|| TestAuthority::new("c1"));

/// How a fake replica responds to `Fetch`.
#[derive(Clone, Copy)]
enum Behaviour {
    Correct,
    /// Fails after this many bytes of the object.
    FailsAt(u64),
    /// Sends everything from the requested offset, with a wrong first byte.
    Corrupts,
    /// Reports a wrong size.
    WrongSize,
    /// Accepts the call and sends nothing.
    Stalls,
}

#[derive(Clone)]
struct Replica {
    content: Arc<Vec<u8>>,
    behaviour: Behaviour,
    /// The requested offsets.
    offsets: Arc<Mutex<Vec<u64>>>,
}

#[tonic::async_trait]
impl Blobs for Replica {
    async fn has(&self, _: Request<HasRequest>) -> Result<Response<HasResponse>, Status> {
        Err(Status::unimplemented("not asked in these tests"))
    }

    type FetchStream = Pin<Box<dyn Stream<Item = Result<Chunk, Status>> + Send>>;

    async fn fetch(
        &self,
        request: Request<FetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let offset = request.into_inner().offset;
        self.offsets.lock().unwrap().push(offset);
        let mut content = self.content.to_vec();
        let mut total = content.len() as u64;
        let mut end = content.len();
        match self.behaviour {
            Behaviour::Correct => {}
            Behaviour::FailsAt(at) => end = (at as usize).max(offset as usize),
            Behaviour::Corrupts => content[offset as usize] ^= 1,
            Behaviour::WrongSize => total += 1,
            Behaviour::Stalls => return Ok(Response::new(Box::pin(stream::pending()))),
        }
        let mut steps = vec![Ok(Chunk {
            data: Bytes::new(),
            total,
        })];
        let rest = content[offset as usize..end].chunks(1000);
        steps.extend(rest.map(|part| {
            Ok(Chunk {
                data: Bytes::copy_from_slice(part),
                total: 0,
            })
        }));
        if end < content.len() {
            steps.push(Err(Status::unavailable("going down")));
        }
        Ok(Response::new(stream::iter(steps).boxed()))
    }
}

fn worker() -> Trust {
    AUTHORITY.node(4, &["worker"])
}

/// Serves on a free port until the test's runtime ends.
async fn serve(service: impl Blobs) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let incoming = AUTHORITY.node(1, &["control"]).incoming(listener);
    tokio::spawn(
        tonic::transport::Server::builder()
            .add_service(BlobsServer::new(service))
            .serve_with_incoming(incoming),
    );
    address
}

struct Fixture {
    content: Arc<Vec<u8>>,
    object: Object,
    store: Store,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let content: Vec<u8> = (0..600_000_u32).flat_map(u32::to_le_bytes).collect();
        let object = Object {
            digest: digest::of(&content),
            size: content.len() as u64,
        };
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 1 << 30).unwrap();
        Self {
            content: Arc::new(content),
            object,
            store,
            dir,
        }
    }

    async fn replica(&self, behaviour: Behaviour) -> (String, Arc<Mutex<Vec<u64>>>) {
        let offsets = Arc::default();
        let content = Arc::clone(&self.content);
        let replica = Replica {
            content,
            behaviour,
            offsets: Arc::clone(&offsets),
        };
        (serve(replica).await, offsets)
    }

    async fn fetch(&self, replicas: &[String]) -> Result<(), Error> {
        let timeouts = Timeouts {
            connect: Duration::from_secs(10),
            stall: Duration::from_secs(10),
        };
        Client::with_timeouts(worker(), timeouts)
            .fetch(&self.object, replicas, &self.store)
            .await
    }

    fn is_stored(&self) -> bool {
        self.store
            .open_verified(&self.object.digest)
            .unwrap()
            .is_some()
    }
}

fn failures(result: Result<(), Error>) -> Vec<Failure> {
    match result {
        Err(Error::Exhausted { attempts, .. }) => attempts
            .into_iter()
            .map(|attempt| attempt.failure)
            .collect(),
        other => panic!("expected that all replicas fail, got {other:?}"),
    }
}

#[tokio::test]
async fn an_object_is_copied_between_stores() {
    let fixture = Fixture::new();
    let dir = tempfile::tempdir().unwrap();
    let source = Store::open(dir.path(), 1 << 30).unwrap();
    let replica = serve(Service::new(source.clone())).await;
    let refused = failures(fixture.fetch(std::slice::from_ref(&replica)).await);
    assert!(
        matches!(&refused[..], [Failure::Refused { status }] if status.code() == Code::NotFound)
    );

    source.put(&fixture.content[..]).unwrap();
    fixture.fetch(std::slice::from_ref(&replica)).await.unwrap();
    assert!(fixture.is_stored());
    // An intact local copy needs no replica, but a damaged one is fetched again.
    fixture.fetch(&[]).await.unwrap();
    let object = fixture
        .dir
        .path()
        .join("objects")
        .join(fixture.object.digest.as_str());
    std::fs::write(object, b"damaged").unwrap();
    assert!(failures(fixture.fetch(&[]).await).is_empty());
    fixture.fetch(&[replica]).await.unwrap();
    assert!(fixture.is_stored());
}

#[tokio::test]
async fn the_next_replica_resumes_at_the_same_offset() {
    let fixture = Fixture::new();
    let (first, _) = fixture.replica(Behaviour::FailsAt(500_000)).await;
    let (stalling, _) = fixture.replica(Behaviour::Stalls).await;
    let (last, offsets) = fixture.replica(Behaviour::Correct).await;
    fixture.fetch(&[first, stalling, last]).await.unwrap();
    assert_eq!(*offsets.lock().unwrap(), [500_000]);
    assert!(fixture.is_stored());
}

#[tokio::test]
async fn a_real_server_resumes_at_an_unaligned_offset() {
    let fixture = Fixture::new();
    let dir = tempfile::tempdir().unwrap();
    let source = Store::open(dir.path(), 1 << 30).unwrap();
    source.put(&fixture.content[..]).unwrap();
    let (first, _) = fixture.replica(Behaviour::FailsAt(262_145)).await;
    fixture
        .fetch(&[first, serve(Service::new(source)).await])
        .await
        .unwrap();
    assert!(fixture.is_stored());
}

#[tokio::test]
async fn after_a_digest_mismatch_the_fetch_restarts_at_offset_0() {
    let fixture = Fixture::new();
    let (correct, offsets) = fixture.replica(Behaviour::Correct).await;
    let (half, _) = fixture.replica(Behaviour::FailsAt(1_000_000)).await;
    let (corrupting, _) = fixture.replica(Behaviour::Corrupts).await;
    fixture.fetch(&[half, corrupting, correct]).await.unwrap();
    assert_eq!(*offsets.lock().unwrap(), [0]);
    assert!(fixture.is_stored());
}

#[tokio::test]
async fn a_server_that_finds_its_copy_damaged_stops_offering_it() {
    let fixture = Fixture::new();
    let dir = tempfile::tempdir().unwrap();
    let source = Store::open(dir.path(), 1 << 30).unwrap();
    source.put(&fixture.content[..]).unwrap();
    let mut damaged = fixture.content.to_vec();
    damaged[7] ^= 1;
    let path = dir
        .path()
        .join("objects")
        .join(fixture.object.digest.as_str());
    std::fs::write(path, damaged).unwrap();

    let (correct, _) = fixture.replica(Behaviour::Correct).await;
    fixture
        .fetch(&[serve(Service::new(source.clone())).await, correct])
        .await
        .unwrap();
    assert!(fixture.is_stored());
    assert!(!source.has(&fixture.object.digest));
}

#[tokio::test]
async fn the_error_names_every_replica_and_its_failure() {
    let fixture = Fixture::new();
    let (wrong_size, _) = fixture.replica(Behaviour::WrongSize).await;
    let (stalling, _) = fixture.replica(Behaviour::Stalls).await;
    // A port on which nothing listens.
    let closed_address = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    let result = fixture
        .fetch(&[
            wrong_size,
            stalling,
            closed_address.to_string(),
            "not an address".into(),
        ])
        .await;
    let message = result.as_ref().unwrap_err().to_string();
    assert!(
        message.contains(&format!("{closed_address}: unreachable")),
        "{message}"
    );
    assert!(matches!(
        failures(result)[..],
        [
            Failure::Size { .. },
            Failure::Stalled { .. },
            Failure::Connect { .. },
            Failure::Address { .. }
        ]
    ));
    assert_eq!(fixture.store.list().unwrap(), []);
}

#[tokio::test]
async fn a_node_of_another_authority_is_refused() {
    let fixture = Fixture::new();
    let (replica, offsets) = fixture.replica(Behaviour::Correct).await;
    let other_ca = TestAuthority::new("c1");
    let foreign = Client::new(other_ca.node(4, &["worker"]));
    let refused = failures(
        foreign
            .fetch(&fixture.object, &[replica], &fixture.store)
            .await,
    );
    assert!(matches!(&refused[..], [Failure::Connect { .. }]));
    assert!(offsets.lock().unwrap().is_empty());
}

#[tokio::test]
async fn concurrent_fetches_transfer_an_object_once() {
    let fixture = Fixture::new();
    let (replica, offsets) = fixture.replica(Behaviour::Correct).await;
    let client = Client::new(worker());
    let done = AtomicUsize::new(0);
    let replicas = [replica];
    let fetches = (0..8).map(|_| async {
        client
            .fetch(&fixture.object, &replicas, &fixture.store)
            .await
            .unwrap();
        done.fetch_add(1, Ordering::Relaxed);
    });
    futures::future::join_all(fetches).await;
    assert_eq!(done.into_inner(), 8);
    assert_eq!(offsets.lock().unwrap().len(), 1);
    assert!(client.locks.is_empty());
}

#[tokio::test]
async fn an_image_layer_is_fetched_although_its_compressed_size_is_not_the_expected_size() {
    let (replica, fixture) = (Fixture::new(), Fixture::new());
    let mut blob = Vec::new();
    layer::encode(&fixture.content[..], &fixture.object.digest, &mut blob).unwrap();
    let stored = replica.store.put(&blob[..]).unwrap();
    assert_ne!(stored.size, fixture.object.size);
    let address = serve(Service::new(replica.store.clone())).await;
    Client::new(worker())
        .fetch(&fixture.object, &[address], &fixture.store)
        .await
        .unwrap();
    assert_eq!(
        fixture.store.size(&fixture.object.digest).unwrap(),
        Some(stored.size)
    );
}
