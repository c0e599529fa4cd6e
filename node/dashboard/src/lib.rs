//! The public API as JSON over HTTP, and the pages of the dashboard (docs/adr/0026-dashboard.md).
//!
//! This crate is a gRPC client. It has no state, no access of its own and no code per method. The
//! scripts in `pages/` run in the browser, and call the JSON API with the user's token.

mod call;
mod files;
mod json;
mod response;
mod session;
mod websocket;

use fleet_proto::web;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::BodyExt as _;
use prost_reflect::MethodDescriptor;
use tonic::{Status, body::Body};

use self::{call::Call, response::text_of};
pub use self::{call::Transport, response::refusal};

/// What one request is served with.
pub struct Site {
    /// Where a browser that lacks HTTPS is sent.
    pub url: String,
    pub api: Transport,
    /// Finds a public method by its gRPC path.
    pub describe: fn(&str) -> Option<MethodDescriptor>,
}

impl Site {
    /// `request` comes from an ingress, with the headers of [`fleet_proto::web`].
    pub async fn serve(self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        Box::pin(self.route(&head, body))
            .await
            .unwrap_or_else(|status| refusal(&status))
    }

    async fn route(self, head: &Parts, body: Body) -> Result<Response<Body>, Status> {
        let (headers, target) = (&head.headers, text_of(&head.headers, web::TARGET));
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let lacks_tls = self.url.starts_with("https:") && !session::is_https(headers);
        let method = path.strip_prefix("/api/v1/");
        if matches!(head.method, Method::GET | Method::HEAD) && !path.starts_with("/api/") {
            return Ok(
                match HeaderValue::try_from(format!("{}{target}", self.url)) {
                    Ok(location) if lacks_tls => {
                        response::empty(StatusCode::TEMPORARY_REDIRECT, header::LOCATION, location)
                    }
                    _ => files::serve(path, headers)?,
                },
            );
        }
        if lacks_tls {
            return Err(Status::permission_denied(format!(
                "the API needs HTTPS: {}; a load balancer that ends TLS must report the scheme",
                self.url
            )));
        }
        session::check_origin(headers)?;
        let call = |name: &str| {
            let method = (self.describe)(&format!("/fleet.v1.{name}"));
            let method = method
                .ok_or_else(|| Status::not_found(format!("there is no method {name:.100}")))?;
            Call::new(self.api.clone(), method, headers, query)
        };
        match (&head.method, method, path) {
            (&Method::GET, Some(name), _) if headers.contains_key(header::SEC_WEBSOCKET_KEY) => {
                websocket::accept(call(name)?, headers, body).await
            }
            (&Method::POST, Some(name), _) => {
                call(name)?
                    .respond(headers, body.collect().await?.to_bytes())
                    .await
            }
            (&Method::POST, _, "/session") => {
                let issued = call("SignIn/Redeem")?
                    .unary(body.collect().await?.to_bytes())
                    .await?;
                let secret = issued.get_field_by_name("secret");
                session::set_cookie(headers, secret.as_ref().and_then(|it| it.as_str()))
            }
            (&Method::DELETE, _, "/session") => session::set_cookie(headers, None),
            _ => Err(Status::not_found(
                "methods are called with POST /api/v1/SERVICE/METHOD",
            )),
        }
    }
}
