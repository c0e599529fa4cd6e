//! Fetches the log pages of one worker or build. The reader works in rounds, and reads every source
//! to its end in each round.

use std::time::Duration;

use fleet_model::ids::{BuildId, NodeId};
use fleet_proto::{
    internal::{
        LogCursor, LogPage, LogPosition, ReadLogRequest, StoredLogLine,
        node_logs_client::NodeLogsClient, stored_log_line::Stream,
    },
    v1,
};
use tokio::time::Instant;

use super::{
    builds,
    merge::{Queue, Tail},
    workers,
};
use crate::{api::Api, leader::logs::call};

/// Longer than the time that a worker may spend searching for the last lines.
const PAGE_TIMEOUT: Duration = Duration::from_secs(25);

const NODE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay before the log of a build is read again after a failure. It is long because each
/// attempt asks the other control nodes for the log, which delays all sources.
const BUILD_RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Build(BuildId),
    Node { id: NodeId, name: String },
}

impl Origin {
    /// Returns the key of this source in a resume token.
    pub(super) fn key(&self) -> String {
        match self {
            Self::Build(id) => id.to_string(),
            Self::Node { id, .. } => id.to_string(),
        }
    }
}

pub(super) struct Source {
    pub(super) origin: Origin,
    pub(super) queue: Queue,
    /// Lines before this Unix time, in microseconds, are skipped.
    since_us: u64,
    /// Where this round stops. Without it, a fast writer would keep a slow reader on one source.
    round_end: Option<LogCursor>,
    /// Why the last fetch failed, and when to try again.
    failure: Option<(String, Instant)>,
}

impl Source {
    pub(super) fn new(origin: Origin, position: LogPosition) -> Self {
        let mut queue = Queue::default();
        queue.cursor = position.cursor;
        Self {
            origin,
            queue,
            since_us: position.since_us,
            round_end: None,
            failure: None,
        }
    }

    pub(super) fn position(&self) -> LogPosition {
        LogPosition {
            cursor: self.queue.cursor,
            since_us: self.since_us,
        }
    }

    pub(super) fn unavailable_reason(&self) -> Option<String> {
        let (reason, _) = self.failure.as_ref()?;
        Some(match &self.origin {
            Origin::Build(id) => format!("build {id}: {reason}"),
            Origin::Node { name, .. } => format!("node {name}: {reason}"),
        })
    }

    /// A failed source skips rounds, so that the other sources do not wait for it in every round.
    pub(super) fn start_round(&mut self, api: &Api) {
        let connected = || match &self.origin {
            Origin::Build(_) => true,
            Origin::Node { id, .. } => api.workers().connected().borrow().contains_key(id),
        };
        let failure = self.failure.as_ref();
        if failure.is_none_or(|(_, retry)| Instant::now() >= *retry && connected()) {
            self.queue.start_round();
        }
        self.round_end = None;
    }

    pub(super) async fn fetch(&mut self, api: &Api, filter: &ReadLogRequest) {
        let started = Instant::now();
        match self.next_page(api, filter).await {
            Ok(page) => {
                self.failure = None;
                self.queue.fill(page);
            }
            Err(reason) => {
                let pause = match self.origin {
                    Origin::Build(_) => BUILD_RETRY_DELAY,
                    Origin::Node { .. } => started.elapsed().max(NODE_RETRY_DELAY),
                };
                self.failure = Some((reason, Instant::now() + pause));
                self.queue.at_end = true;
            }
        }
    }

    async fn next_page(&mut self, api: &Api, filter: &ReadLogRequest) -> Result<LogPage, String> {
        let request = ReadLogRequest {
            cursor: self.queue.cursor,
            since_us: filter.since_us.max(self.since_us),
            ..filter.clone()
        };
        let node = match &self.origin {
            Origin::Build(id) => return builds::read(api, id, &request).await,
            Origin::Node { id, .. } => *id,
        };
        let mut page = read(api, node, request).await?;
        if !page.at_end && self.round_end.is_none() {
            let end = ReadLogRequest {
                environment: filter.environment.clone(),
                tail: Some(0),
                ..ReadLogRequest::default()
            };
            self.round_end = read(api, node, end).await?.cursor;
        }
        let order = |cursor: LogCursor| (cursor.segment, cursor.offset, cursor.line);
        page.at_end |= page.cursor.map(order) >= self.round_end.map(order);
        Ok(page)
    }

    /// Locates the last `count` lines.
    pub(super) async fn tail(&mut self, api: &Api, filter: &ReadLogRequest, count: u32) -> Tail {
        let filter = ReadLogRequest {
            // One extra line, because the position after it is where the last `count` lines start.
            tail: Some(if count == 0 { 0 } else { count + 1 }),
            ..filter.clone()
        };
        let started = api.now();
        let mut tail = Tail::default();
        while self.queue.needs_page() {
            self.fetch(api, &filter).await;
            tail.add(&mut self.queue, count);
        }
        if self.failure.is_some() {
            // Skip the lines from before this call. Otherwise the node's whole history would be
            // sent when it is reachable again.
            self.since_us = started.0 * 1_000;
        }
        tail
    }

    pub(super) fn pop(&mut self) -> Option<v1::LogLine> {
        Some(to_public(self.queue.pop()?, &self.origin))
    }
}

async fn read(api: &Api, node: NodeId, request: ReadLogRequest) -> Result<LogPage, String> {
    call(PAGE_TIMEOUT, async {
        let channel = workers::channel(api, node).await?;
        NodeLogsClient::new(channel).read(request).await
    })
    .await
}

fn to_public(line: StoredLogLine, origin: &Origin) -> v1::LogLine {
    let (frontend, node) = match origin {
        Origin::Build(id) => (id.to_string(), String::new()),
        // A line without a service is fleet's notice about the log itself. It comes from no
        // frontend, so it shows the node's name.
        Origin::Node { name, .. } if line.service.is_empty() => (name.clone(), name.clone()),
        Origin::Node { name, .. } => (format!("{}-{}", line.service, line.process), name.clone()),
    };
    let stream = match line.stream() {
        Stream::Stdout => v1::LogStream::Stdout,
        Stream::Stderr => v1::LogStream::Stderr,
        Stream::System => v1::LogStream::Fleet,
    };
    v1::LogLine {
        at: Some(v1::Instant {
            unix_ms: line.time_us / 1_000,
        }),
        source: format!("{}/{frontend}", line.group),
        text: String::from_utf8_lossy(&line.text).into_owned(),
        stream: stream.into(),
        service: line.service,
        frontend,
        step: line.step,
        group: line.group,
        release: line.release_name,
        release_id: line.release_id,
        node,
    }
}
