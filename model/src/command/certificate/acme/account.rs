//! ACME accounts, one for each directory URL (ACME server) in use.

use std::{collections::BTreeSet, sync::Arc};

use super::{NewManaged, has_challenges, managed};
use crate::{
    State,
    command::{Code, Detail, Rejection, certificate},
    maps::retain,
    traffic::certificate::acme::MAX_ACCOUNTS,
};

/// Creates or updates the account for the directory of `new`, a certificate that is to be ordered
/// with ACME. A new contact address needs a new registration.
pub(super) fn upsert(state: &mut State, new: &NewManaged) -> Result<(), Rejection> {
    let before = state.acme_accounts.get(&new.directory).cloned();
    if before.is_none() && state.acme_accounts.len() >= MAX_ACCOUNTS {
        remove_unused(state);
    }
    if before.is_none() && state.acme_accounts.len() >= MAX_ACCOUNTS {
        return Err(Rejection::new(
            Code::LimitReached,
            format!("the limit of {MAX_ACCOUNTS} ACME accounts is reached"),
        )
        .hint("use one of those: fleet cert list"));
    }
    let mut account = before.unwrap_or_default();
    account.directory = new.directory.clone();
    let email = new.email.clone().filter(|email| *email != account.email);
    let email_changed = email.is_some();
    account.email = email.unwrap_or(account.email);
    if let Some(roots) = new.roots.clone() {
        account.roots = roots;
    }
    account.revision = state.index;
    state.acme_accounts.insert(new.directory.clone(), account);
    if email_changed {
        reset(state, &new.directory);
    }
    Ok(())
}

/// Removes the accounts that no certificate uses.
fn remove_unused(state: &mut State) {
    let used: BTreeSet<_> = state
        .acme_certificates()
        .map(|(_, managed)| managed.directory.clone())
        .collect();
    retain(&mut state.acme_accounts, |known, _| used.contains(known));
}

/// Discards the registration of an account, and its orders in progress, which a new account cannot
/// continue.
pub(super) fn reset(state: &mut State, directory: &str) {
    if let Some(account) = state.acme_accounts.get_mut(directory) {
        account.sealed_credentials = None;
    }
    let orders = state.orders();
    let orders = orders.filter(|(_, managed, _)| *managed.directory == *directory);
    let orders: Vec<_> = orders
        .map(|(certificate, _, _)| certificate.clone())
        .collect();
    for certificate in &orders {
        if let Ok(managed) = managed(state, &certificate.name) {
            managed.order = None;
        }
    }
    // The responses to challenges are part of the route table, so the ingresses need a new one.
    if orders.iter().any(has_challenges) {
        certificate::bump_route_version(state);
    }
}

/// Records that the account has been registered with the ACME server. `sealed` is its URL and key,
/// encrypted. Fails if the account is already registered, or if [`upsert`] has written it since the
/// log index `expected_revision`.
pub(super) fn register(
    state: &mut State,
    directory: &str,
    sealed: Arc<[u8]>,
    expected_revision: u64,
) -> Result<Detail, Rejection> {
    let stale = || Rejection::stale(format_args!("the account with {directory}"));
    let account = state.acme_accounts.get_mut(directory).ok_or_else(stale)?;
    if account.revision != expected_revision || account.sealed_credentials.is_some() {
        return Err(stale());
    }
    account.sealed_credentials = Some(sealed);
    Ok(Detail::Done)
}
