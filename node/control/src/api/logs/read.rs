//! Streams the merged logs of an environment. A round reads every source (a worker or a build) to
//! its end. With `follow`, rounds are repeated.

use std::{collections::BTreeSet, time::Duration};

use fleet_model::cluster::node::Role;
use fleet_proto::{
    internal::{LogResumeToken, ReadLogRequest},
    v1,
};
use futures::{
    StreamExt as _,
    future::join_all,
    stream::{BoxStream, try_unfold},
};
use prost::Message as _;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep},
};
use tonic::Status;

use super::{
    builds, filter,
    merge::{self, Step},
    source::{Origin, Source},
};
use crate::{
    api::Api,
    api::resolve,
    errors::{invalid, unavailable},
    leader::logs::to_wire,
};

const MAX_TAIL: u32 = 100_000;
/// A response takes no more lines once they have reached this size.
const MESSAGE_BYTES: usize = 256 << 10;

/// The pause between rounds. It is longer than the time that a worker needs to make a new line
/// readable.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// The longest time between two messages. A client stops reconnecting 30 s after the last message.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Limits concurrent readers, because each holds up to one page (a fetched batch of lines) per
/// source in memory.
static READERS: Semaphore = Semaphore::const_new(128);

pub(super) type Responses = BoxStream<'static, Result<v1::ReadLogsResponse, Status>>;

pub(super) async fn open(api: &Api, request: v1::ReadLogsRequest) -> Result<Responses, Status> {
    if request.tail > Some(MAX_TAIL) {
        let message = format!("a tail has at most {MAX_TAIL} lines");
        return Err(invalid(message, "use --since for more"));
    }
    let permit = READERS.try_acquire();
    let permit = permit.map_err(|_| unavailable("too many clients read logs through this node"))?;
    let state = api.read(request.stale).await?;
    let token = LogResumeToken::decode(request.resume_token.clone())
        .map_err(|_| invalid("invalid resume token", "use the token of the last response"))?;
    let mut reader = Reader {
        api: api.clone(),
        filter: match &token.filter {
            Some(filter) => filter.clone(),
            None => filter::for_request(api, &state, &request).await?,
        },
        follow: request.follow,
        tail: request.tail.filter(|_| token.filter.is_none()),
        remaining: token.remaining,
        sources: Vec::new(),
        _permit: permit,
    };
    reader.start_round(&token)?;
    let responses = try_unfold(Some(reader), |reader| async move {
        let Some(mut reader) = reader else {
            return Ok(None);
        };
        let response = reader.next().await?;
        let reader = (!response.complete).then_some(reader);
        Ok(Some((response, reader)))
    });
    Ok(responses.boxed())
}

struct Reader {
    api: Api,
    filter: ReadLogRequest,
    follow: bool,
    /// The requested number of last lines. `None` once their start has been located.
    tail: Option<u32>,
    /// The number of lines still to send, if it is limited.
    remaining: Option<u32>,
    sources: Vec<Source>,
    _permit: SemaphorePermit<'static>,
}

impl Reader {
    /// Updates the sources, because nodes and builds come and go while a client follows.
    fn start_round(&mut self, token: &LogResumeToken) -> Result<(), Status> {
        let state = self.api.local_state();
        let requested = self.filter.environment.get_or_insert_default();
        let renamed = state.environments.values().find(|it| {
            it.key.name.as_str() == requested.name
                && it
                    .stored_app
                    .as_ref()
                    .is_some_and(|it| it.as_str() == requested.app)
        });
        let environment = renamed.map_or_else(
            || resolve::existing_environment(&state, &requested.app, &requested.name),
            Ok,
        )?;
        let key = &environment.key;
        if environment.created.0 != requested.created_unix_ms {
            return Err(Status::not_found(format!(
                "environment {key} was destroyed"
            )));
        }
        *requested = to_wire(environment);
        let builds = builds::matching(&state, key, &self.filter);
        let mut origins: BTreeSet<_> = builds.into_iter().map(Origin::Build).collect();
        origins.extend(state.nodes_with(Role::Worker).map(|node| Origin::Node {
            id: node.id,
            name: node.name.clone(),
        }));
        self.sources.retain(|source| origins.remove(&source.origin));
        for origin in origins {
            let position = token.positions.get(&origin.key()).copied();
            self.sources
                .push(Source::new(origin, position.unwrap_or_default()));
        }
        for source in &mut self.sources {
            source.start_round(&self.api);
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<v1::ReadLogsResponse, Status> {
        if let Some(count) = self.tail.take() {
            self.seek_tail(count).await;
            return Ok(self.response(Vec::new(), false));
        }
        let started = Instant::now();
        let (mut lines, mut bytes) = (Vec::new(), 0);
        let complete = loop {
            match merge::next(self.sources.iter().map(|s| &s.queue), self.follow) {
                _ if self.remaining == Some(0) => break true,
                Step::Pop(index) if bytes < MESSAGE_BYTES => {
                    lines.extend(self.sources[index].pop());
                    bytes += lines.last().map_or(0, v1::LogLine::encoded_len);
                    self.remaining = self.remaining.map(|count| count - 1);
                }
                Step::EndOfRound if !self.follow => break true,
                Step::Pop(_) => break false,
                _ if !lines.is_empty() || started.elapsed() >= HEARTBEAT_INTERVAL => break false,
                Step::Fetch => {
                    let empty = self.sources.iter_mut().filter(|s| s.queue.needs_page());
                    let fetches: Vec<_> = empty.map(|s| s.fetch(&self.api, &self.filter)).collect();
                    join_all(fetches).await;
                }
                Step::EndOfRound => {
                    sleep(ROUND_INTERVAL).await;
                    self.start_round(&LogResumeToken::default())?;
                }
            }
        };
        Ok(self.response(lines, complete))
    }

    /// Moves every source to the start of the last `count` lines. Only positions are kept, so a
    /// tail needs little memory and resumes like any other read.
    async fn seek_tail(&mut self, count: u32) {
        let sources = self.sources.iter_mut();
        let mut tails = join_all(sources.map(|s| s.tail(&self.api, &self.filter, count))).await;
        merge::rewind(&mut tails, count);
        for (source, tail) in self.sources.iter_mut().zip(tails) {
            source.queue.cursor = tail.start;
            source.start_round(&self.api);
        }
        self.remaining = (!self.follow).then_some(count);
    }

    fn response(&self, lines: Vec<v1::LogLine>, complete: bool) -> v1::ReadLogsResponse {
        let positions = self.sources.iter().map(|s| (s.origin.key(), s.position()));
        let token = LogResumeToken {
            filter: Some(self.filter.clone()),
            positions: positions.collect(),
            remaining: self.remaining,
        };
        v1::ReadLogsResponse {
            lines,
            resume_token: token.encode_to_vec().into(),
            missing: self
                .sources
                .iter()
                .filter_map(Source::unavailable_reason)
                .collect(),
            complete,
        }
    }
}
