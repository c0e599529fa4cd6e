//! The record of one request, from its arrival to the end of its response.

use std::sync::Arc;
use std::time::Instant;

use http::HeaderValue;

use super::log_entry::{ChosenUpstream, FinishedRequest, LogEntry};
use super::request_stats::{RequestStats, RequestSummary, ShardRef};
use crate::clock;
use crate::protocol::error_page;

/// Collects the events of a request. Dropping it updates the metrics and writes the log line.
#[derive(Debug)]
pub(crate) struct RequestRecord(Option<Inner>);

/// Reports how many bytes of a request body have been read.
pub(crate) trait ByteCounter: Send + Sync + std::fmt::Debug {
    fn bytes(&self) -> u64;
}

#[derive(Debug)]
struct Inner {
    /// The counters of the request's release.
    shard: ShardRef,
    started_at: Instant,
    /// `finish` adds the bytes of the request body, which `body` counts, to `summary.received`.
    summary: RequestSummary,
    body: Option<Arc<dyn ByteCounter>>,
    /// Set after a failed attempt: whether the upstream may have received the request.
    previous_attempt_sent: Option<bool>,
    completion: Completion,
    /// `None` if the access log is disabled.
    log_entry: Option<Box<LogEntry>>,
}

/// How a response ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Completion {
    /// If this is the final state, the client has aborted the request.
    Incomplete,
    Complete,
    UpstreamAborted,
}

impl RequestRecord {
    pub(super) fn start(shard: &ShardRef, log_entry: Option<Box<LogEntry>>) -> Self {
        Self(Some(Inner {
            shard: Arc::clone(shard),
            started_at: clock::now(),
            summary: RequestSummary::default(),
            body: None,
            previous_attempt_sent: None,
            completion: Completion::Incomplete,
            log_entry,
        }))
    }

    /// For a request that is neither counted nor logged.
    pub(crate) fn disabled() -> Self {
        Self(None)
    }

    /// Moves the record out. Further events on `self` are ignored.
    pub(crate) fn take(&mut self) -> Self {
        Self(self.0.take())
    }

    pub(crate) fn set_request_body(&mut self, body: Arc<dyn ByteCounter>) {
        self.update(|inner| inner.body = Some(body));
    }

    /// `id` returns the request id that is sent upstream. It is only called for the access log.
    pub(crate) fn set_request_id(&mut self, id: impl FnOnce() -> Option<HeaderValue>) {
        self.update(|inner| {
            if let Some(log_entry) = &mut inner.log_entry {
                log_entry.request_id = id();
            }
        });
    }

    /// Records the upstream of an attempt: its frontend id and the counters of its release. After a
    /// failed attempt, this counts a retry.
    pub(crate) fn upstream_chosen<'a>(
        &mut self,
        id: u64,
        stats: &Arc<RequestStats>,
        service: impl FnOnce() -> &'a str,
    ) {
        self.update(|inner| {
            inner.switch_stats(stats);
            if let Some(maybe_received) = inner.previous_attempt_sent.take() {
                inner.summary.retries += 1;
                inner.summary.resends += u32::from(maybe_received);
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

    pub(crate) fn attempt_failed(&mut self, maybe_received: bool) {
        self.update(|inner| inner.previous_attempt_sent = Some(maybe_received));
    }

    /// Attributes a request that reached no upstream to the release of its host.
    pub(crate) fn attribute_to(&mut self, stats: &Arc<RequestStats>) {
        self.update(|inner| {
            inner.switch_stats(stats);
            if let Some(log_entry) = &mut inner.log_entry
                && log_entry.upstream.is_none()
            {
                log_entry.release = Some(Arc::clone(stats));
            }
        });
    }

    /// Records the response head.
    pub(crate) fn responded(&mut self, status: u16) {
        self.update(|inner| {
            inner.summary.status = status;
            inner.summary.latency = Some(clock::now().duration_since(inner.started_at));
        });
    }

    /// Records a response that the ingress generated.
    pub(super) fn responded_with_page(&mut self, status: u16, reason: &'static str) {
        self.responded(status);
        self.update(|inner| {
            inner.summary.reason = error_page::REASON_LABELS
                .iter()
                .position(|name| *name == reason);
            inner.completion = Completion::Complete;
        });
    }

    /// Adds body bytes that were sent to the client.
    pub(crate) fn add_sent(&mut self, bytes: u64) {
        self.update(|inner| inner.summary.sent += bytes);
    }

    /// Adds bytes that the client sent through a tunnel.
    pub(crate) fn add_received(&mut self, bytes: u64) {
        self.update(|inner| inner.summary.received += bytes);
    }

    pub(crate) fn completed(&mut self) {
        self.update(|inner| inner.completion = Completion::Complete);
    }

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
        self.summary.received += self.body.as_ref().map_or(0, |body| body.bytes());
        self.shard.0.record(&self.summary);
        if let Some(log_entry) = self.log_entry.take() {
            let aborted_by = match self.completion {
                Completion::Complete => None,
                Completion::UpstreamAborted => Some("frontend"),
                Completion::Incomplete => Some("client"),
            };
            log_entry.finish(&FinishedRequest {
                summary: self.summary,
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
