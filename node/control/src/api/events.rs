//! `fleet.v1.Events`.

use std::collections::BTreeSet;

use fleet_model::{
    State,
    cluster::event::{Event, Kind},
    command::Code,
    ids::{AppName, EnvironmentKey},
    rules::reference,
};
use fleet_proto::v1::{self, events_server::Events};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use super::{Api, Reply, instant, message, or_empty, page, reply};

/// The default number of events in a page.
const DEFAULT_PAGE_SIZE: usize = 100;
/// The number of events buffered for a slow client.
const QUEUE_CAPACITY: usize = 64;

#[tonic::async_trait]
impl Events for Api {
    async fn list(&self, call: Request<v1::ListEventsRequest>) -> Reply<v1::ListEventsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let filter = request.filter.unwrap_or_default();
        let filter = Filter::new(&state, &filter);
        let before = page::number(&request.page_token)?.unwrap_or(u64::MAX);
        let size = page::size(
            request.page_size,
            DEFAULT_PAGE_SIZE,
            fleet_model::cluster::event::KEPT,
        );
        let mut older = state
            .events
            .range(..before)
            .rev()
            .map(|(_, event)| &**event)
            .filter(|event| filter.matches(event));
        let mut page: Vec<&Event> = older.by_ref().take(size).collect();
        let more = older.next().is_some();
        page.reverse();
        let oldest = page.first().map(|event| event.sequence).filter(|_| more);
        reply(v1::ListEventsResponse {
            events: page
                .into_iter()
                .map(|event| self::event(&state, event))
                .collect(),
            previous_page_token: oldest.map(page::key).unwrap_or_default(),
            log_index: state.index,
        })
    }

    type WatchStream = ReceiverStream<Result<v1::Event, Status>>;

    async fn watch(&self, call: Request<v1::WatchEventsRequest>) -> Reply<Self::WatchStream> {
        let request = message(call);
        let filter = request.filter.unwrap_or_default();
        let (events, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let mut states = self.states();
        tokio::spawn(async move {
            let mut after = request.after_index;
            loop {
                let state = states.latest();
                let filter = Filter::new(&state, &filter);
                for event in since(&state, after).filter(|event| filter.matches(event)) {
                    if events.send(Ok(self::event(&state, event))).await.is_err() {
                        return;
                    }
                }
                after = after.max(state.index);
                tokio::select! {
                    changed = states.changed() => if changed.is_err() { return },
                    () = events.closed() => return,
                }
            }
        });
        reply(ReceiverStream::new(receiver))
    }
}

/// Returns the events of the Raft log entries after `index`, oldest first.
pub(super) fn since(state: &State, index: u64) -> impl Iterator<Item = &Event> {
    let newer = state
        .events
        .values()
        .rev()
        .take_while(move |event| event.index > index);
    let newer: Vec<&Event> = newer.map(|it| &**it).collect();
    newer.into_iter().rev()
}

/// The filter of a request, with its release resolved.
struct Filter<'a> {
    request: &'a v1::EventFilter,
    /// The ids and git names that `request.release` stands for.
    releases: BTreeSet<String>,
}

impl<'a> Filter<'a> {
    fn new(state: &State, request: &'a v1::EventFilter) -> Self {
        let mut filter = Self {
            request,
            releases: BTreeSet::new(),
        };
        let requested = &request.release;
        if requested.is_empty() {
            return filter;
        }
        let mut releases = BTreeSet::from([requested.clone()]);
        for environment in state.environments.values() {
            if filter.is_in_scope(Some(&environment.key.app), Some(&environment.key)) {
                // An ambiguous name stands for all its candidates.
                releases.extend(match reference::release(state, environment, requested) {
                    Ok(id) => vec![id.to_string()],
                    Err(rejection) if rejection.code == Code::Ambiguous => rejection.candidates,
                    Err(_) => Vec::new(),
                });
            }
        }
        // Events outlive their releases, so they also provide the ids for a name.
        let named = state.events.values().filter(|event| {
            event.subject == *requested || event.fields.get("name") == Some(requested)
        });
        let named = named.filter(|event| matches!(event.kind, Kind::Release | Kind::Rollout));
        releases.extend(named.filter_map(|event| event.fields.get("release").cloned()));
        filter.releases = releases;
        filter
    }

    fn is_in_scope(&self, app: Option<&AppName>, key: Option<&EnvironmentKey>) -> bool {
        let matches =
            |expected: &str, actual: Option<&str>| expected.is_empty() || actual == Some(expected);
        matches(&self.request.app, app.map(AppName::as_str))
            && matches(&self.request.environment, key.map(|key| key.name.as_str()))
    }

    fn matches(&self, event: &Event) -> bool {
        self.is_in_scope(event.app_name(), event.environment.as_ref())
            && (self.releases.is_empty() || self.names_release(event))
    }

    fn names_release(&self, event: &Event) -> bool {
        let is_selected = |name: &str| self.releases.contains(name);
        let has = |field| event.fields.get(field).is_some_and(|id| is_selected(id));
        is_selected(&event.subject)
            || match event.type_name.as_str() {
                // Below format level 3, an event has no fields.
                "" => {
                    matches!(event.kind, Kind::Release | Kind::Rollout)
                        && event.message.split([' ', '(', ')', ':']).any(is_selected)
                }
                "release.copied" => has("from"),
                "deploy.rolled_back" => has("release") || has("to"),
                _ => has("release"),
            }
    }
}

fn event(state: &State, event: &Event) -> v1::Event {
    // The sequence number of the last event of an earlier log entry. `ordinal`, the position of an
    // event within its own entry, is counted from there.
    let previous = state
        .events
        .range(..event.sequence)
        .rev()
        .find(|(_, e)| e.index < event.index)
        .map(|(sequence, _)| *sequence);
    let of_kind = |kind: Kind| or_empty((event.kind == kind).then_some(&event.subject));
    let node = state
        .nodes
        .values()
        .find(|n| event.kind == Kind::Node && n.name == event.subject);
    v1::Event {
        log_index: event.index,
        ordinal: previous.map_or(event.sequence, |previous| event.sequence - previous - 1) as u32,
        at: Some(instant(event.at)),
        kind: event.kind.as_str().to_owned(),
        actor: event.actor.to_string(),
        text: event.message.clone(),
        app: or_empty(event.app_name()),
        environment: or_empty(event.environment.as_ref().map(|key| &key.name)),
        release: of_kind(Kind::Release),
        node_id: node.map_or(0, |node| node.id.0),
        frontend: of_kind(Kind::Frontend),
        r#type: event.type_name.clone(),
        fields: event.fields.clone().into_iter().collect(),
        subject: event.subject.clone(),
    }
}

#[cfg(test)]
mod tests {
    use fleet_wire::{Raw, Value as _};

    use super::*;

    #[test]
    fn the_proto_file_lists_exactly_the_kinds_that_are_sent() {
        let proto = include_str!("../../../../proto/fleet/v1/events.proto");
        let (before, _) = proto.split_once("string kind =").unwrap();
        let (_, comment) = before.rsplit_once(';').unwrap();
        let listed: Vec<_> = comment.split('"').skip(1).step_by(2).collect();
        let sent: Vec<_> = (1..10_000)
            .filter_map(|number| Kind::read(Raw::Varint(number)).ok())
            .map(Kind::as_str)
            .collect();
        assert_eq!(listed, sent);
    }
}
