//! The log named `autoscaling-logs` (the API calls a named log a group). Its lines are the scaling
//! events of a release and of its environment.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    State,
    cluster::event::{Event, Kind},
    ids::EnvironmentKey,
};
use fleet_proto::v1;
use tonic::Status;

use crate::{
    api::Api,
    api::{instant, page, resolve},
    errors::not_found,
};

pub(super) const GROUP: &str = "autoscaling-logs";

/// The default number of lines in a page.
const DEFAULT_PAGE_SIZE: usize = 500;

pub(super) async fn view(
    api: &Api,
    request: v1::ViewLogRequest,
) -> Result<v1::ViewLogResponse, Status> {
    let state = api.read(request.stale).await?;
    let key = &resolve::existing_environment(&state, &request.app, &request.environment)?.key;
    let release = release(&state, key, &request.release)?;
    if request.group != GROUP {
        let message = format!("this client can only show the log group {GROUP}");
        let hint = "upgrade fleet, or call ReadLogs";
        return Err(not_found("UNKNOWN_LOG", message, hint));
    }
    page_of(&state, key, &release, &request)
}

/// Returns one page of a release's lines. The returned token points after them, even on the last
/// page, so that a client can use it to poll for new lines.
fn page_of(
    state: &State,
    key: &EnvironmentKey,
    release: &str,
    request: &v1::ViewLogRequest,
) -> Result<v1::ViewLogResponse, Status> {
    let from = page::number(&request.page_token)?.unwrap_or(0);
    let (start, end) = (request.start, request.end);
    let in_time_range = |event: &&Event| {
        let at = event.at.0;
        start.is_none_or(|start| at >= start.unix_ms) && end.is_none_or(|end| at < end.unix_ms)
    };
    let size = page::size(
        request.page_size,
        DEFAULT_PAGE_SIZE,
        fleet_model::cluster::event::KEPT,
    );
    let events = state.events.range(from..).map(|(_, event)| &**event);
    let lines = events.filter(|event| is_scaling_event_of(event, key, release));
    let page: Vec<&Event> = lines.filter(in_time_range).take(size).collect();
    // If the page is not full, all events have been scanned.
    let next = match page.last() {
        Some(last) if page.len() == size => last.sequence + 1,
        _ => state.next_event.max(from),
    };
    Ok(v1::ViewLogResponse {
        lines: page.into_iter().map(line).collect(),
        next_page_token: page::key(next),
    })
}

/// Returns whether an event is about the scaling of this release or of its whole environment.
fn is_scaling_event_of(event: &Event, key: &EnvironmentKey, release: &str) -> bool {
    event.kind == Kind::Scaling
        && event.environment.as_ref() == Some(key)
        && (event.subject == release || event.subject == key.name.as_str())
}

fn line(event: &Event) -> v1::LogLine {
    v1::LogLine {
        at: Some(instant(event.at)),
        source: format!("autoscaling/{}", event.actor),
        text: event.message.clone(),
        ..v1::LogLine::default()
    }
}

type TimeRange = Option<(fleet_model::Time, fleet_model::Time)>;

/// Returns every release that is loaded or still has scaling events, with the times of the first
/// and last of these events.
pub(super) fn groups(state: &State) -> BTreeMap<(EnvironmentKey, String), TimeRange> {
    let loaded = state.loaded.iter();
    let loaded = loaded.map(|(key, loaded)| (key.environment.clone(), loaded.name.clone()));
    // The subject of a scaling event can also be a service, so only known releases are kept.
    let releases = of_kind(state, Kind::Release);
    let releases: BTreeSet<_> = releases.map(|(key, name, _)| (key, name)).collect();
    let mut groups: BTreeMap<_, TimeRange> = loaded.map(|name| (name, None)).collect();
    let scaled = of_kind(state, Kind::Scaling);
    for (key, subject, at) in scaled {
        let name = (key.clone(), subject.to_owned());
        if !groups.contains_key(&name) && !releases.contains(&(key, subject)) {
            continue;
        }
        let span = groups.entry(name).or_default();
        let first = span.map_or(at, |(first, _)| first);
        *span = Some((first, at));
    }
    groups
}

/// Returns the environment, subject and time of each event of a kind, oldest first.
fn of_kind(
    state: &State,
    kind: Kind,
) -> impl Iterator<Item = (&EnvironmentKey, &str, fleet_model::Time)> {
    let events = state.events.values().filter(move |e| e.kind == kind);
    events.filter_map(|event| {
        let key = event.environment.as_ref()?;
        Some((key, event.subject.as_str(), event.at))
    })
}

/// Resolves the name of a release that is loaded or still has lines.
pub(super) fn release(
    state: &State,
    key: &EnvironmentKey,
    request: &str,
) -> Result<String, Status> {
    let has_line =
        |event: &Event| event.subject == request && is_scaling_event_of(event, key, request);
    match resolve::loaded(state, key, request) {
        Ok(key_of_loaded) => {
            let loaded = state.loaded.get(&key_of_loaded);
            Ok(loaded.map_or_else(|| request.to_owned(), |loaded| loaded.name.clone()))
        }
        Err(_) if state.events.values().any(|it| has_line(it)) => Ok(request.to_owned()),
        Err(unknown) => Err(unknown),
    }
}

#[cfg(test)]
mod tests {
    use fleet_model::{
        Time,
        ids::{AppName, EnvironmentName},
    };

    use super::*;

    fn prod() -> EnvironmentKey {
        key("prod")
    }

    fn key(name: &str) -> EnvironmentKey {
        EnvironmentKey {
            app: AppName::parse("shop").unwrap(),
            name: EnvironmentName::parse(name).unwrap(),
        }
    }

    /// Adds an event ten seconds after the previous one.
    fn add_event(state: &mut State, environment: EnvironmentKey, kind: Kind, subject: &str) {
        let sequence = state.next_event;
        state.next_event += 1;
        let event = Event {
            sequence,
            app: None,
            index: sequence,
            at: Time(sequence * 10_000),
            actor: "fleet".into(),
            kind,
            environment: Some(environment),
            subject: subject.to_owned(),
            message: sequence.to_string(),
            type_name: String::new(),
            fields: [].into(),
        };
        state.events.insert(sequence, event.into());
    }

    /// Returns a state with 200 events. Every fourth (0, 4, 8, …) is a scaling event of release
    /// `one`.
    fn history() -> State {
        let mut state = State::default();
        state.next_event = 0;
        for _ in 0..50 {
            add_event(&mut state, prod(), Kind::Scaling, "one");
            add_event(&mut state, prod(), Kind::Scaling, "two");
            add_event(&mut state, key("qa"), Kind::Scaling, "one");
            add_event(&mut state, prod(), Kind::Release, "one");
        }
        state
    }

    fn page_request(page_size: u32) -> v1::ViewLogRequest {
        v1::ViewLogRequest {
            page_size,
            ..v1::ViewLogRequest::default()
        }
    }

    /// Returns the line numbers of the next page, and advances the token in the request.
    fn next(state: &State, request: &mut v1::ViewLogRequest) -> Vec<u64> {
        let page = page_of(state, &prod(), "one", request).unwrap();
        request.page_token = page.next_page_token;
        let numbers = page.lines.iter().map(|line| line.text.parse().unwrap());
        numbers.collect()
    }

    /// Reads pages until one is empty, as the client does.
    fn all(state: &State, mut request: v1::ViewLogRequest) -> Vec<Vec<u64>> {
        let pages = std::iter::from_fn(|| Some(next(state, &mut request)));
        pages.take_while(|page| !page.is_empty()).collect()
    }

    #[test]
    fn pages_contain_each_line_of_the_release_once() {
        let state = history();
        let every: Vec<u64> = (0..50).map(|number| number * 4).collect();
        for size in [1, 7, 25, 50, 51, 0] {
            let pages = all(&state, page_request(size));
            assert_eq!(pages.concat(), every, "pages of {size}");
            let size = if size == 0 {
                DEFAULT_PAGE_SIZE
            } else {
                size as usize
            };
            assert_eq!(pages.len(), 50_usize.div_ceil(size), "pages of {size}");
        }
    }

    #[test]
    fn the_time_range_applies_to_every_page() {
        let request = v1::ViewLogRequest {
            start: Some(instant(Time(80_000))),
            end: Some(instant(Time(400_000))),
            ..page_request(3)
        };
        let pages = all(&history(), request);
        assert_eq!(
            pages,
            [vec![8, 12, 16], vec![20, 24, 28], vec![32, 36]],
            "the start is inclusive and the end exclusive"
        );
    }

    #[test]
    fn the_last_token_returns_later_lines() {
        let mut state = history();
        let mut request = page_request(100);
        assert_eq!(next(&state, &mut request).len(), 50);
        assert!(
            next(&state, &mut request).is_empty(),
            "there are no new events"
        );
        add_event(&mut state, prod(), Kind::Release, "one");
        assert!(
            next(&state, &mut request).is_empty(),
            "release events are not shown"
        );
        add_event(&mut state, prod(), Kind::Scaling, "one");
        // A change to the environment's settings appears in the log of each of its releases.
        add_event(&mut state, prod(), Kind::Scaling, "prod");
        assert_eq!(next(&state, &mut request), [201, 202]);
        assert!(next(&state, &mut request).is_empty());
    }

    #[test]
    fn expired_lines_are_skipped() {
        let mut state = history();
        let mut request = page_request(2);
        assert_eq!(next(&state, &mut request), [0, 4]);
        state.events = state
            .events
            .range(100..)
            .map(|(n, e)| (*n, e.clone()))
            .collect();
        assert_eq!(next(&state, &mut request), [100, 104]);
    }

    #[test]
    fn an_invalid_token_is_rejected() {
        let request = v1::ViewLogRequest {
            page_token: "tomorrow".to_owned(),
            ..page_request(0)
        };
        let error = page_of(&history(), &prod(), "one", &request).unwrap_err();
        assert_eq!(error.code(), tonic::Code::InvalidArgument);
    }
}
