//! Compresses responses. What the upstream has sent is passed on whenever it pauses, so no part of
//! a response waits for a later one.

mod encoder;
mod hit;

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, header};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame};

pub(super) use self::encoder::Coding;
use self::encoder::{BYTES_PER_TURN, Encoder, Step};
pub(super) use self::hit::Hit;
use super::{Proxy, response_body::ResponseBody, upstream::error::UpstreamError};
use crate::protocol::headers::{has_token, tokens};

/// A shorter body fits into one packet either way.
const MIN_BYTES: u64 = 1024;
const TYPES: [&str; 7] = [
    "application/json",
    "application/javascript",
    "application/x-javascript",
    "application/xml",
    "application/wasm",
    "font/ttf",
    "font/otf",
];

/// Returns the coding that a client prefers (RFC 9110, section 12.5.3).
pub(super) fn accepted<B>(request: &Request<B>) -> Option<Coding> {
    let lines = request.headers().get_all(header::ACCEPT_ENCODING).iter();
    let offers = lines.flat_map(tokens).filter_map(|item| {
        let (name, parameter) = item.split_once(';').unwrap_or((item, "q=1"));
        let coding = [Coding::Gzip, Coding::Zstd]
            .into_iter()
            .find(|it| name.trim().eq_ignore_ascii_case(it.name()))?;
        let weight: f32 = parameter
            .trim()
            .strip_prefix(['q', 'Q'])?
            .strip_prefix('=')?
            .parse()
            .ok()?;
        (weight > 0.0).then_some(((weight * 1000.0) as u32, coding))
    });
    offers
        .max()
        .map(|(_, coding)| coding)
        .filter(|_| request.method() != Method::HEAD)
}

pub(super) fn compress(
    proxy: &Arc<Proxy>,
    mut response: Response<ResponseBody>,
    coding: Option<Coding>,
) -> Response<ResponseBody> {
    let hit = response.extensions_mut().remove::<Hit>();
    if !matches!(response.status().as_u16(), 200..=203 | 403 | 404)
        || !is_compressible(response.headers())
    {
        return response;
    }
    let is_long = response
        .body()
        .size_hint()
        .exact()
        .is_none_or(|it| it >= MIN_BYTES);
    let headers = response.headers_mut();
    if !has_token(headers, header::VARY, "*")
        && !has_token(headers, header::VARY, "accept-encoding")
    {
        headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    let Some(coding) = coding.filter(|_| is_long) else {
        return response;
    };
    if let Some(body) = hit.and_then(|it| it.compressed(proxy, coding)) {
        declare(headers, coding);
        return response.map(|_| ResponseBody::Page(Some(body)));
    }
    let Some(encoder) = Encoder::take(coding) else {
        return response;
    };
    declare(headers, coding);
    response.map(|inner| ResponseBody::Relayed(Compressed::new(inner, encoder).boxed_unsync()))
}

fn declare(headers: &mut HeaderMap, coding: Coding) {
    headers.insert(
        header::CONTENT_ENCODING,
        HeaderValue::from_static(coding.name()),
    );
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::ACCEPT_RANGES);
    if let Some(tag) = headers
        .get_mut(header::ETAG)
        .filter(|it| !it.as_bytes().starts_with(b"W/"))
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
    {
        *tag = weak;
    }
}

fn is_compressible(headers: &HeaderMap) -> bool {
    let kind = headers
        .get(header::CONTENT_TYPE)
        .and_then(|it| it.to_str().ok()?.split(';').next());
    let kind = kind.unwrap_or_default().trim().to_ascii_lowercase();
    let is_text = kind.starts_with("text/")
        || kind.ends_with("+json")
        || kind.ends_with("+xml")
        || TYPES.contains(&&*kind);
    let is_stream = ["stream", "grpc", "connect+"]
        .iter()
        .any(|it| kind.contains(it))
        || headers
            .get("x-accel-buffering")
            .is_some_and(|it| it == "no");
    is_text
        && !is_stream
        && !["content-encoding", "content-digest", "repr-digest"]
            .iter()
            .any(|it| headers.contains_key(*it))
        && !has_token(headers, header::CACHE_CONTROL, "no-transform")
}

struct Compressed {
    inner: ResponseBody,
    /// `None` after the end of the data.
    encoder: Option<Encoder>,
    /// The rest of a frame that was too large for one turn. A stored body is one frame.
    unread: Bytes,
    read_in_turn: usize,
    has_unsent: bool,
    trailers: Option<Frame<Bytes>>,
}

impl Compressed {
    fn new(inner: ResponseBody, encoder: Encoder) -> Self {
        Self {
            inner,
            encoder: Some(encoder),
            unread: Bytes::new(),
            read_in_turn: 0,
            has_unsent: false,
            trailers: None,
        }
    }
}

impl Body for Compressed {
    type Data = Bytes;
    type Error = UpstreamError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        let this = self.get_mut();
        let mut output = Vec::new();
        while output.is_empty() {
            let Some(encoder) = &mut this.encoder else {
                return Poll::Ready(this.trailers.take().map(Ok));
            };
            if this.read_in_turn >= BYTES_PER_TURN {
                this.read_in_turn = 0;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let frame = match this.unread.is_empty() {
                true => Pin::new(&mut this.inner).poll_frame(cx)?,
                false => Poll::Ready(Some(Frame::data(std::mem::take(&mut this.unread)))),
            };
            let (data, step) = match frame.map(|it| it.map(Frame::into_data)) {
                Poll::Pending if this.has_unsent => (Bytes::new(), Step::Flush),
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(mut data))) if data.len() > BYTES_PER_TURN => {
                    this.unread = data.split_off(BYTES_PER_TURN);
                    (data, Step::Continue)
                }
                Poll::Ready(Some(Ok(data))) if this.inner.is_end_stream() => (data, Step::Finish),
                Poll::Ready(Some(Ok(data))) => (data, Step::Continue),
                Poll::Ready(end) => {
                    this.trailers = end.and_then(Result::err);
                    (Bytes::new(), Step::Finish)
                }
            };
            this.read_in_turn += data.len();
            encoder.write(&data, step, &mut output)?;
            this.has_unsent = step == Step::Continue;
            this.encoder.take_if(|_| step == Step::Finish);
        }
        Poll::Ready(Some(Ok(Frame::data(output.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn a_large_frame_is_compressed_in_several_turns() {
        let page = Bytes::from_iter((0..4 * BYTES_PER_TURN).map(|_| rand::random::<u8>()));
        let encoder = Encoder::take(Coding::Zstd).unwrap();
        let mut body = Compressed::new(ResponseBody::Page(Some(page.clone())), encoder);
        let (mut output, mut turns) = (Vec::new(), 1);
        while !body.is_end_stream() {
            match Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(frame) => output.extend(frame.unwrap().unwrap().into_data().unwrap()),
                Poll::Pending => turns += 1,
            }
        }
        assert_eq!(turns, 4);
        assert_eq!(zstd::decode_all(&output[..]).unwrap(), page);
    }
}
