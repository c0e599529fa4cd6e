//! The cookie with a browser's token.
//!
//! Apps are on sibling hosts, which browsers count as the same site, so `SameSite` does not keep
//! their pages from sending the cookie. Only the check of `Origin` does.

use fleet_proto::web;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use tonic::{Status, body::Body};

use crate::response::{self, text_of};

/// No token lasts longer.
const MAX_AGE_SECONDS: u32 = 365 * 86_400;

pub(crate) fn is_https(request: &HeaderMap) -> bool {
    text_of(request, web::ORIGIN).starts_with("https:")
}

/// Browsers send `Origin` with every POST, DELETE and WebSocket. Programs send none, and get no
/// use of the cookie.
pub(crate) fn check_origin(request: &HeaderMap) -> Result<(), Status> {
    let is_own = request
        .get(header::ORIGIN)
        .is_none_or(|origin| Some(origin) == request.get(web::ORIGIN));
    match is_own && matches!(text_of(request, "sec-fetch-site"), "" | "same-origin") {
        true => Ok(()),
        false => Err(Status::permission_denied(format!(
            "only pages of {} can call the API; a load balancer must pass Host unchanged and report the scheme",
            text_of(request, web::ORIGIN)
        ))),
    }
}

pub(crate) fn authorization(request: &HeaderMap) -> Option<HeaderValue> {
    request.get(header::AUTHORIZATION).cloned().or_else(|| {
        request.get(header::ORIGIN)?;
        // An app can add a cookie with any bytes for the parent domain.
        let mut cookies = request
            .get_all(header::COOKIE)
            .iter()
            .flat_map(|it| it.as_bytes().split(|b| *b == b';'));
        let token =
            cookies.find_map(|it| it.trim_ascii().strip_prefix(cookie(request).0.as_bytes()))?;
        [b"Bearer ", token].concat().try_into().ok()
    })
}

/// `None` removes it.
pub(crate) fn set_cookie(
    request: &HeaderMap,
    token: Option<&str>,
) -> Result<Response<Body>, Status> {
    let ((name, secure), age) = (cookie(request), token.map_or(0, |_| MAX_AGE_SECONDS));
    let value = format!(
        "{name}{}; Path=/; Max-Age={age}; HttpOnly; SameSite=Strict{secure}",
        token.unwrap_or_default()
    );
    let value = value
        .try_into()
        .map_err(|_| Status::internal("the token is not text"))?;
    Ok(response::empty(
        StatusCode::NO_CONTENT,
        header::SET_COOKIE,
        value,
    ))
}

/// With `__Host-`, a sibling host cannot set it.
fn cookie(request: &HeaderMap) -> (&'static str, &'static str) {
    match is_https(request) {
        true => ("__Host-fleet=", "; Secure"),
        false => ("fleet=", ""),
    }
}
