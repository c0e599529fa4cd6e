//! The tokens that admit a visitor to an environment. A control node signs one for a link, and an
//! ingress exchanges that for a cookie.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::hmac;

/// The query parameter of a link.
pub const PARAMETER: &str = "fleet_access";

/// Both times are in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token {
    /// A link expires early, because it stays in histories and logs.
    pub expires: u64,
    /// When the cookie that it is exchanged for expires.
    pub session_ends: u64,
}

impl Token {
    #[must_use]
    pub fn sign(self, key: &[u8]) -> String {
        let text = format!("{}.{}", self.expires, self.session_ends);
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
        format!("{text}.{}", BASE64_URL_SAFE_NO_PAD.encode(tag))
    }

    /// Returns `None` if the token is forged or has expired.
    #[must_use]
    pub fn verify(token: &[u8], key: &[u8], now: u64) -> Option<Self> {
        let (text, tag) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        hmac::verify(
            &hmac::Key::new(hmac::HMAC_SHA256, key),
            text.as_bytes(),
            &BASE64_URL_SAFE_NO_PAD.decode(tag).ok()?,
        )
        .ok()?;
        let (expires, session_ends) = text.split_once('.')?;
        Some(Self {
            expires: expires.parse().ok()?,
            session_ends: session_ends.parse().ok()?,
        })
        .filter(|it| now < it.expires)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_and_current_token_of_the_same_key_is_valid() {
        let token = Token {
            expires: 100,
            session_ends: 500,
        };
        let text = token.sign(b"key");
        assert_eq!(Token::verify(text.as_bytes(), b"key", 99), Some(token));
        assert_eq!(Token::verify(text.as_bytes(), b"key", 100), None);
        assert_eq!(Token::verify(text.as_bytes(), b"other", 99), None);
        assert_eq!(
            Token::verify(text.replacen("500", "900", 1).as_bytes(), b"key", 99),
            None
        );
    }
}
