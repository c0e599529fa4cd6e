//! Control nodes find each other after their addresses have changed, also without a quorum.
//!
//! A node whose address has changed, or that cannot complete a quorum read, exchanges member
//! addresses with every address that it knows. A received address is only a hint until the member
//! has authenticated there. The leader then commits it ([`super::membership`]).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use fleet_local::config::Peers;
use fleet_proto::internal::{MemberAddresses, membership_client::MembershipClient};
use fleet_trust::ExpectedPeer;
use futures::future::join_all;
use tonic::transport::{Channel, Endpoint};

use crate::context::Context;

const INTERVAL: Duration = Duration::from_secs(2);

/// Long enough that a busy member is not mistaken for one that has left its address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit of an address exchange, including the time in which the other node verifies the
/// addresses.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of probing an address for a member.
#[derive(PartialEq, Eq)]
enum Presence {
    /// The member does not authenticate there, or advertises another address.
    Absent,
    /// The member authenticates there, but does not report its address.
    Unconfirmed,
    Confirmed,
}

pub(crate) async fn run(context: Arc<Context>) {
    let own = context.node.settings.advertise.to_string();
    let consensus = &context.consensus;
    loop {
        let own_address_is_recorded = consensus.members().address(context.id().0) == Some(&own);
        // A follower remembers its last leader, so only a read shows whether it is connected.
        if !own_address_is_recorded || consensus.read_barrier().await.is_err() {
            let peers = Peers::read(&context.node.paths()).control;
            let mut targets: BTreeSet<_> = peers.iter().map(ToString::to_string).collect();
            targets.extend(consensus.addresses().into_values());
            targets.remove(&own);
            join_all(targets.iter().map(|target| exchange(&context, target))).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

pub(crate) fn known_addresses(context: &Context) -> MemberAddresses {
    MemberAddresses {
        addresses: context.consensus.addresses(),
    }
}

/// Verifies the addresses that differ from the known ones. A new address is used if the member is
/// present there and absent from its old one. If it is confirmed at the old one too, the new one
/// belongs to a copy (such as a copied VM) and is ignored from then on.
pub(crate) async fn learn(context: &Context, hints: &MemberAddresses) {
    let mut known = context.consensus.addresses();
    known.remove(&context.id().0);
    let checks = known.iter().map(|(&node, old)| async move {
        let Some(new) = hints.addresses.get(&node).filter(|new| *new != old) else {
            return;
        };
        let candidate = (node, new.clone());
        let is_duplicate = context.duplicates.lock().await.contains(&candidate);
        if is_duplicate || probe(context, node, new).await == Presence::Absent {
            return;
        }
        match probe(context, node, old).await {
            Presence::Absent => {
                tracing::info!(node, old, new, "a member has changed its address");
                context.consensus.override_address(node, new);
                // No node sends the address again if this process restarts before it has connected.
                Peers::add(&context.node.paths(), new);
            }
            Presence::Unconfirmed => {}
            Presence::Confirmed => {
                tracing::warn!(node, address = new, "ignoring a copy of a running member");
                context.duplicates.lock().await.insert(candidate);
            }
        }
    });
    join_all(checks).await;
}

async fn exchange(context: &Context, address: &str) {
    let Some(mut client) = connect(context, address, ExpectedPeer::Control).await else {
        return;
    };
    match client.exchange_addresses(known_addresses(context)).await {
        Ok(response) => learn(context, response.get_ref()).await,
        Err(status) => tracing::debug!(address, %status, "could not exchange addresses"),
    }
}

async fn probe(context: &Context, node: u64, address: &str) -> Presence {
    let Some(mut client) = connect(context, address, ExpectedPeer::Node(node)).await else {
        return Presence::Absent;
    };
    let response = client.exchange_addresses(MemberAddresses::default()).await;
    let advertised = response
        .ok()
        .and_then(|response| response.into_inner().addresses.remove(&node));
    match advertised {
        None => Presence::Unconfirmed,
        Some(advertised) if advertised == address => Presence::Confirmed,
        Some(_) => Presence::Absent,
    }
}

async fn connect(
    context: &Context,
    address: &str,
    expected: ExpectedPeer,
) -> Option<MembershipClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("https://{address}")).ok()?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(CALL_TIMEOUT);
    let channel = context.node.trust.connect(&endpoint, expected).await;
    channel.ok().map(MembershipClient::new)
}
