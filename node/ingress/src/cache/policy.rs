//! Which responses may be stored, and for how long (RFC 9111, sections 3 and 4.2; RFC 5861).

use std::time::SystemTime;

use http::header::{
    AGE, CACHE_CONTROL, CONTENT_TYPE, COOKIE, DATE, EXPIRES, SET_COOKIE, TRAILER, VARY,
};
use http::{HeaderMap, HeaderName, StatusCode};

use crate::protocol::headers::{elements, is_event_stream};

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
    /// It is no page, so a visitor with credentials can get the copy of a guest.
    pub(super) is_asset: bool,
    /// `Vary` has `Cookie`, which `vary` omits: the requests that use it have only ignored cookies.
    pub(crate) varies_by_cookie: bool,
    pub(super) vary: Vec<HeaderName>,
}

/// Why a response is not stored: the `detail` in `Cache-Status`.
pub(crate) type Refusal = &'static str;

impl Policy {
    /// The request must have had no credentials.
    pub(crate) fn of(status: StatusCode, headers: &HeaderMap) -> Result<Self, Refusal> {
        if headers.contains_key(SET_COOKIE) {
            return Err("set-cookie");
        }
        if is_event_stream(headers) || headers.contains_key(TRAILER) {
            return Err("stream");
        }
        if needs_varnish(headers) {
            return Err("unsupported");
        }
        let now = SystemTime::now();
        let sent = date(headers, DATE).unwrap_or(now);
        let since_sent = |time: SystemTime| time.duration_since(sent).unwrap_or_default().as_secs();
        let mut policy = Self {
            age: declared_age(headers).ok_or("invalid")?.max(since_sent(now)),
            vary: vary(headers).ok_or("vary")?,
            ..Self::default()
        };
        policy.varies_by_cookie = policy.vary.contains(&COOKIE);
        policy.vary.retain(|name| name != COOKIE);
        let mut is_immutable = false;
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
                "immutable" => is_immutable = true,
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
        policy.is_asset =
            status == StatusCode::OK && !policy.varies_by_cookie && is_asset(headers, is_immutable);
        match status.as_u16() {
            _ if policy.lifetime + policy.while_revalidating + policy.if_error == 0 => {
                Err("no-lifetime")
            }
            // These describe the request or its sender, not the URL.
            401 | 407 | 408 | 411..=417 | 421 | 428 | 429 | 431 => Err("status"),
            _ => Ok(policy),
        }
    }
}

/// Whether the app expects its cache to assemble the page (ESI), to keep Magento's variants and tags,
/// or to obey `Surrogate-Control` instead of `Cache-Control`.
fn needs_varnish(headers: &HeaderMap) -> bool {
    let mut orders = headers.get_all("surrogate-control").iter();
    headers.contains_key("x-magento-tags")
        || headers.contains_key("x-esi")
        || orders.any(|it| {
            let order = String::from_utf8_lossy(it.as_bytes()).to_ascii_lowercase();
            order.contains("content") || order.contains("no-store")
        })
}

/// An image can be the guest's version of an avatar or of a paid photo, unless it never changes.
fn is_asset(headers: &HeaderMap, is_immutable: bool) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    let kind = kind.and_then(|it| it.split(';').next()?.trim().split_once('/'));
    match kind.unwrap_or_default() {
        ("text" | "application", "css" | "javascript" | "wasm") | ("font", _) => true,
        ("image", _) => is_immutable,
        _ => false,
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
    let is_comparable =
        |name: &HeaderName| !["*", "x-forwarded-for", "x-request-id"].contains(&name.as_str());
    elements(headers, VARY)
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
