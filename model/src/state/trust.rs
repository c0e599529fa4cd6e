//! Queries about node certificates and the rotation of the certificate authority (CA).

use crate::{
    State,
    cluster::node::Lease,
    cluster::trust::{NodeCertificate, Stage},
    ids::{Digest, NodeId},
};

impl State {
    /// Whether a certificate of this node is accepted. A node's id is the index of the log entry
    /// that added it. An id beyond the applied index is accepted, so that a lagging replica does
    /// not reject a new node.
    #[must_use]
    pub fn is_authorized_peer(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node) || node.0 > self.index
    }

    /// Whether the owner of `key` may replace an expired certificate of `node`. Only the key of the
    /// node's newest certificate is accepted.
    #[must_use]
    pub fn may_renew_expired(&self, node: NodeId, key: &Digest) -> bool {
        let certificate = self.trust.node_certificates.get(&node);
        certificate.is_some_and(|certificate| certificate.key == *key)
    }

    /// Returns the nodes that have not completed the current stage of a CA rotation: trusting the
    /// new CA (`Dual`), or having a certificate from it (`Reissue`). Nodes whose heartbeats have
    /// stopped (`Lease::Lost`) do not block.
    #[must_use]
    pub fn nodes_blocking_rotation(&self) -> Vec<NodeId> {
        let Some(rotation) = &self.trust.rotation else {
            return Vec::new();
        };
        let Some((newest, _)) = self.trust.authorities.get_max() else {
            return Vec::new();
        };
        let done = |certificate: &NodeCertificate| match rotation.stage {
            Stage::Dual => certificate.trusted_authorities.contains(newest),
            Stage::Reissue => certificate.issuer == *newest,
        };
        self.nodes
            .values()
            .filter(|node| node.lease != Lease::Lost)
            .map(|node| node.id)
            .filter(|id| !self.trust.node_certificates.get(id).is_some_and(done))
            .collect()
    }
}
