//! The identity of a node in its certificate.
//!
//! A server identifies a client by the URI in its certificate. A client verifies a server by a host
//! name, which stands for one node or for any control node. These names are under `.internal` and
//! are never resolved.

use std::collections::BTreeSet;

use rustls::pki_types::CertificateDer;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeName {
    pub cluster: String,
    pub node: u64,
    /// "control", "worker", "ingress".
    pub roles: BTreeSet<String>,
}

/// The host name in the certificate of every control node.
pub(crate) const CONTROL_HOST: &str = "control.fleet.internal";

impl NodeName {
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.contains(role)
    }

    /// `fleet://<cluster>/node/<id>?role=control+worker`
    #[must_use]
    pub fn uri(&self) -> String {
        let roles: Vec<_> = self.roles.iter().map(String::as_str).collect();
        let Self { cluster, node, .. } = self;
        format!("fleet://{cluster}/node/{node}?role={}", roles.join("+"))
    }

    pub(crate) fn parse(uri: &str) -> Option<Self> {
        let (cluster, rest) = uri.strip_prefix("fleet://")?.split_once("/node/")?;
        let (node, roles) = rest.split_once("?role=")?;
        let name = Self {
            cluster: cluster.to_owned(),
            node: node.parse().ok()?,
            roles: roles.split('+').map(str::to_owned).collect(),
        };
        // Accept only the canonical spelling.
        (name.uri() == uri).then_some(name)
    }

    /// Reads the identity from a certificate. Returns `None` unless it has the form that an
    /// [`crate::Authority`] issues.
    #[must_use]
    pub fn in_certificate(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
        let mut names = certificate.valid_uri_names();
        match (names.next(), names.next()) {
            (Some(name), None) => Self::parse(name),
            _ => None,
        }
    }

    pub(crate) fn hosts(&self) -> Vec<String> {
        let mut hosts = vec![node_host(self.node)];
        if self.has_role("control") {
            hosts.push(CONTROL_HOST.to_owned());
        }
        hosts
    }
}

pub(crate) fn node_host(node: u64) -> String {
    format!("node-{node}.fleet.internal")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn only_the_canonical_spelling_is_accepted() {
        let uri = "fleet://c1/node/7?role=control+worker";
        let name = NodeName::parse(uri).unwrap();
        assert_eq!((name.node, name.uri().as_str()), (7, uri));
        assert!(name.has_role("worker") && !name.has_role("ingress"));
        for other in [
            "fleet://c1/node/07?role=control+worker",
            "fleet://c1/node/7?role=worker+control",
            "fleet://c1/node/7?role=control+worker+worker",
            "fleet://c1/node/-7?role=control",
            "http://c1/node/7?role=control",
            "fleet://c1/node/7",
        ] {
            assert_eq!(NodeName::parse(other), None, "{other}");
        }
    }
}
