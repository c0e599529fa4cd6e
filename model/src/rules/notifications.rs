//! Decides which notification a channel gets next.
//!
//! A notification has a fixed text with names. It never has the message or reason of its event,
//! which can quote the output of a process.

mod incidents;
mod table;

use self::table::{Effect, Row};
use crate::{
    State, Time,
    cluster::event::Event,
    team::Scope,
    team::channel::{Channel, OpenProblem, Progress, Topic},
    team::problem::{Key, MERGE_WINDOW, ProblemKind},
    time::Millis,
};

/// The fail-overs from one node within this time have one cause.
const ONE_FAILURE: Millis = Millis::seconds(60);
/// Beyond this many, a channel forgets the oldest failure, and further problems wait.
const MAX_OPEN: usize = 500;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notification {
    /// The same for each attempt to deliver it.
    pub id: String,
    /// The type of the event. For the end of a problem, it is that of the problem.
    pub event_type: String,
    pub resolved: bool,
    pub at: Time,
    pub scope: Scope,
    pub subject: String,
    pub title: String,
    pub body: String,
    pub problem: Option<Key>,
}

/// Returns the next notification, and advances `progress` past it.
pub fn next(
    state: &State,
    channel: &Channel,
    progress: &mut Progress,
    now: Time,
) -> Option<Notification> {
    let oldest = state.events.get_min().map_or(0, |(sequence, _)| *sequence);
    if oldest > progress.event + 1 {
        progress.event = oldest - 1;
        return Some(Notification {
            id: format!("{oldest}-gap"),
            event_type: "notification.missed".to_owned(),
            at: now,
            title: "Some notifications may be missing, because their events are no longer kept"
                .to_owned(),
            body: "Current problems: fleet status".to_owned(),
            ..Notification::default()
        });
    }
    for (sequence, event) in state.events.range(progress.event + 1..) {
        progress.event = *sequence;
        if let Some(notification) = of_event(state, channel, progress, event) {
            return Some(notification);
        }
    }
    incidents::next(state, channel, progress, now)
        .or_else(|| of_open_problems(state, progress, now))
}

/// Whether the list of problems, or an earlier event, reports the same.
fn is_redundant(state: &State, channel: &Channel, event: &Event) -> bool {
    if event.type_name != "resource.failed_over" {
        return ProblemKind::ALL
            .iter()
            .any(|it| it.event_type() == event.type_name);
    }
    let earlier = state.events.range(..event.sequence).rev().map(|(_, it)| it);
    earlier
        .take_while(|it| event.at.since(it.at) < ONE_FAILURE)
        .any(|it| {
            (&it.type_name, it.fields.get("from")) == (&event.type_name, event.fields.get("from"))
                && it
                    .environment
                    .iter()
                    .any(|key| channel.scope.includes(&key.into()))
        })
}

fn of_event(
    state: &State,
    channel: &Channel,
    progress: &mut Progress,
    event: &Event,
) -> Option<Notification> {
    let scope = Scope {
        app: event.app_name().cloned(),
        environment: event.environment.as_ref().map(|key| key.name.clone()),
    };
    // A build belongs to no environment, but concerns all of its app.
    let is_of_app =
        scope.app.is_some() && scope.environment.is_none() && channel.scope.app == scope.app;
    if !channel.scope.includes(&scope) && !is_of_app || is_redundant(state, channel, event) {
        return None;
    }
    let occurrence = OpenProblem {
        event_type: event.type_name.clone(),
        scope,
        subject: event.subject.clone(),
        sequence: event.sequence,
        at: event.at,
        reported: event.at,
        repeats: 0,
    };
    if event.type_name == "notification.sent" {
        let topic = Topic::parse(event.fields.get("topic")?).ok()?;
        return channel.topics.contains(&topic).then(|| Notification {
            title: event.subject.clone(),
            body: event.message.clone(),
            ..describe(&occurrence, "")
        });
    }
    let mut rows = table::rows(&event.type_name).filter(|row| channel.topics.contains(&row.topic));
    rows.find_map(|row| apply(row, progress, occurrence.clone()))
}

fn apply(row: &Row, progress: &mut Progress, mut occurrence: OpenProblem) -> Option<Notification> {
    let notification = describe(&occurrence, row.title);
    match row.effect {
        Effect::Informs => Some(notification),
        Effect::Ends(key) => Some(resolved(
            notification,
            progress.open.remove(&fill(key, &occurrence))?,
        )),
        Effect::Opens(key) => {
            let key = fill(key, &occurrence);
            let known = progress.open.remove(&key);
            if let Some(known) = known.filter(|it| occurrence.at.since(it.reported) < MERGE_WINDOW)
            {
                // A node that is unreachable and then lost has failed once.
                let is_repeat = !key.starts_with("node ");
                (occurrence.reported, occurrence.repeats) =
                    (known.reported, known.repeats + u32::from(is_repeat));
                progress.open.insert(key, occurrence);
                return None;
            }
            if progress.open.len() >= MAX_OPEN {
                let oldest = progress.open.values().map(|it| it.sequence).min();
                progress.open.retain(|_, it| Some(it.sequence) != oldest);
            }
            progress.open.insert(key, occurrence);
            Some(notification)
        }
    }
}

/// Reports what has no event: merged repeats, and timers that succeed again.
fn of_open_problems(state: &State, progress: &mut Progress, now: Time) -> Option<Notification> {
    progress.open.retain(|_, it| {
        it.scope
            .app
            .as_ref()
            .is_none_or(|app| state.apps.contains_key(app))
            && it
                .scope
                .key()
                .is_none_or(|key| state.environments.contains_key(&key))
    });
    let has_recovered = |key: &String, it: &mut OpenProblem| {
        key.starts_with("timer ") && timer_has_succeeded(state, it)
    };
    if let Some((_, problem)) = progress.open.extract_if(.., has_recovered).next() {
        let notification = describe(&problem, "Timer {subject} of {scope} succeeded");
        return Some(resolved(
            Notification {
                at: now,
                ..notification
            },
            problem,
        ));
    }
    let is_due = |it: &&mut OpenProblem| it.repeats > 0 && now.since(it.reported) >= MERGE_WINDOW;
    let problem = progress.open.values_mut().find(is_due)?;
    let mut notification = describe(problem, table::rows(&problem.event_type).next()?.title);
    notification.title += &repeats(problem);
    (problem.reported, problem.repeats) = (now, 0);
    Some(notification)
}

fn timer_has_succeeded(state: &State, problem: &OpenProblem) -> bool {
    state.jobs.ended().any(|job| {
        job.created >= problem.at
            && job.timer() == Some(&problem.subject)
            && Scope::from(&job.spec.environment) == problem.scope
            && job.end.as_ref().is_some_and(|end| end.is_success())
    })
}

fn resolved(notification: Notification, problem: OpenProblem) -> Notification {
    Notification {
        id: format!("{}-resolved", problem.sequence),
        title: format!("Resolved: {}{}", notification.title, repeats(&problem)),
        event_type: problem.event_type,
        resolved: true,
        ..notification
    }
}

fn repeats(problem: &OpenProblem) -> String {
    match problem.repeats {
        0 => String::new(),
        1 => " (1 failure since the last notification)".to_owned(),
        count => format!(" ({count} failures since the last notification)"),
    }
}

fn describe(it: &OpenProblem, title: &str) -> Notification {
    let mut body = "Details: fleet events".to_owned();
    body.extend(it.scope.app.iter().map(|app| format!(" -a {app}")));
    body.extend(
        it.scope
            .environment
            .iter()
            .map(|name| format!(" -e {name}")),
    );
    Notification {
        id: it.sequence.to_string(),
        event_type: it.event_type.clone(),
        resolved: false,
        at: it.at,
        scope: it.scope.clone(),
        subject: it.subject.clone(),
        title: fill(title, it),
        body,
        problem: None,
    }
}

fn fill(template: &str, it: &OpenProblem) -> String {
    template
        .replace("{scope}", &it.scope.to_string())
        .replace("{subject}", &it.subject)
}
