//! The key that signs the tokens of an environment's visitors.

use fleet_model::app::environment::Environment;
use ring::hmac;

/// Clones and previews share a secret, but a token works in only one of them.
pub(crate) fn key(environment: &Environment) -> Option<Vec<u8>> {
    let secret = hmac::Key::new(
        hmac::HMAC_SHA256,
        environment.settings.sign_in.as_ref()?.as_str().as_bytes(),
    );
    let name = format!("{} {}", environment.stored_key(), environment.created.0);
    Some(hmac::sign(&secret, name.as_bytes()).as_ref().to_vec())
}
