//! Stores the memory that the leader has [measured](crate::plan::memory).

use fleet_wire::Wire;
use imbl::OrdMap;

use super::Detail;
use crate::{
    State,
    cluster::node::NodeMemory,
    ids::{EnvironmentKey, LoadedKey, NodeId, ServiceName},
    manifest::Manifest,
    rules::timers::active_release,
};

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Measurement {
    #[wire(1)]
    Node(#[wire(1)] NodeId, #[wire(2)] NodeMemory),
    /// The bytes of one frontend.
    #[wire(2)]
    Service(#[wire(1)] LoadedKey, #[wire(2)] ServiceName, #[wire(3)] u64),
}

/// Revisions stay as they are, because a measurement makes no other command invalid.
pub(super) fn record(state: &mut State, all: Vec<Measurement>) -> Detail {
    for measurement in all {
        match measurement {
            Measurement::Node(id, memory) => {
                if let Some(node) = state.nodes.get_mut(&id) {
                    node.memory = Some(memory);
                }
            }
            Measurement::Service(key, service, bytes) => {
                if let Some(loaded) = state.loaded.get_mut(&key) {
                    loaded.measured_bytes.insert(service, bytes);
                }
            }
        }
    }
    Detail::Done
}

/// Returns the sizes with which a release begins: those of the active one, or else the smallest in
/// the other environments of its app.
pub(super) fn inherited(
    state: &State,
    key: &EnvironmentKey,
    manifest: &Manifest,
) -> OrdMap<ServiceName, u64> {
    let size = |service: &ServiceName| {
        let of = |key| {
            active_release(state, key)?
                .measured_bytes
                .get(service)
                .copied()
        };
        let others = state.environments_of(&key.app).filter_map(|it| of(&it.key));
        Some((service.clone(), of(key).or_else(|| others.min())?))
    };
    manifest.services.keys().filter_map(size).collect()
}
