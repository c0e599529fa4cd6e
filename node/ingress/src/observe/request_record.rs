//! The account of one request, from before it is looked at until the last of its response.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::HeaderValue;

use super::log_entry::{ChosenUpstream, FinishedRequest, LogEntry};
use super::request_stats::{RequestStats, RequestSummary, ShardRef};
use crate::clock;
use crate::protocol::error_page;

/// What happens to a request, as it is told; settled when it is dropped, whatever was told by then.
#[derive(Debug)]
pub(crate) struct RequestRecord(Option<Inner>);

/// Counts bytes of a request's body, on their way to whoever wants them.
pub(crate) trait ByteCounter: Send + Sync + std::fmt::Debug {
    fn bytes(&self) -> u64;
}

#[derive(Debug)]
struct Inner {
    /// Where it is counted.
    shard: ShardRef,
    started_at: Instant,
    head: Option<(u16, Duration)>,
    /// Why the answer was ours: a position in `error_page::NAMES`.
    reason: Option<usize>,
    body: Option<Arc<dyn ByteCounter>>,
    received: u64,
    sent: u64,
    retries: u32,
    resends: u32,
    /// The attempt before came to nothing; and whether a frontend may have noticed it.
    previous_attempt_sent: Option<bool>,
    completion: Completion,
    /// Of the access log, where there is one.
    log_entry: Option<Box<LogEntry>>,
}

/// How a response ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Completion {
    /// It did not, so if nothing more comes the client does not want it.
    Incomplete,
    Complete,
    /// The frontend broke it off.
    UpstreamAborted,
}

impl RequestRecord {
    pub(super) fn start(shard: &ShardRef, log_entry: Option<Box<LogEntry>>) -> Self {
        Self(Some(Inner {
            shard: Arc::clone(shard),
            started_at: clock::now(),
            head: None,
            reason: None,
            body: None,
            received: 0,
            sent: 0,
            retries: 0,
            resends: 0,
            previous_attempt_sent: None,
            completion: Completion::Incomplete,
            log_entry,
        }))
    }

    /// For a request that is neither counted nor logged.
    pub(crate) fn disabled() -> Self {
        Self(None)
    }

    /// Hands the account over to who goes on with the request; what is told here from now on is
    /// forgotten.
    pub(crate) fn take(&mut self) -> Self {
        Self(self.0.take())
    }

    /// It has a body, counted by this.
    pub(crate) fn set_request_body(&mut self, body: Arc<dyn ByteCounter>) {
        self.update(|inner| inner.body = Some(body));
    }

    /// How a frontend gets it, its id included.
    pub(crate) fn set_request_id(&mut self, id: impl FnOnce() -> Option<HeaderValue>) {
        self.update(|inner| {
            if let Some(log_entry) = &mut inner.log_entry {
                log_entry.request_id = id();
            }
        });
    }

    /// A frontend was chosen. After one that was lost, this is the next attempt.
    pub(crate) fn upstream_chosen<'a>(
        &mut self,
        id: u64,
        stats: &Arc<RequestStats>,
        service: impl FnOnce() -> &'a str,
    ) {
        self.update(|inner| {
            inner.switch_stats(stats);
            if let Some(maybe_received) = inner.previous_attempt_sent.take() {
                inner.retries += 1;
                inner.resends += u32::from(maybe_received);
            }
            if let Some(log_entry) = &mut inner.log_entry {
                log_entry.upstream = Some(ChosenUpstream {
                    stats: Arc::clone(stats),
                    service: service().to_owned(),
                    id,
                });
            }
        });
    }

    /// The attempt at the chosen frontend came to nothing, which it may have `noticed`.
    pub(crate) fn attempt_failed(&mut self, maybe_received: bool) {
        self.update(|inner| inner.previous_attempt_sent = Some(maybe_received));
    }

    /// Its host leads to this release, though to none of its frontends.
    pub(super) fn attribute_to(&mut self, stats: &Arc<RequestStats>) {
        self.update(|inner| {
            inner.switch_stats(stats);
            if let Some(log_entry) = &mut inner.log_entry
                && log_entry.upstream.is_none()
            {
                log_entry.release = Some(Arc::clone(stats));
            }
        });
    }

    /// There is a head of a response.
    pub(crate) fn responded(&mut self, status: u16) {
        self.update(|inner| {
            inner.head = Some((status, clock::now().duration_since(inner.started_at)))
        });
    }

    /// The answer is a page of ours, for this reason.
    pub(super) fn responded_with_page(&mut self, status: u16, reason: &'static str) {
        self.responded(status);
        self.update(|inner| {
            inner.reason = error_page::REASON_LABELS
                .iter()
                .position(|name| *name == reason);
            inner.completion = Completion::Complete;
        });
    }

    /// Bytes of the response's body went to the client.
    pub(crate) fn add_sent(&mut self, bytes: u64) {
        self.update(|inner| inner.sent += bytes);
    }

    /// Bytes of the client came through a tunnel.
    pub(crate) fn add_received(&mut self, bytes: u64) {
        self.update(|inner| inner.received += bytes);
    }

    /// The response is whole.
    pub(crate) fn completed(&mut self) {
        self.update(|inner| inner.completion = Completion::Complete);
    }

    /// The frontend broke the response off.
    pub(crate) fn upstream_aborted(&mut self) {
        self.update(|inner| inner.completion = Completion::UpstreamAborted);
    }

    fn update(&mut self, change: impl FnOnce(&mut Inner)) {
        if let Some(inner) = &mut self.0 {
            change(inner);
        }
    }
}

impl Inner {
    fn switch_stats(&mut self, stats: &RequestStats) {
        let shard = stats.shard();
        if !Arc::ptr_eq(&self.shard, shard) {
            self.shard = Arc::clone(shard);
        }
    }

    fn finish(mut self) {
        let body = self.body.as_ref().map_or(0, |body| body.bytes());
        let summary = RequestSummary {
            status: self.head.map_or(0, |(status, _)| status),
            latency: self.head.map(|(_, latency)| latency),
            received: self.received + body,
            sent: self.sent,
            retries: self.retries,
            resends: self.resends,
            reason: self.reason,
        };
        self.shard.0.record(&summary);
        if let Some(log_entry) = self.log_entry.take() {
            let aborted_by = match self.completion {
                Completion::Complete => None,
                Completion::UpstreamAborted => Some("frontend"),
                Completion::Incomplete => Some("client"),
            };
            log_entry.finish(&FinishedRequest {
                summary,
                duration: self.started_at.elapsed(),
                aborted_by,
            });
        }
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        if let Some(inner) = self.0.take() {
            inner.finish();
        }
    }
}
