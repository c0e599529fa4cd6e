//! The metadata of every call: cluster, sender, recipient and protocol version.
//!
//! A node refuses calls for another cluster or recipient. Otherwise an address that was reassigned
//! to another node would let one process vote with two ids.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Request, Status};

const VERSION_KEY: &str = "fleet-raft-version";
/// The highest protocol version that the caller supports.
const MAX_VERSION_KEY: &str = "fleet-raft-max-version";
const CLUSTER: &str = "fleet-cluster-id";
/// The metadata key for the sender's node id, which the server compares with the caller's
/// certificate.
pub const FROM_NODE_METADATA: &str = "fleet-from-node";
const TO: &str = "fleet-to-node";
const INSTANCE: &str = "fleet-raft-instance";

/// The protocol versions that this node supports. It sends the lowest until all members support a
/// higher one, so adjacent releases interoperate.
pub const PROTOCOL_VERSIONS: RangeInclusive<u64> = 5..=5;

/// Adds this node's metadata to calls and checks that of other nodes. The server has already
/// authenticated the sender by its certificate.
#[derive(Clone)]
pub(crate) struct CallMetadata {
    cluster: MetadataValue<Ascii>,
    cluster_id: Arc<str>,
    /// The protocol version of outgoing calls.
    version: Arc<AtomicU64>,
    node_id: u64,
    /// A random id that distinguishes two processes with the same node id.
    instance: u64,
}

/// The sender of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Caller {
    pub(super) node: u64,
    /// The random id of the sender's process.
    pub(super) instance: u64,
}

impl CallMetadata {
    /// # Errors
    /// If the cluster id is not a valid header value.
    pub(crate) fn new(cluster_id: &str, node_id: u64) -> Result<Self, String> {
        let cluster = cluster_id
            .parse()
            .map_err(|_| "the cluster id is not printable ASCII".to_owned())?;
        Ok(Self {
            cluster,
            cluster_id: cluster_id.into(),
            version: Arc::new(AtomicU64::new(*PROTOCOL_VERSIONS.start())),
            node_id,
            instance: rand::random(),
        })
    }

    pub(crate) fn set_version(&self, version: u64) {
        self.version.fetch_max(version, Ordering::Relaxed);
    }

    /// Returns a request for the node `to`.
    pub(crate) fn request<M>(&self, to: u64, message: M) -> Request<M> {
        let mut request = Request::new(message);
        self.attach(to, request.metadata_mut());
        request
    }

    fn attach(&self, to: u64, metadata: &mut MetadataMap) {
        metadata.insert(CLUSTER, self.cluster.clone());
        metadata.insert(VERSION_KEY, self.version.load(Ordering::Relaxed).into());
        metadata.insert(MAX_VERSION_KEY, (*PROTOCOL_VERSIONS.end()).into());
        metadata.insert(FROM_NODE_METADATA, self.node_id.into());
        metadata.insert(TO, to.into());
        metadata.insert(INSTANCE, self.instance.into());
    }

    /// Checks that a call comes from this cluster and is addressed to this node. Returns the
    /// sender.
    pub(super) fn check(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let cluster = metadata
            .get(CLUSTER)
            .map(MetadataValue::as_bytes)
            .unwrap_or_default();
        if cluster != self.cluster_id.as_bytes() {
            return Err(Status::failed_precondition(
                "this node belongs to another cluster",
            ));
        }
        let version = number(metadata, VERSION_KEY)?;
        // A lower version is accepted, because 0.5.0 sends 1 until it has loaded its state.
        let highest = *PROTOCOL_VERSIONS.end();
        if version > highest {
            let text = format!(
                "the caller uses Raft protocol version {version}, but this node supports at most \
                 {highest}: upgrade the older fleetd"
            );
            return Err(Status::failed_precondition(text));
        }
        // Refuse a caller that does not support the version in use. Otherwise a node that was
        // downgraded after the cluster switched versions could be elected.
        let required = self.version.load(Ordering::Relaxed);
        if number(metadata, MAX_VERSION_KEY).unwrap_or(version) < required {
            let text = format!("the cluster uses Raft protocol version {required}: upgrade fleetd");
            return Err(Status::failed_precondition(text));
        }
        let to = number(metadata, TO)?;
        if to != self.node_id {
            let text = format!(
                "the call is for node {to}, but this is node {}",
                self.node_id
            );
            return Err(Status::failed_precondition(text));
        }
        Ok(Caller {
            node: number(metadata, FROM_NODE_METADATA)?,
            instance: number(metadata, INSTANCE)?,
        })
    }
}

fn number(metadata: &MetadataMap, key: &'static str) -> Result<u64, Status> {
    let value = metadata.get(key).and_then(|value| value.to_str().ok());
    value.and_then(|value| value.parse().ok()).ok_or_else(|| {
        Status::invalid_argument(format!("metadata {key} is missing or not a number"))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use tonic::Code;

    fn node(cluster: &str, id: u64) -> CallMetadata {
        CallMetadata::new(cluster, id).unwrap()
    }

    #[test]
    fn a_node_accepts_only_calls_addressed_to_it() {
        let receiver = node("c", 2);
        let check = |from: &CallMetadata, to: u64| receiver.check(from.request(to, ()).metadata());
        let one = node("c", 1);
        assert_eq!(check(&one, 2).unwrap().node, 1);
        let again = check(&node("c", 1), 2).unwrap();
        assert_ne!(check(&one, 2).unwrap(), again, "another process");
        let refused = [
            (node("d", 1), 2, Code::FailedPrecondition),
            (node("c", 1), 3, Code::FailedPrecondition),
        ];
        for (from, to, code) in refused {
            assert_eq!(check(&from, to).unwrap_err().code(), code);
        }
        let bare = MetadataMap::new();
        assert_eq!(
            receiver.check(&bare).unwrap_err().code(),
            Code::FailedPrecondition
        );
    }

    #[test]
    fn a_caller_must_support_the_version_in_use() {
        let receiver = node("c", 2);
        let current = node("c", 1).request(2, ()).metadata().clone();
        assert!(receiver.check(&current).is_ok());
        // The replay of an old log does not lower the version.
        receiver.set_version(2);
        let refused = Some(Code::FailedPrecondition);
        for (version, highest, expected) in [
            (1, None, refused),
            (4, Some(4), refused),
            (1, Some(5), None),
            (5, Some(6), None),
            (6, Some(6), refused),
        ] {
            let mut call = current.clone();
            call.insert(VERSION_KEY, MetadataValue::from(version));
            call.remove(MAX_VERSION_KEY);
            if let Some(highest) = highest {
                call.insert(MAX_VERSION_KEY, MetadataValue::from(highest));
            }
            let code = receiver.check(&call).err().map(|status| status.code());
            assert_eq!(code, expected, "{version} {highest:?}");
        }
    }
}
