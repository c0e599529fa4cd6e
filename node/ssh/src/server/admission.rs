//! Limits the connections that have not logged in yet.
//!
//! At the limit, the client with the most such connections loses its oldest. Refusing the newest
//! instead would let idle connections lock out all users.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::{Mutex, PoisonError},
};

use tokio::sync::oneshot;

const MAX_PENDING: usize = 128;

/// The connections that have not logged in, oldest first. Dropping a sender closes its connection.
#[derive(Default)]
pub(super) struct PendingLogins(Mutex<Vec<(IpAddr, oneshot::Sender<()>)>>);

impl PendingLogins {
    /// Registers a new connection. It counts towards the limit until the returned receiver is
    /// dropped. The receiver completes when the connection is evicted, and the caller must then
    /// close it.
    pub(super) fn admit(&self, client: IpAddr) -> oneshot::Receiver<()> {
        let mut pending = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pending.retain(|(_, connection)| !connection.is_closed());
        let (sender, receiver) = oneshot::channel();
        pending.push((subscriber(client), sender));
        if pending.len() > MAX_PENDING {
            let mut counts = BTreeMap::<IpAddr, usize>::new();
            for (client, _) in pending.iter() {
                *counts.entry(*client).or_default() += 1;
            }
            let highest_count = counts.values().max();
            let oldest = pending
                .iter()
                .position(|(client, _)| counts.get(client) == highest_count);
            pending.remove(oldest.unwrap_or_default());
        }
        receiver
    }
}

/// Returns the address by which connections are counted. For IPv6 it is the /64, which one
/// subscriber owns.
fn subscriber(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn a_client_with_many_connections_evicts_only_its_own() {
        let pending = PendingLogins::default();
        let mut user = pending.admit([192, 0, 2, 1].into());
        let admit = |host| pending.admit([0x2001, 0xdb8, 0, 0, 0, 0, 0, host].into());
        let mut many: Vec<_> = (0..500_u16).map(admit).collect();
        many.retain_mut(|connection| connection.try_recv() == Err(TryRecvError::Empty));
        assert_eq!(many.len(), MAX_PENDING - 1);
        assert_eq!(user.try_recv(), Err(TryRecvError::Empty));
    }
}
