//! Lets a request wait for an overloaded upstream, and records what becomes of it there.

use std::time::{Duration, Instant};

use fleet_admission::{Place, Ticket};
use http::StatusCode;
use tokio::sync::oneshot;

use crate::body::RequestBody;
use crate::clock::now_ms;
use crate::protocol::headers::is_grpc;
use crate::proxy::upstream::RequestGuard;
use crate::proxy::upstream::request::UpstreamRequest;

/// How often a waiting request checks the times of its queue.
const TICK: Duration = Duration::from_millis(250);
const QUICK_MS: u64 = 2_000;
/// A visitor who leaves sooner says nothing about the app.
const OVERDUE_MS: u64 = 3_000;

/// Whether the latency of a request says nothing about a queue. That of an upload depends on its
/// client. Static files often come from a server before the queue, and a page is of no use without them.
pub(super) fn is_exempt(request: &UpstreamRequest<'_>, body: &RequestBody) -> bool {
    let path = request.path.path().as_bytes();
    let dot = path.iter().rev().take(6).position(|it| *it == b'.');
    let is_static = dot.is_some_and(|length| {
        matches!(
            &path[path.len() - length..],
            b"css"
                | b"js"
                | b"png"
                | b"jpg"
                | b"jpeg"
                | b"gif"
                | b"svg"
                | b"ico"
                | b"webp"
                | b"avif"
                | b"woff"
                | b"woff2"
        )
    });
    is_static
        || request
            .progress
            .as_ref()
            .is_some_and(|it| !it.is_done() && !body.has_arrived() && !is_grpc(&request.headers))
}

pub(super) enum Verdict {
    Admitted(Ticket),
    Refused,
    /// There may be a new upstream, or this one may be gone.
    SelectAgain,
}

/// `started` is the origin of the times.
pub(super) async fn wait(guard: &RequestGuard, started: Instant, since_ms: u64) -> Verdict {
    let Some(_permit) = guard.environment.usage.hold() else {
        return Verdict::Refused;
    };
    let (gate, (sender, mut verdict)) = (&guard.upstream.gate, oneshot::channel());
    let place = gate.update(now_ms(started), |it| it.push(since_ms, sender));
    let _waiting = Waiting {
        guard,
        place,
        started,
    };
    let was_ejected = guard.upstream.is_ejected(now_ms(started));
    loop {
        let is_outdated = tokio::select! {
            biased;
            ticket = &mut verdict => return ticket.ok().flatten().map_or(Verdict::Refused, Verdict::Admitted),
            () = guard.environment.wait_until_superseded() => true,
            () = tokio::time::sleep(TICK) => !was_ejected && guard.upstream.is_ejected(now_ms(started)),
        };
        if gate.update(now_ms(started), |it| {
            is_outdated && it.remove(place).is_some()
        }) {
            return Verdict::SelectAgain;
        }
    }
}

/// Removes the request of a visitor who leaves.
struct Waiting<'a> {
    guard: &'a RequestGuard,
    place: Place,
    started: Instant,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let now = now_ms(self.started);
        self.guard.upstream.gate.update(now, |it| {
            if it.remove(self.place).is_some() {
                it.note_departure(now);
                self.guard.upstream.load.count_refused();
            }
        });
    }
}

/// A request that was admitted. If it is dropped, its visitor has left.
pub(super) struct Pending<'a> {
    pub(super) guard: &'a RequestGuard,
    pub(super) request: &'a UpstreamRequest<'a>,
    /// `None` if it is exempt.
    pub(super) ticket: Option<Ticket>,
    pub(super) started: Instant,
    /// Before that, the network may be at fault.
    pub(super) is_connected: bool,
}

impl Pending<'_> {
    pub(super) fn responded(mut self, status: StatusCode, now: u64) {
        let RequestGuard {
            upstream,
            environment,
            ..
        } = self.guard;
        // Static files would hide that all pages fail.
        let Some(ticket) = self.ticket.take() else {
            return;
        };
        if status.is_server_error() {
            // A sticky client shows a broken page to only one upstream.
            if !self.guard.chosen_by_cookie || environment.quick_urls.contains(self.url()) {
                self.guard.blame(now);
            }
            return upstream.gate.update(now, |it| it.window.failed(ticket));
        }
        upstream.outlier.record_success(now);
        let was_overtaken = upstream.gate.update(now, |it| {
            let was_overtaken = it.window.has_passed(ticket);
            it.window.answered(ticket, now);
            was_overtaken
        });
        if now < ticket.at + QUICK_MS {
            environment.quick_urls.record_quick(self.url());
        } else if was_overtaken {
            environment.quick_urls.record_slow(self.url());
        }
    }

    pub(super) fn failed(mut self, now: u64) {
        if let Some(ticket) = self.ticket.take() {
            self.guard
                .upstream
                .gate
                .update(now, |it| it.window.failed(ticket));
        }
    }

    pub(super) fn timed_out(mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.unanswered(ticket);
        }
    }

    fn url(&self) -> &str {
        self.request
            .path
            .path_and_query()
            .map_or("", |it| it.as_str())
    }

    /// Returns whether the upstream has ignored it.
    #[cold]
    fn unanswered(&self, ticket: Ticket) -> bool {
        let (now, gate) = (now_ms(self.started), &self.guard.upstream.gate);
        let is_overdue =
            now >= ticket.at + OVERDUE_MS && self.guard.environment.quick_urls.contains(self.url());
        let is_ignored = gate.update(now, |it| {
            it.note_departure(now);
            is_overdue && it.window.ignored(ticket, now)
        });
        if is_ignored && self.is_connected {
            self.guard.blame_for_ignoring(ticket.at, now);
        }
        is_ignored
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        // Visitors leave before the response timeout, so an app that hangs would have no errors.
        if self.ticket.is_some_and(|it| self.unanswered(it)) {
            self.guard.count_unanswered();
        }
    }
}
