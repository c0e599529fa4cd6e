//! Session affinity with a cookie that only the cluster can generate.
//!
//! The cookie is an HMAC of the upstream's id. All ingresses have the same key, and precompute the
//! cookies of each pool. Any other value is ignored, whether it is forged, belongs to another
//! service, or refers to a removed upstream. The cookie does not reveal the number of upstreams.

use std::collections::HashMap;

use http::HeaderValue;
use ring::hmac;

use super::upstream::UpstreamId;

pub(crate) const COOKIE: &str = "fleet_frontend";
/// The HMAC is truncated to 128 bits, which still cannot be guessed.
const DIGEST_BYTES: usize = 16;

/// The cookie values of a pool's upstreams, in the pool's order.
#[derive(Debug, Default)]
pub(crate) struct AffinityCookies {
    values: Vec<String>,
    index: HashMap<String, usize>,
}

impl AffinityCookies {
    pub(crate) fn new(key: &[u8], upstreams: impl Iterator<Item = UpstreamId>) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        let values: Vec<String> = upstreams.map(|id| value(&key, id)).collect();
        let index = values.iter().cloned().zip(0..).collect();
        Self { values, index }
    }

    /// Returns the index of the upstream that a `Cookie` header refers to.
    pub(crate) fn find(&self, header: &HeaderValue) -> Option<usize> {
        let text = header.to_str().ok()?;
        let mut cookies = text.split(';').map(str::trim_ascii);
        cookies.find_map(|cookie| {
            let value = cookie.strip_prefix(COOKIE)?.strip_prefix('=')?;
            self.index.get(value).copied()
        })
    }

    /// Returns the `Set-Cookie` value for the upstream with this index. It is a session cookie.
    pub(crate) fn set_cookie_header(&self, upstream: usize, secure: bool) -> Option<HeaderValue> {
        let value = self.values.get(upstream)?;
        let secure = if secure { "; Secure" } else { "" };
        let text = format!("{COOKIE}={value}; Path=/; HttpOnly; SameSite=Lax{secure}");
        HeaderValue::try_from(text).ok()
    }
}

fn value(key: &hmac::Key, id: UpstreamId) -> String {
    let digest = hmac::sign(key, &id.to_be_bytes());
    fleet_trust::hex(&digest.as_ref()[..DIGEST_BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cookies(key: u8, upstreams: &[UpstreamId]) -> AffinityCookies {
        AffinityCookies::new(&[key; 32], upstreams.iter().copied())
    }

    fn cookie_pair(cookies: &AffinityCookies, upstream: usize) -> String {
        let set = cookies
            .set_cookie_header(upstream, false)
            .expect("a cookie");
        let set = set.to_str().expect("ASCII").to_owned();
        set.split(';').next().expect("a value").to_owned()
    }

    #[test]
    fn the_cookie_is_found_among_other_cookies() {
        let (before, after) = (cookies(1, &[7, 8]), cookies(1, &[5, 6, 8]));
        let cookie_pair = cookie_pair(&before, 1);
        let headers = [
            cookie_pair.clone(),
            format!("a=b; {cookie_pair}"),
            format!("{COOKIE}=stale; {cookie_pair};c=d"),
        ];
        for header in headers {
            let header = HeaderValue::try_from(header).expect("a header");
            assert_eq!(before.find(&header), Some(1));
            // The upstream has another index in the new table, and is still found.
            assert_eq!(after.find(&header), Some(2));
        }
    }

    #[test]
    fn unknown_cookie_values_are_ignored() {
        let valid = cookies(1, &[7, 8]);
        let other_key = cookie_pair(&cookies(2, &[7, 8]), 0);
        let removed_upstream = cookie_pair(&cookies(1, &[9]), 0);
        let truncated = cookie_pair(&valid, 0)[..30].to_owned();
        for header in [
            other_key,
            removed_upstream,
            truncated,
            "7".to_owned(),
            format!("{COOKIE}=7"),
        ] {
            let value = HeaderValue::try_from(&header).expect("a header");
            assert_eq!(valid.find(&value), None, "{header}");
        }
    }

    #[test]
    fn the_cookie_is_secure_over_tls() {
        let set = |secure| {
            cookies(1, &[7])
                .set_cookie_header(0, secure)
                .expect("a cookie")
        };
        assert!(!set(false).to_str().expect("ASCII").contains("Secure"));
        assert!(set(true).to_str().expect("ASCII").ends_with("; Secure"));
    }
}
