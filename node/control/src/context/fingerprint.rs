//! Computes the fingerprint (a keyed hash) of the current API request. The Raft state machine
//! compares it when it sees a request id again, to detect an id that is reused for a different
//! request.

use std::cell::Cell;

use fleet_model::{state::RequestFingerprint, team::Credential};
use fleet_trust::ClusterKey;
use http::Uri;
use ring::hmac;
use sha2::{Digest as _, Sha256};
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static CALL: Call;
}

pub(crate) struct Call {
    uri: Uri,
    digest: Cell<Option<[u8; 32]>>,
}

pub(crate) type Scoped<F> = TaskLocalFuture<Call, F>;

/// Runs `handler` with the gRPC method at `uri` as the current call.
pub(crate) fn scope<F: Future>(uri: Uri, handler: F) -> Scoped<F> {
    let digest = Cell::new(None);
    CALL.scope(Call { uri, digest }, handler)
}

/// Records the request message of the current call.
///
/// The message is encoded again, because clients may order fields and map entries differently in
/// each attempt.
pub(crate) fn record(message: &impl prost::Message) {
    // Record nothing outside a gRPC call. That happens for a Git push, which calls the API within
    // the process, with a request id that the cluster generates.
    let _ = CALL.try_with(|call| {
        let method = call.uri.path();
        // Of the internal methods, only `Leave` needs a fingerprint: only its request id comes
        // from a client without a signature.
        if method.starts_with("/fleet.v1.") || method == "/fleet.internal.Membership/Leave" {
            let hash = Sha256::new().chain_update(method).chain_update([0]);
            let hash = hash.chain_update(message.encode_to_vec());
            call.digest.set(Some(hash.finalize().into()));
        }
    });
}

/// Returns the fingerprint of the message that the current call has recorded.
///
/// It has a key, because requests contain passwords, which the reader of a backup could otherwise
/// guess offline. It covers a user's token, so that no user gets the cached response of another.
pub(crate) fn current(
    key: &ClusterKey,
    credential: Option<&Credential>,
) -> Option<RequestFingerprint> {
    let digest = CALL.try_with(|call| call.digest.get()).ok()??;
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key.derive("request fingerprint"));
    let mut tag = hmac::Context::with_key(&key);
    tag.update(&digest);
    if let Some(Credential::Token(id)) = credential {
        tag.update(id.as_bytes());
    }
    Some(RequestFingerprint(u64::from_le_bytes(
        *tag.sign().as_ref().first_chunk()?,
    )))
}
