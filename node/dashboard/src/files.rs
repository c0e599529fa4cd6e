//! The files of the pages.

use std::sync::OnceLock;

use bytes::Bytes;
use flate2::Compression;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use tonic::{Status, body::Body};

use crate::response::{self, text_of};

/// The path, the entity tag and the content of each.
const FILES: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));
static COMPRESSED: [OnceLock<Option<Bytes>>; FILES.len()] =
    [const { OnceLock::new() }; FILES.len()];

/// With Trusted Types, the browser parses no markup except the templates in the scripts.
macro_rules! policy {
    ($styles:literal) => {
        concat!(
            "default-src 'none'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'none'; ",
            "base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; ",
            "trusted-types lit-html; style-src ",
            $styles
        )
    };
}

/// Every path that is not a file is a view, which the scripts select.
pub(crate) fn serve(path: &str, request: &HeaderMap) -> Result<Response<Body>, Status> {
    let name = if path.starts_with("/pages/") {
        path
    } else {
        "/pages/index.html"
    };
    let index = FILES.iter().position(|file| file.0 == name);
    let index = index.ok_or_else(|| Status::not_found("there is no such file"))?;
    let (_, tag, content) = FILES[index];
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let mut response = match text_of(request, "if-none-match") == tag {
        true => response::empty(
            StatusCode::NOT_MODIFIED,
            header::ETAG,
            HeaderValue::from_static(tag),
        ),
        false => response::complete(request, content_type, content.into(), |content| {
            COMPRESSED[index]
                .get_or_init(|| response::gzip(content, Compression::default()))
                .clone()
        }),
    };
    // xterm.js adds style elements.
    let policy = match path.ends_with("/terminal") {
        true => policy!("'self' 'unsafe-inline'"),
        false => policy!("'self'"),
    };
    for (name, value) in [
        ("etag", tag),
        ("cache-control", "no-cache"),
        ("content-security-policy", policy),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}
