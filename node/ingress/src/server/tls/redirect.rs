//! Responses that depend on the transport and precede routing: ACME challenges, redirects to HTTPS,
//! and 421 for a request on the wrong TLS connection.

use http::header::{HOST, LOCATION};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};

use crate::protocol::error_page::Reason;
use crate::protocol::forwarded_headers::Client;
use crate::protocol::host;
use crate::protocol::target::RequestTarget;
use crate::proxy::response_body::{ResponseBody, error_response, text_response};
use crate::route::router::Router;
use crate::route::table::Table;
use crate::route::upstream::Connections;

/// How a client is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    /// Plain HTTP. `https` is the port for redirects, if HTTPS is served.
    Plain { https: Option<u16> },
    /// TLS, with the normalised server name from the handshake.
    Tls { sni: Option<String> },
    /// TLS from a trusted proxy. It never gets 421, because a proxy uses one connection for any
    /// host and does not retry after that status.
    TrustedTls,
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Proceed,
    /// The handshake selected the certificate for another environment, or a self-signed one that
    /// the requested environment does not use.
    Misdirected,
    /// Contains the HTTPS URL.
    Redirect(HeaderValue),
}

impl Transport {
    pub(crate) fn tls(sni: Option<&str>) -> Self {
        let sni = sni.and_then(|sni| host::normalise(sni).ok());
        Self::Tls {
            sni: sni.map(std::borrow::Cow::into_owned),
        }
    }

    pub(crate) fn scheme(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "http",
            Self::Tls { .. } | Self::TrustedTls => "https",
        }
    }

    /// Returns a response if the request must not be routed.
    pub(crate) fn intercept<C: Connections, B>(
        &self,
        router: &Router<C>,
        client: &Client,
        request: &Request<B>,
    ) -> Option<Response<ResponseBody>> {
        let table = router.current.load();
        // Answer ACME challenges first, because a redirect or the maintenance page would make them
        // fail.
        if let Some(key_authorisation) = table
            .tls
            .challenges
            .http_response(request.method(), request.uri())
        {
            let (content_type, text) = ("application/octet-stream", key_authorisation.to_owned());
            return Some(text_response(StatusCode::OK, content_type, text));
        }
        if !self.needs_check(&table, request.headers()) {
            return None;
        }
        // An invalid target is rejected later, by the proxy.
        let target = RequestTarget::parse(request, client.scheme).ok()?;
        let page = |reason| error_response(reason, request.headers());
        match self.decide(&table, client.proto, &target) {
            Decision::Proceed => None,
            Decision::Misdirected => Some(page(Reason::Misdirected(&target.host))),
            Decision::Redirect(location) => {
                let mut page = page(Reason::Redirected(&target.host));
                page.headers_mut().insert(LOCATION, location);
                Some(page)
            }
        }
    }

    /// A cheap test that lets nearly all requests skip the full check.
    fn needs_check<C>(&self, table: &Table<C>, headers: &HeaderMap) -> bool {
        match self {
            Self::Plain { https } => https.is_some() && table.redirects,
            Self::Tls { sni: Some(sni) } => {
                // HTTP/2 requests usually have no `Host` header, and get the full check.
                let host = headers.get(HOST);
                host.is_none_or(|host| host.as_bytes() != sni.as_bytes())
            }
            Self::Tls { sni: None } => true,
            Self::TrustedTls => false,
        }
    }

    /// `proto` is the client's scheme, which differs from the connection's behind a proxy.
    fn decide<C>(&self, table: &Table<C>, proto: &str, target: &RequestTarget) -> Decision {
        let Some(route) = table.lookup(&target.host) else {
            return Decision::Proceed;
        };
        let environment = &route.environment;
        match self {
            Self::Plain { https: None } => Decision::Proceed,
            // Browsers cache the redirect, so it must not lead to a certificate that they reject.
            Self::Plain { https: Some(port) }
                if table
                    .find(&target.host, target.path.path())
                    .unwrap_or(route)
                    .requires_https()
                    && proto == "http"
                    && table.tls.covers(route.certificate(), &target.host) =>
            {
                location(target, *port).map_or(Decision::Proceed, Decision::Redirect)
            }
            Self::Plain { .. } | Self::TrustedTls => Decision::Proceed,
            Self::Tls { sni } => {
                let sni = sni.as_deref().and_then(|sni| table.lookup(sni));
                let matches_certificate = match sni {
                    Some(sni) => sni.environment.key == environment.key,
                    // Without a known server name, the connection got a self-signed certificate.
                    None => table.tls.is_self_signed(route.certificate()),
                };
                if matches_certificate {
                    Decision::Proceed
                } else {
                    Decision::Misdirected
                }
            }
        }
    }
}

fn location(target: &RequestTarget, port: u16) -> Option<HeaderValue> {
    let port = match port {
        443 => String::new(),
        port => format!(":{port}"),
    };
    let path = match target.path.path() {
        // The asterisk form has no URL of its own.
        "*" => "/",
        _ => target
            .path
            .path_and_query()
            .map_or("/", |path| path.as_str()),
    };
    HeaderValue::try_from(format!("https://{}{port}{path}", target.host)).ok()
}

#[cfg(test)]
mod tests;
