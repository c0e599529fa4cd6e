//! Derives and encodes each change of the route table once, for all ingresses.

use std::{collections::BTreeMap, sync::Arc};

use fleet_model::State;
use fleet_proto::internal::{Fence, IngressHello, ingress_order::Routes as Encoded};
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::sync::{Mutex, OnceCell, watch};

use super::{pause_after, routes};
use crate::{Context, certificates::KeyDecryptor, context::control_addresses};

/// Deriving and sending this many compressed bytes costs about as much as one more message.
const BYTES_PER_MESSAGE: usize = 4 << 10;
/// An order to a worker costs as much as this many tables, because it leads to commits.
const TABLES_PER_ORDER: usize = 4;

/// Smaller routes are not compressed, because that would cost more than it saves.
const MIN_COMPRESSED_BYTES: usize = 4 << 10;

#[derive(Clone, Default)]
pub(super) struct Update {
    pub(super) routes: Option<Encoded>,
    pub(super) is_compressed: bool,
}

#[derive(Clone, Default)]
pub(super) struct Feed(watch::Sender<Arc<Table>>);

/// One version of the route table.
#[derive(Default)]
pub(super) struct Table {
    state: State,
    pub(super) fence: Fence,
    pub(super) control_addresses: Vec<String>,
    /// By the version that an ingress has.
    encoded: Mutex<BTreeMap<Option<u64>, Update>>,
    digest: OnceCell<Vec<u8>>,
}

impl Feed {
    /// Returns a receiver whose table is that of the local state.
    pub(super) fn subscribe(&self, context: &Context) -> watch::Receiver<Arc<Table>> {
        self.update(context);
        self.0.subscribe()
    }

    /// Waits until the table has at least this version.
    pub(super) async fn reached(&self, version: u64) {
        // `self` has the sender, so this cannot fail.
        let _ = self
            .0
            .subscribe()
            .wait_for(|it| it.version() >= version)
            .await;
    }

    pub(super) async fn run(self, context: Arc<Context>) {
        context
            .while_leader(|| async {
                let mut states = context.state.clone();
                while states.changed().await.is_ok() {
                    let (base, recipients) = (self.0.borrow().version(), self.0.receiver_count());
                    if recipients > 0 && self.update(&context) {
                        let table = self.0.borrow().clone();
                        let bytes = table
                            .since(&context, Some(base))
                            .await
                            .routes
                            .map_or(0, |it| it.encoded_len());
                        pause_after(
                            recipients * (1 + bytes / BYTES_PER_MESSAGE) / TABLES_PER_ORDER,
                        )
                        .await;
                    }
                }
            })
            .await;
    }

    fn update(&self, context: &Context) -> bool {
        self.0.send_if_modified(|table| {
            let state = context.local_state();
            let (fence, control_addresses) =
                (context.fence(&state), control_addresses(context, &state));
            let is_new = (fence.term, state.route_version, &control_addresses)
                != (table.fence.term, table.version(), &table.control_addresses);
            // The routes of a later state are the same, but the keys in it may have been encrypted again.
            if is_new
                || state.trust.keys != table.state.trust.keys
                || !state.certificates.ptr_eq(&table.state.certificates)
                || state.tls != table.state.tls
            {
                *table = Arc::new(Table {
                    state,
                    fence,
                    control_addresses,
                    ..Table::default()
                });
            }
            is_new
        })
    }
}

impl Table {
    pub(super) fn version(&self) -> u64 {
        self.state.route_version
    }

    /// Whether an ingress reports the version and the digest of this table.
    pub(super) async fn is_known_to(&self, context: &Context, hello: &IngressHello) -> bool {
        let digest = || async {
            match self.encode(context, None) {
                Some(Encoded::Full(bytes)) => Sha256::digest(bytes).to_vec(),
                _ => Vec::new(),
            }
        };
        hello.applied_generation == self.version()
            && hello.table_digest == *self.digest.get_or_init(digest).await
    }

    /// Returns the changes since the version `base`, if there are any, or the whole table.
    pub(super) async fn since(&self, context: &Context, base: Option<u64>) -> Update {
        let mut encoded = self.encoded.lock().await;
        let update = || Update::new(self.encode(context, base));
        encoded.entry(base).or_insert_with(update).clone()
    }

    fn encode(&self, context: &Context, base: Option<u64>) -> Option<Encoded> {
        let (decryptor, node) = (KeyDecryptor::new(context), &context.node.settings);
        let Some(base) = base else {
            let table = routes::full(&self.state, &decryptor, node);
            return Some(Encoded::Full(table.encode_to_vec().into()));
        };
        let delta = routes::delta(&self.state, base, &decryptor, node)?;
        Some(Encoded::Delta(delta.encode_to_vec().into()))
    }
}

impl Update {
    fn new(mut routes: Option<Encoded>) -> Self {
        let mut is_compressed = false;
        if let Some(Encoded::Full(bytes) | Encoded::Delta(bytes)) = &mut routes
            && bytes.len() >= MIN_COMPRESSED_BYTES
            && let Ok(compressed) = zstd::bulk::compress(bytes, 1)
        {
            (*bytes, is_compressed) = (compressed.into(), true);
        }
        Self {
            routes,
            is_compressed,
        }
    }
}
