//! The addresses at which members are contacted.
//!
//! Changing an address in the membership needs a quorum, and reaching a quorum may need the new
//! address. So the transport's connection pool has its own table in memory, which follows the
//! membership and can be ahead of it. A wrong entry cannot let one process vote as two nodes: every
//! call names its recipient, and any other node refuses it.

use std::collections::BTreeMap;

use openraft::async_runtime::watch::WatchReceiver;

use super::applier::Raft;
use super::handle::Handle;
use super::transport::Pool;

impl Handle {
    /// The current addresses of this node and of all members.
    pub fn addresses(&self) -> BTreeMap<u64, String> {
        let (core, members) = (self.core(), self.members());
        let recorded = members.voters.into_iter().chain(members.learners);
        let mut addresses: BTreeMap<_, _> = recorded
            .map(|(id, address)| (id, core.pool.address(id).unwrap_or(address)))
            .collect();
        addresses.insert(core.node_id, core.advertise.clone());
        addresses
    }

    /// The current address of this node or of a member.
    pub fn address(&self, id: u64) -> Option<String> {
        let core = self.core();
        match id == core.node_id {
            true => Some(core.advertise.clone()),
            false => core.pool.address(id),
        }
    }

    /// Makes calls to a member use `address`, until its address in the membership changes.
    pub fn override_address(&self, id: u64, address: &str) {
        self.core().pool.set_address(id, address);
    }
}

/// Passes each changed address in the membership to the pool, until consensus stops.
pub(super) fn follow_membership(raft: &Raft, pool: Pool) {
    let mut metrics = raft.server_metrics();
    tokio::spawn(async move {
        let mut recorded = BTreeMap::new();
        loop {
            let config = metrics.borrow_watched().membership_config.clone();
            for (id, node) in config.membership().nodes() {
                if recorded.insert(*id, node.addr.clone()).as_ref() != Some(&node.addr) {
                    pool.set_address(*id, &node.addr);
                }
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    });
}
