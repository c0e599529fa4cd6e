//! This node's certificate, its trusted certificate authorities, and the connections that use them.
//!
//! All processes of a node share one certificate. The agent renews it ([`crate::sync`]). Each
//! process polls the files and uses new ones for new connections. `fleet_trust` implements TLS, and
//! the control process authorises calls. See docs/reference/security.md.

mod cluster_key;
mod connections;
mod files;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use fleet_trust::{CertificateDer, Credentials, ExpectedPeer, Incoming, connector};
use tokio::net::TcpListener;
use tonic::transport::{Channel, Endpoint};

pub use cluster_key::{
    protect_cluster_key, read_cluster_key, read_or_generate_cluster_key, write_cluster_key,
};
pub use connections::Connections;
pub(crate) use files::read_or_create_key;
pub use files::{
    CertificateWithKey, FilesError, InitialAuthority, TrustError, read_operator_token,
    read_or_create_joining_key, write_authorities, write_operator_token,
};

use crate::paths::Paths;

/// The purpose under which the keys of cluster authorities are sealed. Sealing encrypts a value
/// with the cluster key, and decrypting it requires the same purpose string.
pub const AUTHORITY_KEY_PURPOSE: &str = "authority key";
/// The purpose under which the keys of web certificates are sealed.
pub const TLS_KEY_PURPOSE: &str = "web certificate key";
/// The purpose under which ACME accounts are sealed.
pub const ACME_ACCOUNT_PURPOSE: &str = "acme account";
/// The purpose under which TLS session ticket keys are sealed.
pub const TICKET_KEY_PURPOSE: &str = "ticket key";
pub const REGISTRY_PASSWORD_PURPOSE: &str = "fleet registry password";
pub const FORGE_TOKEN_PURPOSE: &str = "fleet forge token";
pub const SECRET_KEY_PURPOSE: &str = "fleet bucket secret key";
pub const RECOVERY_KEY_PURPOSE: &str = "fleet recovery key";
pub const COLLECTOR_HEADERS_PURPOSE: &str = "fleet log collector headers";
pub const OPERATOR_TOKEN_PURPOSE: &str = "operator token";
/// The purposes of all sealed values in the state. A rotation of the cluster key tries each.
pub const PURPOSES: [&str; 10] = [
    AUTHORITY_KEY_PURPOSE,
    TLS_KEY_PURPOSE,
    ACME_ACCOUNT_PURPOSE,
    TICKET_KEY_PURPOSE,
    REGISTRY_PASSWORD_PURPOSE,
    FORGE_TOKEN_PURPOSE,
    SECRET_KEY_PURPOSE,
    RECOVERY_KEY_PURPOSE,
    COLLECTOR_HEADERS_PURPOSE,
    OPERATOR_TOKEN_PURPOSE,
];

/// How often the files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// This node's TLS identity. All clones of this value see a reloaded certificate.
#[derive(Clone)]
pub struct Trust(Arc<ArcSwap<LoadedCredentials>>, Arc<Connections>);

struct LoadedCredentials {
    credentials: Arc<Credentials>,
    begins: SystemTime,
    expires: SystemTime,
    certificate: CertificateDer<'static>,
    /// The versions of the files, taken before they were read.
    file_versions: files::FileVersions,
}

impl Trust {
    /// Reads the certificate of this node.
    ///
    /// # Errors
    /// If there is none, or no trusted authority has signed it.
    pub fn load(paths: &Paths) -> Result<Self, TrustError> {
        Ok(Self(
            Arc::new(ArcSwap::from_pointee(LoadedCredentials::read(paths)?)),
            Arc::default(),
        ))
    }

    #[must_use]
    pub fn connections(&self) -> &Connections {
        &self.1
    }

    /// Returns the current credentials.
    #[must_use]
    pub fn credentials(&self) -> Arc<Credentials> {
        self.0.load().credentials.clone()
    }

    /// Returns the certificate's nominal start, which only schedules renewal, and its expiry.
    #[must_use]
    pub fn validity(&self) -> (SystemTime, SystemTime) {
        let loaded = self.0.load();
        (loaded.begins, loaded.expires)
    }

    /// Whether a node whose clock shows `now` accepts this node's certificate.
    #[must_use]
    pub fn is_valid(&self, now: SystemTime) -> bool {
        let loaded = self.0.load();
        // The certificate is also valid before its nominal start, `begins`.
        (loaded.begins..loaded.expires).contains(&now)
            || loaded.credentials.accepts(&loaded.certificate, now)
    }

    /// Uses `certificate_with_key` in this process until the files change.
    ///
    /// # Errors
    /// When no trusted authority has signed it.
    pub fn use_temporarily(
        &self,
        certificate_with_key: CertificateWithKey,
    ) -> Result<(), TrustError> {
        let current = self.0.load_full();
        let authorities = current.credentials.authorities().to_vec();
        let next =
            LoadedCredentials::new(certificate_with_key, authorities, current.file_versions)?;
        // If the files were reloaded meanwhile, the reloaded credentials stay in use.
        self.0.compare_and_swap(&current, Arc::new(next));
        Ok(())
    }

    /// Connects without this node's certificate, which may have expired. The server is verified.
    ///
    /// # Errors
    /// As [`Trust::connect`].
    pub async fn connect_anonymously(
        &self,
        endpoint: &Endpoint,
        expected: ExpectedPeer,
    ) -> Result<Channel, tonic::transport::Error> {
        let config = self.credentials().anonymous_client_config();
        let connector = connector(expected, move || config.clone());
        endpoint.connect_with_connector(connector).await
    }

    /// Connects to `endpoint` and verifies that the server is the expected peer.
    pub async fn connect(
        &self,
        endpoint: &Endpoint,
        expected: ExpectedPeer,
    ) -> Result<Channel, tonic::transport::Error> {
        endpoint
            .connect_with_connector(self.connector(expected))
            .await
    }

    /// Like [`Trust::connect`], but connects on first use and reconnects when necessary.
    #[must_use]
    pub fn connect_lazy(&self, endpoint: &Endpoint, expected: ExpectedPeer) -> Channel {
        endpoint.connect_with_connector_lazy(self.connector(expected))
    }

    /// Accepts TLS connections on a listener.
    #[must_use]
    pub fn incoming(&self, listener: TcpListener) -> Incoming {
        let trust = self.clone();
        Incoming::new(listener, move || trust.credentials())
    }

    /// Reads the files again. After an error, the previous credentials stay in use.
    pub fn reload(&self, paths: &Paths) -> Result<(), TrustError> {
        self.0.store(Arc::new(LoadedCredentials::read(paths)?));
        Ok(())
    }

    /// Stores and loads the cluster's CA certificates, unless the list is empty or unchanged.
    pub(crate) fn update_authorities(
        &self,
        paths: &Paths,
        authorities: &[impl AsRef<[u8]>],
    ) -> Result<(), TrustError> {
        let authorities: Vec<_> = authorities
            .iter()
            .map(|der| CertificateDer::from(der.as_ref().to_vec()))
            .collect();
        if authorities.is_empty() || authorities == self.credentials().authorities() {
            return Ok(());
        }
        // No process of this node could start with a list that lacks the issuer of its certificate.
        let own = CertificateWithKey::read(paths)?;
        Credentials::new(&own.certificate, &own.key, authorities.clone(), own.begins)?;
        write_authorities(paths, &authorities)?;
        self.reload(paths)
    }

    /// Reloads the files whenever they change, until dropped.
    pub async fn watch(self, paths: Paths) {
        let mut last_versions = self.0.load().file_versions;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let versions = files::file_versions(&paths);
            if versions == last_versions {
                continue;
            }
            match self.reload(&paths) {
                Ok(()) => tracing::info!("loaded a new certificate or new authorities"),
                // The two files are written one after the other, so they can briefly mismatch.
                Err(error) => tracing::warn!(%error, "the certificate cannot be used yet"),
            }
            last_versions = versions;
        }
    }

    pub(crate) fn connector(&self, expected: ExpectedPeer) -> fleet_trust::Connector {
        let trust = self.clone();
        connector(expected, move || trust.credentials().client_config())
    }
}

impl std::fmt::Debug for Trust {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Trust({:?})", self.credentials().name())
    }
}

impl LoadedCredentials {
    fn read(paths: &Paths) -> Result<Self, TrustError> {
        let file_versions = files::file_versions(paths);
        let certificate_with_key = CertificateWithKey::read(paths)?;
        Self::new(
            certificate_with_key,
            files::read_authorities(paths)?,
            file_versions,
        )
    }

    fn new(
        certificate_with_key: CertificateWithKey,
        authorities: Vec<CertificateDer<'static>>,
        file_versions: files::FileVersions,
    ) -> Result<Self, TrustError> {
        let CertificateWithKey {
            certificate,
            key,
            begins,
            expires,
        } = certificate_with_key;
        let credentials = Credentials::new(&certificate, &key, authorities, begins)?;
        Ok(Self {
            credentials: Arc::new(credentials),
            begins,
            expires,
            certificate,
            file_versions,
        })
    }
}

#[doc(hidden)]
pub mod testing;

#[cfg(test)]
mod tests {
    use super::{testing::TestAuthority, *};

    #[test]
    fn authorities_are_stored_only_if_the_node_can_start_with_them() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let paths = Paths::new(directory.path());
        TestAuthority::new("own").write_node_files(&paths, 1, &["worker"]);
        let authorities = |trust: &Trust| trust.credentials().authorities().to_vec();
        let trust = Trust::load(&paths)?;
        let own = authorities(&trust);
        let other = authorities(&TestAuthority::new("other").node(1, &["worker"]));

        assert!(trust.update_authorities(&paths, &other).is_err());
        assert_eq!(authorities(&Trust::load(&paths)?), own);

        let both = [own, other].concat();
        trust.update_authorities(&paths, &both)?;
        assert_eq!(authorities(&trust), both);
        assert_eq!(authorities(&Trust::load(&paths)?), both);
        Ok(())
    }
}
