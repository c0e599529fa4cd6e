//! Whether an app could recognise a visitor by a request.
//!
//! The response cannot tell. Frameworks add `public` and `s-maxage` by themselves, also behind a
//! sign-in, and omit `Vary: Cookie`. So every cookie counts, except for those listed here.

use http::{HeaderMap, HeaderValue};

use crate::protocol::headers::{cookies, retain_cookies};

pub(crate) fn has_credentials(headers: &HeaderMap) -> bool {
    let mut headers = headers.iter();
    headers.any(|(name, value)| is_credential(name.as_str(), value))
}

#[inline]
pub(super) fn is_credential(name: &str, value: &HeaderValue) -> bool {
    match name {
        "cookie" => !has_only_anonymous_cookies(value.as_bytes()),
        // Clients that have no token yet send the scheme alone, which identifies no visitor.
        "authorization" => value.as_bytes().trim_ascii() != b"Bearer",
        // The usual headers of browsers need no search.
        "accept"
        | "accept-encoding"
        | "accept-language"
        | "cache-control"
        | "host"
        | "if-modified-since"
        | "if-none-match"
        | "priority"
        | "referer"
        | "upgrade-insecure-requests"
        | "user-agent" => false,
        _ => !name.starts_with("sec-") && name.split('-').any(is_word_of_credential),
    }
}

/// APIs and identity-aware proxies each have their own headers, such as `Private-Token`,
/// `Remote-User` and `Cf-Access-Jwt-Assertion`.
fn is_word_of_credential(word: &str) -> bool {
    let begins = ["auth", "cert", "credential", "passw", "session", "user"];
    let ends = ["cert", "key", "secret", "token"];
    matches!(word, "jwt" | "oidc" | "principal" | "signature")
        || begins.iter().any(|it| word.starts_with(it))
        || ends.iter().any(|it| word.ends_with(it))
}

fn has_only_anonymous_cookies(mut line: &[u8]) -> bool {
    while !line.is_empty() {
        // Some frameworks also begin a cookie after a comma or a space. A tab cannot hide one either.
        let end = memchr::memchr3(b';', b',', b' ', line).unwrap_or(line.len());
        let (cookie, rest) = line.split_at(end);
        let is_anonymous = is_analytics(cookie) || is_own(cookie);
        if !is_anonymous || memchr::memchr(b'\t', cookie).is_some() {
            return false;
        }
        line = rest.get(1..).unwrap_or_default().trim_ascii_start();
    }
    true
}

fn is_own(cookie: &[u8]) -> bool {
    cookie.starts_with(b"fleet_canary=") || cookie.starts_with(b"fleet_frontend=")
}

/// Whether it belongs to a script in the browser or to a proxy in front of fleet. The cookies of
/// consent banners do not, because servers read them to choose the scripts of a page.
fn is_analytics(cookie: &[u8]) -> bool {
    let length = cookie.iter().position(|byte| *byte == b'=');
    let name = &cookie[..length.unwrap_or_default()];
    match name {
        // Google
        b"_ga" | b"_gid" | b"_gat" | b"__gads" | b"__gpi" | b"__eoi"
        // Meta, Microsoft and TikTok
        | b"_fbp" | b"_fbc" | b"_clck" | b"_clsk" | b"_uetsid" | b"_uetvid" | b"_ttp"
        // HubSpot and Segment
        | b"__hstc" | b"__hssc" | b"__hssrc" | b"hubspotutk" | b"ajs_anonymous_id"
        // Cloudflare and AWS
        | b"__cf_bm" | b"_cfuvid" | b"cf_clearance" | b"AWSALB" | b"AWSALBCORS" => true,
        // Rails names the session of an app `_NAME_session`.
        _ if name.ends_with(b"_session") => false,
        _ => ANALYTICS_PATTERNS.iter().any(|(start, end)| {
            name.starts_with(start.as_bytes()) && name.ends_with(end.as_bytes())
        }),
    }
}

/// The beginnings and ends of names that contain the id of a site: those of Google, Hotjar, Matomo,
/// Mixpanel, PostHog, Yandex and WooCommerce's Sourcebuster.
const ANALYTICS_PATTERNS: [(&str, &str); 14] = [
    ("_ga_", ""),
    ("_gcl_", ""),
    ("_gat_", ""),
    ("_gac_", ""),
    ("_dc_gtm_", ""),
    ("__utm", ""),
    ("_hj", ""),
    ("_pk_id.", ""),
    ("_pk_ses.", ""),
    ("_pk_ref.", ""),
    ("mp_", "_mixpanel"),
    ("ph_", "_posthog"),
    ("_ym_", ""),
    ("sbjs_", ""),
];

pub(crate) fn has_analytics(headers: &HeaderMap) -> bool {
    cookies(headers).any(is_analytics)
}

/// Leaves only the cookies that choose the release and the upstream.
pub(crate) fn remove_analytics(headers: &mut HeaderMap) {
    retain_cookies(headers, is_own);
}

#[cfg(test)]
mod tests {
    fn is_credential(line: &str) -> bool {
        let (name, value) = line.split_once(": ").unwrap_or((line, "a"));
        super::is_credential(name, &value.parse().unwrap())
    }

    #[test]
    fn the_headers_of_apis_and_proxies_are_credentials() {
        let credentials = "authorization x-api-key apikey x-auth-token private-token remote-user \
            cf-access-jwt-assertion x-amzn-oidc-data x-ms-client-principal x-authentik-username \
            x-session-id x-ssl-client-cert x-hasura-admin-secret signature";
        for name in credentials.split(' ') {
            assert!(is_credential(name), "{name}");
        }
        let others = "user-agent sec-fetch-user origin rsc next-router-state-tree cf-ray cdn-loop \
            traceparent x-amzn-trace-id x-requested-with x-request-id via dnt range";
        for name in others.split(' ') {
            assert!(!is_credential(name), "{name}");
        }
    }

    #[test]
    fn the_bearer_scheme_counts_only_with_a_token() {
        assert!(!is_credential("authorization: Bearer "));
        assert!(is_credential("authorization: Bearer a"));
        assert!(is_credential("authorization: Bearera"));
    }

    #[test]
    fn only_known_cookies_are_anonymous() {
        for (cookies, expected) in [
            ("", false),
            ("_ga=GA1.1.1; _ga_X1=GS2.1.s1$o1;_fbp=fb.1;", false),
            ("fleet_canary=1.1; mp_0a_mixpanel=%7B; _pk_id.1.a=b", false),
            ("_ga=1; sessionid=a", true),
            ("_ga=1, sessionid=a", true),
            ("_ga=1 sessionid=a", true),
            ("_ga=1\tsessionid=a", true),
            ("_ga", true),
            ("_garden=a", true),
            ("_ga_session=a", true),
            ("mp_login=a", true),
            ("CookieConsent=a", true),
        ] {
            let line = format!("cookie: {cookies}");
            assert_eq!(is_credential(&line), expected, "{line}");
        }
    }
}
