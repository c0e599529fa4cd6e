//! Which frontends this node can reach, as far as it knows without a request.

use std::sync::Arc;

use fleet_model::ids::{FrontendId, NodeId};

use crate::{
    address::Address,
    dialer::Dialer,
    files::{Frontends, Nodes},
};

pub struct Reach {
    own: NodeId,
    nodes: Arc<Nodes>,
    frontends: Arc<Frontends>,
}

impl Dialer {
    #[must_use]
    pub fn reach(&self) -> Reach {
        Reach {
            own: self.id,
            nodes: self.nodes.get(),
            frontends: self.frontends.get(),
        }
    }
}

impl Reach {
    #[must_use]
    pub fn has(&self, address: &Address) -> bool {
        address
            .owner
            .is_none_or(|(node, id)| self.has_frontend(node, id))
    }

    /// Whether the frontends of this node can reach their databases, and the services that have a port.
    #[must_use]
    pub fn has_all_destinations(&self) -> bool {
        let clients = self.frontends.all.values().filter(|it| !it.is_resource);
        let needed = clients.flat_map(|it| &it.destinations);
        needed
            .filter(|it| !it.ports.is_empty() && !it.targets.is_empty())
            .all(|it| {
                it.targets
                    .iter()
                    .any(|it| self.has_frontend(it.node, it.frontend))
            })
    }

    fn has_frontend(&self, node: NodeId, id: FrontendId) -> bool {
        match node == self.own {
            true => self.frontends.all.contains_key(&id),
            false => !self.nodes.unreachable.contains(&node),
        }
    }
}
