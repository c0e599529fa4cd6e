//! What a domain changes in its requests and responses.

use fleet_proto::internal::DomainRoute;
use http::{
    HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header::STRICT_TRANSPORT_SECURITY,
};

use crate::protocol::target::RequestTarget;

#[derive(Debug)]
pub(crate) struct Rule {
    pub(crate) message: DomainRoute,
    pub(super) pool: usize,
    /// The value of `X-Forwarded-Prefix`, if the prefix is stripped.
    pub(crate) stripped: Option<HeaderValue>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Rule {
    pub(super) fn new(message: &DomainRoute, pool: usize) -> Option<Self> {
        let headers = message
            .headers
            .iter()
            .map(|(name, value)| name.parse().ok().zip(value.parse().ok()));
        Some(Self {
            pool,
            stripped: Some(message.path.parse().ok()?).filter(|_| message.strip),
            headers: headers.collect::<Option<_>>()?,
            message: message.clone(),
        })
    }

    /// Whether it does more than to choose the service.
    pub(super) fn changes_messages(&self) -> bool {
        let DomainRoute {
            strip,
            compress,
            redirect_host,
            ..
        } = &self.message;
        *strip || *compress || !redirect_host.is_empty() || !self.headers.is_empty()
    }

    /// Returns the path and query of a matching request, with `prefix` instead of the rule's own.
    pub(crate) fn with_prefix(&self, uri: &Uri, prefix: &str) -> String {
        let whole = uri.path_and_query().map_or("", |it| it.as_str());
        let rest = whole
            .get(self.message.path.len()..)
            .filter(|it| !it.starts_with('*'))
            .unwrap_or_default();
        // The target may be a page, which must not get a slash.
        let rest = rest
            .strip_prefix('/')
            .filter(|_| uri.path() == "/")
            .unwrap_or(rest);
        let prefix = if prefix.is_empty() && !rest.starts_with('/') {
            "/"
        } else {
            prefix
        };
        [prefix, rest].concat()
    }

    /// Returns the status and `Location` if the domain redirects. The port stays with the scheme.
    pub(crate) fn redirect(
        &self,
        scheme: &str,
        target: &RequestTarget,
    ) -> Option<(StatusCode, HeaderValue)> {
        let rule = &self.message;
        if rule.redirect_host.is_empty() {
            return None;
        }
        let authority = target.authority.to_str().ok()?;
        let (scheme, port) = match rule.redirect_https {
            true => ("https", ""),
            false => (
                scheme,
                authority.rfind(':').map_or("", |at| &authority[at..]),
            ),
        };
        let location = format!(
            "{scheme}://{}{port}{}",
            rule.redirect_host,
            self.with_prefix(&target.path, &rule.redirect_path)
        );
        let status = if rule.redirect_temporary {
            StatusCode::TEMPORARY_REDIRECT
        } else {
            StatusCode::PERMANENT_REDIRECT
        };
        Some((status, HeaderValue::from_bytes(location.as_bytes()).ok()?))
    }

    pub(crate) fn set_headers(&self, headers: &mut HeaderMap, is_https: bool) {
        for (name, value) in &self.headers {
            if value.is_empty() {
                headers.remove(name);
            } else if is_https || name != STRICT_TRANSPORT_SECURITY {
                // RFC 6797, section 7.2, forbids that header without TLS.
                headers.insert(name, value.clone());
            }
        }
    }
}
