//! Keeps a context working while servers and CAs come and go.

use std::time::Duration;

use fleet_proto::v1::{WhoAmIRequest, users_client::UsersClient};
use itertools::Itertools as _;

use super::file::{Context, ContextsFile};
use crate::connection::{Connection, Target};
use crate::invocation::Invocation;

/// The command has already printed its result, and the next one tries again.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Limits the addresses that the cluster does not report. One can be that of a removed node, but also
/// the only way through a NAT or a tunnel.
const MAX_UNREPORTED: usize = 16;

/// Stores the cluster's current addresses and CA fingerprints in the context of `target`, with the
/// addresses in `reached`. Does nothing if that fails, because the user has not asked for it.
pub(crate) async fn refresh(
    invocation: &Invocation,
    connection: &Connection,
    target: &Target,
    reached: &[String],
) {
    if read_source(invocation, target).is_none() {
        return;
    }
    // A stale answer could lack the newest CA.
    let request = WhoAmIRequest { stale: false };
    let answer = connection.read_if_open(UsersClient::who_am_i, request, TIMEOUT);
    let Some((answered, me)) = answer.await else {
        return;
    };
    // Again, because another command may have changed the file meanwhile.
    let Some((mut file, stored)) = read_source(invocation, target) else {
        return;
    };
    let current = joined([reached.to_vec(), me.addresses]);
    let refreshed = Context {
        addresses: merged(&stored.addresses, answered, &current),
        ca_fingerprints: me.ca_fingerprints,
        ..stored.clone()
    };
    if refreshed != stored && !refreshed.ca_fingerprints.is_empty() {
        file.put(refreshed);
        let _ = file.write();
    }
}

/// Returns the context of `target`, unless a variable overrides it, it has changed, or its file
/// must stay as it is.
fn read_source(invocation: &Invocation, target: &Target) -> Option<(ContextsFile, Context)> {
    let file = ContextsFile::read(invocation).ok()?;
    let stored = file.find(target.context.as_ref()?).ok()?.clone();
    let is_same = stored.addresses == target.addresses
        && stored.ca_fingerprints == target.ca_fingerprints
        && stored.token == target.token;
    (is_same && file.is_replaceable()).then_some((file, stored))
}

/// The addresses before the one that has `answered` have failed. They go last, so that a dead server
/// delays only one command.
fn merged(stored: &[String], answered: usize, current: &[String]) -> Vec<String> {
    let (failed, untried) = stored.split_at(answered);
    let new = current.iter().filter(|it| !stored.contains(it));
    let mut all = joined([untried.to_vec(), new.cloned().collect(), failed.to_vec()]);
    let mut unreported = 0;
    all.retain(|it| {
        unreported += usize::from(!current.contains(it));
        current.contains(it) || unreported <= MAX_UNREPORTED
    });
    all
}

/// Keeps the order, and leaves out repeats.
pub(crate) fn joined<const N: usize>(lists: [Vec<String>; N]) -> Vec<String> {
    lists.into_iter().flatten().unique().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merge(stored: &str, answered: usize, current: &str) -> String {
        let list = |text: &str| Vec::from_iter(text.chars().map(String::from));
        merged(&list(stored), answered, &list(current)).concat()
    }

    #[test]
    fn new_addresses_are_added_and_failed_ones_go_last() {
        assert_eq!(merge("a", 0, "abc"), "abc");
        assert_eq!(merge("abc", 0, "cba"), "abc");
        assert_eq!(merge("abc", 1, "bcd"), "bcda");
    }

    #[test]
    fn unreported_addresses_stay_up_to_a_limit() {
        assert_eq!(merge("N", 0, "ab"), "Nab");
        assert_eq!(merge("ABCDEFGHIJKLMNOPQRa", 1, "a"), "BCDEFGHIJKLMNOPQa");
    }
}
