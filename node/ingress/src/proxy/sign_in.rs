//! Admits only the visitors of an environment who have signed in or have a link.

use fleet_proto::internal::SignInRoute;
use fleet_trust::visitor::{PARAMETER, Token};
use http::{
    HeaderValue, Method, Request, Response, StatusCode,
    header::{ACCEPT, LOCATION, SET_COOKIE},
};

use super::response_body::{ResponseBody, error_response};
use crate::protocol::headers::{cookies, retain_cookies};
use crate::protocol::{error_page::Reason, target::RequestTarget};

const HEADER: &str = "fleet-access";

/// Returns the response to a request that must not reach the app. Otherwise removes its token.
pub(super) fn check<B>(
    route: &SignInRoute,
    scheme: &str,
    target: &RequestTarget,
    request: &mut Request<B>,
) -> Option<Response<ResponseBody>> {
    let now = fleet_local::clock::unix_ms() / 1_000;
    let verify = |token: &[u8]| Token::verify(token, &route.key, now);
    // With `__Host-`, a neighbouring preview cannot set the cookie.
    let (cookie, secure) = if scheme == "https" {
        ("__Host-fleet_access=", "; Secure")
    } else {
        ("fleet_access=", "")
    };
    let (link, path) = split_link(target);
    let is_page = request.method() == Method::GET
        && request
            .headers()
            .get(ACCEPT)
            .and_then(|it| it.to_str().ok())
            .is_some_and(|it| it.contains("text/html"));
    let (headers, from_link) = (
        request.headers_mut(),
        link.and_then(|it| verify(it.as_bytes())),
    );
    let is_signed_in = headers
        .remove(HEADER)
        .and_then(|it| verify(it.as_bytes()))
        .is_some()
        || cookies(headers)
            .filter_map(|it| it.strip_prefix(cookie.as_bytes()))
            .take(2)
            .any(|it| verify(it).is_some());
    if from_link.map_or(is_signed_in, |_| !is_page) {
        retain_cookies(headers, |other| !other.starts_with(cookie.as_bytes()));
        return None;
    }
    let mut response = error_response(Reason::SignIn(&target.host), headers);
    let mut location = format!(
        "{scheme}://{}{path}",
        String::from_utf8_lossy(target.authority.as_bytes())
    );
    match from_link {
        Some(token) => {
            let (value, age) = (
                Token {
                    expires: token.session_ends,
                    ..token
                }
                .sign(&route.key),
                token.session_ends.saturating_sub(now),
            );
            let value = HeaderValue::try_from(format!(
                "{cookie}{value}; Path=/; Max-Age={age}; HttpOnly; SameSite=Lax{secure}"
            ));
            response
                .headers_mut()
                .extend(value.map(|it| (SET_COOKIE, it)));
        }
        // A link that fails must not lead to the next one, or a wrong clock would cause a loop.
        None if link.is_some() || !is_page => return Some(response),
        None => {
            location = format!(
                "{}?url={}",
                route.url,
                String::from_iter(form_urlencoded::byte_serialize(location.as_bytes()))
            )
        }
    }
    *response.status_mut() = StatusCode::SEE_OTHER;
    response
        .headers_mut()
        .extend(HeaderValue::try_from(location).map(|it| (LOCATION, it)));
    Some(response)
}

/// Returns the token in the query, and the path and query without it.
fn split_link(target: &RequestTarget) -> (Option<&str>, String) {
    let (mut token, mut rest, mut separator) = (None, target.path.path().to_owned(), "?");
    for pair in target.path.query().into_iter().flat_map(|it| it.split('&')) {
        match pair.split_once('=') {
            Some((PARAMETER, value)) => token = Some(value),
            _ => rest.extend([std::mem::replace(&mut separator, "&"), pair]),
        }
    }
    (token, rest)
}
