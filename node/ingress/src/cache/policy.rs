//! Which responses may be stored, and for how long (RFC 9111, sections 3 and 4.2; RFC 5861).

use std::time::SystemTime;

use http::header::{AGE, CACHE_CONTROL, DATE, EXPIRES, SET_COOKIE, TRAILER, VARY};
use http::{HeaderMap, HeaderName, StatusCode};

use crate::protocol::headers::is_event_stream;

/// RFC 9111, section 1.2.2.
const MAX_SECONDS: u64 = 1 << 31;

/// All times are seconds.
#[derive(Debug, Default)]
pub(crate) struct Policy {
    pub(super) lifetime: u64,
    /// The age at the arrival.
    pub(super) age: u64,
    pub(super) while_revalidating: u64,
    pub(super) if_error: u64,
    /// The app has declared it valid for visitors with credentials too.
    pub(super) is_public: bool,
    pub(super) vary: Vec<HeaderName>,
}

/// Why a response is not stored: the `detail` in `Cache-Status`.
pub(crate) type Refusal = &'static str;

impl Policy {
    pub(crate) fn of(
        status: StatusCode,
        headers: &HeaderMap,
        has_credentials: bool,
    ) -> Result<Self, Refusal> {
        if headers.contains_key(SET_COOKIE) {
            return Err("set-cookie");
        }
        if is_event_stream(headers) || headers.contains_key(TRAILER) {
            return Err("stream");
        }
        let now = SystemTime::now();
        let sent = date(headers, DATE).unwrap_or(now);
        let since_sent = |time: SystemTime| time.duration_since(sent).unwrap_or_default().as_secs();
        let mut policy = Self {
            age: declared_age(headers).ok_or("invalid")?.max(since_sent(now)),
            vary: vary(headers).ok_or("vary")?,
            ..Self::default()
        };
        let (mut max_age, mut shared_max_age, mut must_revalidate) = (None, None, false);
        for (name, value) in directives(headers).ok_or("invalid")? {
            let seconds = seconds(value.trim_matches('"')).unwrap_or(0);
            // Of repeated directives, the strictest applies.
            let lower = |old: Option<u64>| Some(seconds.min(old.unwrap_or(seconds)));
            match name.as_str() {
                "private" => return Err("private"),
                "no-store" => return Err("no-store"),
                "no-cache" => return Err("no-cache"),
                "must-understand" if status.canonical_reason().is_none() => return Err("status"),
                "public" => policy.is_public = true,
                "max-age" => max_age = lower(max_age),
                "s-maxage" => shared_max_age = lower(shared_max_age),
                "must-revalidate" | "proxy-revalidate" => must_revalidate = true,
                "stale-while-revalidate" => policy.while_revalidating = seconds,
                "stale-if-error" => policy.if_error = seconds,
                _ => {}
            }
        }
        if must_revalidate {
            (policy.while_revalidating, policy.if_error) = (0, 0);
        }
        let expires = || date(headers, EXPIRES).map(since_sent);
        policy.lifetime = shared_max_age.or(max_age).or_else(expires).unwrap_or(0);
        policy.is_public |= shared_max_age.is_some();
        match status.as_u16() {
            _ if policy.lifetime + policy.while_revalidating + policy.if_error == 0 => {
                Err("no-lifetime")
            }
            _ if has_credentials && !policy.is_public => Err("not-public"),
            // These describe the request or its sender, not the URL.
            401 | 407 | 408 | 411..=417 | 421 | 428 | 429 | 431 => Err("status"),
            _ => Ok(policy),
        }
    }
}

pub(super) fn date(headers: &HeaderMap, name: HeaderName) -> Option<SystemTime> {
    httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok()
}

fn declared_age(headers: &HeaderMap) -> Option<u64> {
    let mut all = headers.get_all(AGE).iter();
    match (all.next(), all.next()) {
        (None, _) => Some(0),
        (Some(only), None) => seconds(only.to_str().ok()?),
        _ => None,
    }
}

fn seconds(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(MAX_SECONDS).min(MAX_SECONDS))
}

/// Returns `None` if no other request can match. The ingress adds two of these headers after the lookup.
fn vary(headers: &HeaderMap) -> Option<Vec<HeaderName>> {
    let names = headers
        .get_all(VARY)
        .iter()
        .flat_map(|it| it.as_bytes().split(|byte| *byte == b','));
    let is_comparable =
        |name: &HeaderName| !["*", "x-forwarded-for", "x-request-id"].contains(&name.as_str());
    names
        .map(<[u8]>::trim_ascii)
        .filter(|name| !name.is_empty())
        .map(|name| HeaderName::from_bytes(name).ok().filter(is_comparable))
        .collect()
}

/// Returns the names in lower case with their values, or `None` if a directive could be overlooked.
fn directives(headers: &HeaderMap) -> Option<Vec<(String, &str)>> {
    let mut all = Vec::new();
    for line in headers.get_all(CACHE_CONTROL) {
        let (mut is_quoted, mut is_escaped) = (false, false);
        let is_separator = |it| {
            if !std::mem::take(&mut is_escaped) {
                is_escaped = is_quoted && it == '\\';
                is_quoted ^= it == '"';
            }
            // People also write "max-age=60; private".
            !is_quoted && matches!(it, ',' | ';' | ' ' | '\t')
        };
        for item in line.to_str().ok()?.split(is_separator) {
            let (name, value) = item.split_once('=').unwrap_or((item, ""));
            all.push((name.to_ascii_lowercase(), value));
        }
        if is_quoted {
            return None;
        }
    }
    Some(all)
}
