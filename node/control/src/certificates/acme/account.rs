//! ACME accounts, one for each directory URL. The first order creates the account. Its key is
//! stored in the replicated state, encrypted with the cluster key.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use fleet_local::trust::ACME_ACCOUNT_PURPOSE;
use fleet_model::{
    command::AcmeChange,
    traffic::certificate::acme::{Account as StoredAccount, AcmeState, ORDER_TIMEOUT},
};
use fleet_trust::{CertificateDer, ClusterKey, web_client_config};
use instant_acme::{Account, AccountCredentials, NewAccount};

use super::{
    AcmeClient,
    error::AcmeError,
    http::{Http, RetryAfter},
};

/// An authenticated client of one CA.
pub(super) struct AccountClient {
    pub(super) account: Account,
    pub(super) retry_after: RetryAfter,
    pub(super) cluster_key: ClusterKey,
}

impl AccountClient {
    /// Converts the error of a request, and adds the `Retry-After` of its response.
    pub(super) fn check<T>(&self, result: Result<T, instant_acme::Error>) -> Result<T, AcmeError> {
        result.map_err(|error| AcmeError::from_response(&error, self.retry_after.until()))
    }

    /// Waits for the `Retry-After` of the last response. instant-acme does so between polls, but
    /// not before the first.
    pub(super) async fn wait_before_polling(&self) {
        let delay = self.retry_after.remaining().min(ORDER_TIMEOUT);
        tokio::time::sleep(Duration::from_millis(delay.0)).await;
    }
}

impl AcmeClient {
    /// Returns a client for the CA of a certificate, and creates the account if necessary.
    /// `managed` has the ACME settings of that certificate.
    pub(super) async fn account_client(
        &self,
        managed: &AcmeState,
    ) -> Result<AccountClient, AcmeError> {
        let cluster_key = self.context.cluster_key();
        let _lock = self.account_lock.lock().await;
        let stored = self.stored_account(managed)?;
        let retry_after = RetryAfter::default();
        let http = http_client(&stored, &retry_after)?;
        let builder = Account::builder_with_http(Box::new(http));
        let failed =
            |error: instant_acme::Error| AcmeError::from_response(&error, retry_after.until());
        let account = match &stored.sealed_credentials {
            Some(sealed) => {
                let restored = builder.from_credentials(credentials(&cluster_key, sealed)?);
                restored.await.map_err(failed)?
            }
            None => {
                let contact = format!("mailto:{}", stored.email);
                let contacts = [contact.as_str()];
                let new_account = NewAccount {
                    contact: if stored.email.is_empty() {
                        &[]
                    } else {
                        &contacts
                    },
                    terms_of_service_agreed: true,
                    only_return_existing: false,
                };
                let created = builder
                    .create(&new_account, stored.directory.to_string(), None)
                    .await
                    .map_err(failed)?;
                self.register(&stored, &cluster_key, &created.1).await?;
                created.0
            }
        };
        Ok(AccountClient {
            account,
            retry_after,
            cluster_key,
        })
    }

    /// Reads the account from the current state, because another order may have created it.
    pub(super) fn stored_account(&self, managed: &AcmeState) -> Result<StoredAccount, AcmeError> {
        let state = self.context.state.borrow();
        let stored = state.acme_accounts.get(&managed.directory);
        stored.cloned().ok_or(AcmeError::Outdated)
    }

    /// Stores the credentials of a new account in the replicated state.
    async fn register(
        &self,
        stored: &StoredAccount,
        cluster_key: &ClusterKey,
        credentials: &AccountCredentials,
    ) -> Result<(), AcmeError> {
        let text = serde_json::to_vec(credentials).map_err(AcmeError::local)?;
        self.commit(AcmeChange::Register {
            directory: stored.directory.clone(),
            sealed: cluster_key.seal(ACME_ACCOUNT_PURPOSE, &text).into(),
            expected_revision: stored.revision,
        })
        .await
    }
}

/// Decrypts the credentials of an account. If that fails, the account is treated as unknown to the
/// CA, so a new one is created.
fn credentials(
    cluster_key: &ClusterKey,
    sealed: &Arc<[u8]>,
) -> Result<AccountCredentials, AcmeError> {
    let decrypted = cluster_key.open(ACME_ACCOUNT_PURPOSE, sealed).ok();
    let parsed = decrypted.and_then(|text| serde_json::from_slice(&text).ok());
    parsed.ok_or_else(|| AcmeError::Order {
        problem: "cannot decrypt the key of the ACME account".to_owned(),
        not_before: None,
        unknown_account: true,
        refused: BTreeSet::new(),
        temporary: false,
    })
}

/// Returns a client with the root certificates that verify the ACME server.
pub(super) fn http_client(
    stored: &StoredAccount,
    retry_after: &RetryAfter,
) -> Result<Http, AcmeError> {
    let configured = stored.roots.iter();
    let mut roots: Vec<_> = configured
        .map(|der| CertificateDer::from(der.to_vec()))
        .collect();
    if roots.is_empty() {
        roots = rustls_native_certs::load_native_certs().certs;
    }
    if roots.is_empty() {
        return Err(AcmeError::order_failed(
            "this node has no root certificates: install the package ca-certificates, or set the \
             CA of the directory with --directory-ca",
        ));
    }
    let tls = web_client_config(roots).map_err(AcmeError::local)?;
    Http::new(tls, retry_after.clone()).map_err(AcmeError::local)
}
