//! Binds a store to one node id, permanently.
//!
//! The cluster id and the node id are written durably to a new store before anything else. From
//! then on the node starts only on that store, and exits with code 3 on an empty directory or
//! another node's store. A node that starts empty with an old id could vote twice in one term, or
//! elect a leader from an outdated membership. It must join as a new node instead.

use std::io;
use std::path::Path;

use fleet_proto::internal::RaftIdentity;

use super::codec;
use super::log_store::{self, LogIo, MetaKey, Op, Summary};
use super::{OpenError, Options};

/// Reads the identity of a store. Returns `None` if its creation was not completed.
pub(super) fn read(io: &dyn LogIo) -> io::Result<Option<RaftIdentity>> {
    log_store::read_meta(io, MetaKey::Identity)
}

/// Writes the identity of a new store durably.
pub(crate) fn write(io: &dyn LogIo, cluster_id: &str, node_id: u64) -> io::Result<()> {
    let identity = RaftIdentity {
        cluster_id: cluster_id.to_owned(),
        node_id,
    };
    io.write(vec![Op::PutMeta(
        MetaKey::Identity,
        codec::to_value(&identity),
    )])?;
    io.sync()
}

/// Refuses a store that has no identity, or that belongs to another node or cluster.
pub(super) fn check(found: Option<RaftIdentity>, options: &Options) -> Result<(), OpenError> {
    let Some(found) = found else {
        return Err(wiped(options));
    };
    if found.cluster_id == options.cluster_id && found.node_id == options.node_id {
        return Ok(());
    }
    Err(OpenError::Foreign {
        dir: options.dir.clone(),
        found_cluster: found.cluster_id,
        found_node: found.node_id,
        cluster_id: options.cluster_id.clone(),
        node_id: options.node_id,
    })
}

/// Refuses a store that has lost durable data.
pub(super) fn check_no_data_lost(found: &Summary, dir: &Path) -> Result<(), OpenError> {
    if !found.lost_data() {
        return Ok(());
    }
    Err(OpenError::LostTail {
        dir: dir.to_owned(),
        last_index: found.last_index,
        term: found.term,
        durable_index: found.mark.index,
        durable_term: found.mark.term,
    })
}

pub(super) fn wiped(options: &Options) -> OpenError {
    OpenError::Wiped {
        dir: options.dir.clone(),
        node_id: options.node_id,
    }
}
