//! `fleet.v1.Events`.

use fleet_model::{
    State,
    cluster::event::{Event, Kind},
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
        let state = self.0.read(request.stale).await?;
        let filter = request.filter.unwrap_or_default();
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
            .map(|(_, event)| event)
            .filter(|event| matches(event, &filter));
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
        let mut states = self.0.state.clone();
        tokio::spawn(async move {
            let mut after = request.after_index;
            loop {
                let state = states.borrow_and_update().clone();
                for event in since(&state, after).filter(|event| matches(event, &filter)) {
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
    let newer: Vec<&Event> = newer.collect();
    newer.into_iter().rev()
}

fn matches(event: &Event, filter: &v1::EventFilter) -> bool {
    let key = event.environment.as_ref();
    let matches_field =
        |expected: &str, actual: Option<&str>| expected.is_empty() || actual == Some(expected);
    matches_field(&filter.app, event.app_name().map(|app| app.as_str()))
        && matches_field(&filter.environment, key.map(|key| key.name.as_str()))
        && (matches_field(&filter.release, Some(&event.subject))
            || mentions(event, &filter.release))
}

/// Whether the message of an event names `release`. A release has a name and an id. The subject of
/// an event is only one of the two, but the message has both.
fn mentions(event: &Event, release: &str) -> bool {
    let mut words = event.message.split([' ', '(', ')', ':']);
    matches!(event.kind, Kind::Release | Kind::Rollout) && words.any(|word| word == release)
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
