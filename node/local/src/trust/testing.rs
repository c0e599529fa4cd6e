//! A certificate authority for tests. It is always compiled, because other crates' tests need it
//! and a feature flag would compile all dependent crates twice.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use fleet_trust::{Authority, NodeKey};

use super::{CertificateWithKey, LoadedCredentials, Trust, write_authorities};
use crate::paths::Paths;

/// An in-memory authority.
#[derive(Clone)]
pub struct TestAuthority(Arc<Authority>);

impl TestAuthority {
    pub fn new(cluster: &str) -> Self {
        Self(Arc::new(
            Authority::generate(cluster, SystemTime::now()).unwrap(),
        ))
    }

    /// Writes the authority's certificate, and a new certificate and key for the node `id`.
    pub fn write_node_files(&self, paths: &Paths, id: u64, roles: &[&str]) {
        write_authorities(paths, &[self.0.certificate().clone()]).unwrap();
        self.issue_certificate(id, roles).write(paths).unwrap();
    }

    /// Returns the TLS identity of the node `id`.
    pub fn node(&self, id: u64, roles: &[&str]) -> Trust {
        let authorities = vec![self.0.certificate().clone()];
        // `[None; 2]`: the credentials were not read from files, so there are no file versions.
        let loaded =
            LoadedCredentials::new(self.issue_certificate(id, roles), authorities, [None; 2])
                .unwrap();
        Trust(Arc::new(ArcSwap::from_pointee(loaded)), Arc::default())
    }

    fn issue_certificate(&self, id: u64, roles: &[&str]) -> CertificateWithKey {
        let key = NodeKey::generate().unwrap();
        let roles = roles.iter().copied();
        let signed = self.0.sign(id, roles, &key.public(), SystemTime::now());
        let signed = signed.unwrap();
        CertificateWithKey {
            certificate: signed.certificate,
            key,
            begins: signed.begins,
            expires: signed.expires,
        }
    }
}
