//! Stores a body while its client receives it. A task reads it at the speed of the upstream, so a slow
//! client delays no request that waits for the entry.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http::header::CONTENT_LENGTH;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::cache::entry::Entry;
use crate::cache::store::{Fetch, Store};
use crate::protocol::headers::parse_length;
use crate::proxy::Proxy;
use crate::proxy::response_body::ResponseBody;
use crate::proxy::upstream::error::UpstreamError;

/// A body that takes longer counts as a stream.
const TIMEOUT: Duration = Duration::from_secs(5);

enum Part {
    Frame(Result<Frame<Bytes>, UpstreamError>),
    /// The client reads the rest itself.
    Rest(ResponseBody),
}

struct ClientBody {
    /// The memory of the cache bounds it.
    parts: mpsc::UnboundedReceiver<Part>,
    rest: Option<ResponseBody>,
    remaining: Option<u64>,
}

pub(super) fn start(
    proxy: &Arc<Proxy>,
    fetch: Fetch,
    entry: Entry,
    response: Response<ResponseBody>,
) -> Response<ResponseBody> {
    let (head, mut body) = response.into_parts();
    let length = head
        .headers
        .get(CONTENT_LENGTH)
        .and_then(parse_length)
        .or(body.size_hint().exact());
    let (proxy, (client, parts)) = (Arc::clone(proxy), mpsc::unbounded_channel());
    tokio::spawn(async move {
        match timeout(TIMEOUT, read(&proxy, &fetch.store, &mut body, &client)).await {
            Ok(Some(whole)) if length.is_none_or(|it| it == whole.len() as u64) => {
                finish(&proxy, fetch, entry.with_body(whole));
                body = ResponseBody::Page(None);
            }
            _ => fetch.refuse(),
        }
        drop(client.send(Part::Rest(body)));
    });
    let body = ClientBody {
        parts,
        rest: None,
        remaining: length,
    };
    Response::from_parts(head, ResponseBody::Relayed(body.boxed_unsync()))
}

pub(super) fn finish(proxy: &Proxy, fetch: Fetch, entry: Entry) {
    fetch.finish(entry, |store, bytes| proxy.charge(store, bytes));
}

/// Returns the whole body, or `None` at the first frame that cannot be stored.
async fn read(
    proxy: &Proxy,
    store: &Store,
    body: &mut ResponseBody,
    client: &mpsc::UnboundedSender<Part>,
) -> Option<Bytes> {
    let (mut chunks, mut length) = (Vec::new(), 0);
    while let Some(frame) = body.frame().await {
        let chunk = frame
            .as_ref()
            .ok()
            .and_then(Frame::data_ref)
            .and_then(|data| {
                length += data.len();
                let fits = length as u64 <= proxy.cache_memory.max_body();
                Some(
                    fits.then(|| proxy.charge(store, data.len()))??
                        .attach(data.to_vec()),
                )
            });
        drop(client.send(Part::Frame(
            chunk.clone().map_or(frame, |it| Ok(Frame::data(it))),
        )));
        chunks.push(chunk?);
    }
    match &chunks[..] {
        [only] => Some(only.clone()),
        _ => Some(proxy.charge(store, length)?.attach(chunks.concat())),
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = UpstreamError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        let frame = loop {
            if let Some(rest) = &mut self.rest {
                break ready!(Pin::new(rest).poll_frame(cx));
            }
            match ready!(self.parts.poll_recv(cx)) {
                Some(Part::Frame(frame)) => break Some(frame),
                Some(Part::Rest(rest)) => self.rest = Some(rest),
                None => break Some(Err(UpstreamError::Ended)),
            }
        };
        if let (Some(remaining), Some(Ok(frame))) = (&mut self.remaining, &frame) {
            *remaining = remaining.saturating_sub(frame.data_ref().map_or(0, Bytes::len) as u64);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == Some(0)
    }
}
