//! Rewrites `grpc-status-details-bin` of the public API into the format that the client can read
//! (docs/reference/api.md).
//!
//! Handlers attach a bare [`ErrorDetail`], which is what fleet 0.1.0 sent. gRPC libraries expect a
//! `google.rpc.Status`.

mod encode;
#[cfg(test)]
mod tests;

use std::task::{Context, Poll};

use fleet_proto::v1::ErrorDetail;
use futures::future::{BoxFuture, Either, FutureExt as _};
use http::{HeaderMap, Request, Response, header::USER_AGENT};
use http_body_util::BodyExt as _;
use prost::Message as _;
use tonic::{Code, Status, body::Body};
use tower::Service;

/// The metadata key with which a client chooses a format.
const FORMAT_METADATA: &str = "fleet-error-format";

/// The size limit for the message. gRPC libraries drop responses with more than 8 KiB of metadata,
/// and a `Status` repeats the message in base64.
const MAX_MESSAGE_BYTES: usize = 1280;
/// The size limit for the hint of an [`ErrorDetail`], and separately for all its candidates (names
/// that the user may have meant) and actions together.
const MAX_DETAIL_BYTES: usize = 512;
/// The size limit for a value in the request of an action. The combined form could pad a longer one.
const MAX_VALUE_BYTES: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// An [`ErrorDetail`].
    Bare,
    /// A `google.rpc.Status`.
    Standard,
    /// A `Status` that also parses as an `ErrorDetail` with the right reason.
    Combined,
    /// Two values of the header: `Combined`, then `Bare`. Python's `grpc_status` reads the first,
    /// and `dict(error.trailing_metadata())` keeps the last.
    CombinedThenBare,
}

impl Format {
    fn for_request<B>(request: &Request<B>) -> Self {
        if !request.uri().path().starts_with("/fleet.v1.") {
            return Self::Bare;
        }
        let header = |name| request.headers().get(name)?.to_str().ok();
        let agent = header(USER_AGENT.as_str()).unwrap_or_default();
        match header(FORMAT_METADATA) {
            Some("google.rpc.Status") => Self::Standard,
            Some("fleet.v1.ErrorDetail") => Self::Bare,
            // These clients get the bare form. `Combined` has field 1 twice, with different wire
            // types, and prost and protobuf.js cannot skip the unexpected one. `tonic/` covers
            // every version of fleet and fleetd.
            _ if agent.contains("tonic/") || agent.contains("grpc-node") => Self::Bare,
            _ if agent.contains("grpc-python") => Self::CombinedThenBare,
            _ => Self::Combined,
        }
    }

    /// Changes headers or trailers that carry an error.
    fn rewrite(self, headers: &mut HeaderMap) {
        let status = Status::from_header_map(headers);
        let Some(status) = status.filter(|status| status.code() != Code::Ok) else {
            return;
        };
        let code = status.code();
        let message = shorten(status.message(), MAX_MESSAGE_BYTES);
        let detail = bounded_detail(&status);
        let encoded = encode::status(code, &message, &detail, self != Self::Standard);
        // Neither call can fail: tonic percent-encodes the message and sends the details in base64.
        let _ = Status::with_details(code, message, encoded.into()).add_header(headers);
        if self == Self::CombinedThenBare {
            let mut bare = HeaderMap::new();
            let _ =
                Status::with_details(code, "", detail.encode_to_vec().into()).add_header(&mut bare);
            if let Some(value) = bare.remove(Status::GRPC_STATUS_DETAILS) {
                headers.append(Status::GRPC_STATUS_DETAILS, value);
            }
        }
    }
}

/// Returns the detail of a status, shortened to the size limits. If the handler gave no reason, the
/// reason is the name of the code, such as `NOT_FOUND`.
fn bounded_detail(status: &Status) -> ErrorDetail {
    let mut detail = ErrorDetail::decode(status.details()).unwrap_or_default();
    if detail.reason.is_empty() {
        for letter in format!("{:?}", status.code()).chars() {
            if letter.is_ascii_uppercase() && !detail.reason.is_empty() {
                detail.reason.push('_');
            }
            detail.reason.push(letter.to_ascii_uppercase());
        }
    }
    detail.hint = shorten(&detail.hint, MAX_DETAIL_BYTES);
    let mut bytes = 0;
    detail.candidates.retain(|candidate| {
        bytes += candidate.len();
        bytes <= MAX_DETAIL_BYTES
    });
    detail.actions.retain(|action| {
        bytes += action.encoded_len();
        let mut values = action.request.values();
        bytes <= MAX_DETAIL_BYTES && values.all(|value| value.len() <= MAX_VALUE_BYTES)
    });
    detail
}

fn shorten(text: &str, max_bytes: usize) -> String {
    match text.len() > max_bytes {
        true => format!("{}...", &text[..text.floor_char_boundary(max_bytes - 3)]),
        false => text.to_owned(),
    }
}

/// The tower layer that rewrites errors. It must be the server's outermost layer, to see the errors
/// of other layers.
#[derive(Clone)]
pub struct ErrorDetailsLayer;

impl<S> tower::Layer<S> for ErrorDetailsLayer {
    type Service = ErrorDetails<S>;

    fn layer(&self, inner: S) -> Self::Service {
        ErrorDetails(inner)
    }
}

#[derive(Clone)]
pub struct ErrorDetails<S>(S);

impl<S, B> Service<Request<B>> for ErrorDetails<S>
where
    S: Service<Request<B>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, task: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(task)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let format = Format::for_request(&request);
        let call = self.0.call(request);
        if format == Format::Bare {
            return Either::Left(call);
        }
        let rewrite = move |response| rewrite_response(format, response);
        Either::Right(call.map(move |result| result.map(rewrite)).boxed())
    }
}

/// The status is in the headers of a response without messages, and otherwise in the trailers.
fn rewrite_response(format: Format, mut response: Response<Body>) -> Response<Body> {
    if response.headers().contains_key(Status::GRPC_STATUS) {
        format.rewrite(response.headers_mut());
        return response;
    }
    response.map(|body| {
        Body::new(body.map_frame(move |mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                format.rewrite(trailers);
            }
            frame
        }))
    })
}
