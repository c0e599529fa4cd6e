//! Sets the policy of `fleet cluster protect`, and the DNS provider of `fleet cluster dns`.

pub(super) mod mirrors;

use std::{collections::BTreeMap, sync::Arc};

use fleet_wire::Wire;

pub use self::mirrors::MirrorStep;
use super::{Code, Detail, Rejection};
use crate::{
    State,
    cluster::event,
    ids::{NodeId, VolumeId},
    traffic::{addresses::AddressRecords, certificate::acme::dns::Provider},
};

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum ProtectionChange {
    #[wire(1)]
    Set {
        #[wire(1)]
        on: bool,
    },
    /// From the planner: gives a volume, and those that are tied to it, a mirror on `node`.
    #[wire(2)]
    BeginMirror {
        #[wire(1)]
        volume: VolumeId,
        #[wire(2)]
        node: NodeId,
    },
    /// From the planner, and from the leader's task that runs the rounds.
    #[wire(3)]
    Mirror {
        #[wire(1)]
        id: VolumeId,
        #[wire(2)]
        expected_revision: u64,
        #[wire(3)]
        step: MirrorStep,
    },
    /// `None` leaves the address records as they are.
    #[wire(4)]
    SetDns {
        #[wire(1)]
        provider: Option<Provider>,
    },
    /// From the leader.
    #[wire(5)]
    RecordDns {
        #[wire(1)]
        addresses: BTreeMap<String, NodeId>,
        #[wire(2)]
        failure: Option<String>,
    },
}

pub(super) fn apply(
    state: &mut State,
    change: ProtectionChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let stale = || Rejection::stale("the mirror");
    match change {
        ProtectionChange::Set { on } => set(state, on, actor)?,
        ProtectionChange::BeginMirror { volume, node } => {
            mirrors::begin(state, volume, node).ok_or_else(stale)?;
        }
        ProtectionChange::Mirror {
            id,
            expected_revision,
            step,
        } => {
            let current = state.mirrors.get(&id).cloned();
            current
                .filter(|it| it.revision == expected_revision)
                .and_then(|it| mirrors::advance(state, it, step))
                .ok_or_else(stale)?;
        }
        ProtectionChange::SetDns { provider } => {
            let message = match provider {
                Some(_) => "fleet keeps the address records in DNS",
                None => "fleet no longer changes the address records in DNS",
            };
            let event = event::cluster::dns_changed(provider.is_some(), message);
            state.record(actor, None, state.cluster.name.clone(), event);
            let before = state.cluster.dns.take();
            state.cluster.dns = provider.map(|provider| AddressRecords {
                provider,
                addresses: before.map(|it| it.addresses).unwrap_or_default(),
                failure: None,
            });
        }
        ProtectionChange::RecordDns { addresses, failure } => {
            let dns = state.cluster.dns.as_mut();
            let dns = dns.ok_or_else(|| Rejection::stale("the DNS provider"))?;
            (dns.addresses, dns.failure) = (addresses, failure);
        }
    }
    Ok(Detail::Done)
}

fn set(state: &mut State, on: bool, actor: &Arc<str>) -> Result<(), Rejection> {
    if on && state.replays_open_network() {
        return Err(Rejection::new(Code::NotReady, "the network is open"));
    }
    let was_on = std::mem::replace(&mut state.cluster.is_protected, on);
    if was_on != on {
        let message = match on {
            true => "all data gets a second copy on another node",
            false => "only databases with durable: true keep a second copy",
        };
        let event = event::cluster::protection_changed(on, message);
        state.record(actor, None, state.cluster.name.clone(), event);
    }
    if on || was_on {
        super::resource::follow_policy(state);
    }
    Ok(())
}
