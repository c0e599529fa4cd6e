//! The TXT record of a DNS-01 challenge (RFC 8555, section 8.4).

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use fleet_model::traffic::certificate::acme::ChallengeResponse;
use sha2::{Digest as _, Sha256};

/// The shortest time that all providers accept.
pub(super) const TTL_SECONDS: u32 = 60;

pub(crate) struct Record {
    pub(super) zone: String,
    pub(super) name: String,
    pub(super) value: String,
}

pub(crate) fn name_and_value(challenge: &ChallengeResponse) -> (String, String) {
    let name = format!(
        "_acme-challenge.{}",
        challenge.host.trim_start_matches("*.")
    );
    (
        name,
        URL_SAFE_NO_PAD.encode(Sha256::digest(&challenge.key_authorization)),
    )
}
