//! The steps of a promotion as progress lines, such as `system/web-12 Started`.
//!
//! Most steps are recorded in the cluster state as events. Fetching an artefact and starting a
//! process are not, because they matter only to a client that is watching, so they are derived from
//! successive states. A client that reconnects gets the steps since its last log index, and may get
//! one twice.

use std::collections::BTreeMap;

use fleet_model::{
    State, cause,
    cluster::event::{Event, Kind, ROLLOUT_STATUS},
    ids::{EnvironmentKey, FrontendId},
    process::frontend::{Frontend, Phase},
    status::goal::Progress,
};
use fleet_proto::v1::ProgressLine;

use super::{Scope, Target, phase};
use crate::api::{instant, or_empty};

/// The last reported start step of each frontend.
pub(super) struct StartSteps {
    environment: Option<EnvironmentKey>,
    reported: BTreeMap<FrontendId, Step>,
}

/// How far a frontend's start has got, in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Placed,
    Fetching,
    /// A fetch has failed and is being retried.
    Retrying,
    Started,
}

impl StartSteps {
    /// Tracks the steps after log index `since`. `goal` is what the client waits for; if it does
    /// not report steps, none are tracked.
    pub(super) fn new(goal: &Target, state: &State, since: u64) -> Self {
        let environment = goal.environment().filter(|_| goal.reports_steps()).cloned();
        let reported = frontends_in(state, environment.as_ref())
            .filter(|frontend| frontend.revision <= since)
            .map(|frontend| (frontend.id, step_of(frontend)))
            .collect();
        Self {
            environment,
            reported,
        }
    }

    /// Returns the steps since the previous call.
    pub(super) fn new_lines(
        &mut self,
        state: &State,
        scope: &Scope,
        progress: &Progress,
    ) -> Vec<ProgressLine> {
        let mut lines = Vec::new();
        let frontends = frontends_in(state, self.environment.as_ref());
        for frontend in frontends.filter(|f| scope.has_release(&f.loaded.release)) {
            let reached = step_of(frontend);
            let before = self.reported.insert(frontend.id, reached);
            let before = before.unwrap_or(Step::Placed);
            let step_texts = step_texts(state, frontend, before, reached);
            lines.extend(step_texts.into_iter().map(|text| ProgressLine {
                at: Some(instant(frontend.observed.since)),
                text,
                source: format!("system/{}", frontend.name()),
                phase: phase(progress).to_owned(),
                log_index: state.index,
                ..ProgressLine::default()
            }));
        }
        self.reported
            .retain(|id, _| state.frontends.contains_key(id));
        lines
    }
}

fn frontends_in<'a>(
    state: &'a State,
    environment: Option<&'a EnvironmentKey>,
) -> impl Iterator<Item = &'a Frontend> {
    environment.into_iter().flat_map(move |key| {
        state
            .loaded_in(key)
            .flat_map(move |(loaded, _)| state.frontends_of(loaded))
    })
}

fn step_of(frontend: &Frontend) -> Step {
    match frontend.observed.phase {
        Phase::Assigned => Step::Placed,
        Phase::Fetching if !frontend.observed.reason.is_empty() => Step::Retrying,
        Phase::Fetching => Step::Fetching,
        // The frontend ended before its process was started.
        _ if frontend.observed.pid.is_none() => Step::Placed,
        _ => Step::Started,
    }
}

/// Returns the lines for `reached` if it is later than `before`. Steps in between get none.
fn step_texts(state: &State, frontend: &Frontend, before: Step, reached: Step) -> Vec<String> {
    let build = state.loaded.get(&frontend.loaded).map(|l| &l.build);
    let build = or_empty(build);
    let mut step_texts = Vec::new();
    if before < Step::Fetching && reached == Step::Fetching {
        step_texts.push(format!("Fetching artefact {build}"));
    }
    if before < Step::Retrying && reached == Step::Retrying {
        step_texts.push(format!("Retrying: {}", frontend.observed.reason));
    }
    if before < Step::Started && reached == Step::Started {
        step_texts.push(format!("Fetched artefact {build}"));
        step_texts.push("Started".to_owned());
    }
    step_texts
}

/// Returns the prefix of an event's line, in the format of Convox, whose commands fleet accepts.
pub(super) fn source(event: &Event) -> String {
    let subject = match (event.kind, event.subject.as_str()) {
        (Kind::Rollout, subject) if subject != ROLLOUT_STATUS => "app",
        (_, "") => "app",
        (_, subject) => subject,
    };
    format!("system/{subject}")
}

/// Returns the text of an event's line. It omits the name of a frontend, which is in the prefix.
pub(super) fn text(event: &Event) -> String {
    let field = |name: &str| event.fields.get(name).map_or("", String::as_str);
    let reason = field("reason");
    // The last output of a failed frontend is shown in the final line instead.
    let message = cause::summary(&event.message);
    match event.type_name.as_str() {
        "frontend.placed" => format!(
            "Placed on {} (slot {}, incarnation {})",
            field("node"),
            field("slot"),
            field("incarnation")
        ),
        "frontend.healthy" => "Healthy".to_owned(),
        "frontend.unhealthy" => format!("Unhealthy and leaves routing: {reason}"),
        "frontend.restarted" => {
            format!("Started again and leaves routing until it is healthy: {reason}")
        }
        "frontend.withdrawn" => format!("No longer gets requests ({reason})"),
        "frontend.stopping" => format!("Stopping ({reason})"),
        "frontend.stopped" => "Stopped".to_owned(),
        "frontend.evicted" => format!("Was stopped by its worker: {reason}"),
        "frontend.failed" => format!("Failed: {reason}"),
        // This includes all events below format level 3, which have no type.
        _ => without_subject(message, &event.subject),
    }
}

/// Turns `web-12 is healthy` into `Healthy`.
fn without_subject(message: &str, subject: &str) -> String {
    let rest = message
        .strip_prefix(subject)
        .and_then(|rest| rest.strip_prefix(' '))
        .map(|rest| rest.strip_prefix("is ").unwrap_or(rest));
    let mut letters = rest.unwrap_or_default().chars();
    match letters.next() {
        Some(first) => first.to_uppercase().chain(letters).collect(),
        None => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use fleet_model::Time;

    use super::*;

    fn event(kind: Kind, subject: &str, message: &str) -> Event {
        Event {
            sequence: 1,
            app: None,
            index: 1,
            at: Time(1),
            actor: "fleet".into(),
            kind,
            environment: None,
            subject: subject.to_owned(),
            message: message.to_owned(),
            type_name: String::new(),
            fields: [].into(),
        }
    }

    #[test]
    fn the_line_of_a_typed_event_does_not_depend_on_its_wording() {
        let failed = Event {
            type_name: "frontend.failed".to_owned(),
            fields: [("reason".to_owned(), "exited with status 1".to_owned())].into(),
            ..event(Kind::Frontend, "web-12", "reworded")
        };
        assert_eq!(text(&failed), "Failed: exited with status 1");
    }

    #[test]
    fn events_are_formatted_like_convox_output() {
        let lines = [
            event(Kind::Rollout, "app", "Status: Running => Pending"),
            event(Kind::Scaling, "web", "Scaled up web of RABCDEFGHI to 1"),
            event(Kind::Frontend, "web-12", "web-12 placed on b (slot 1)"),
            event(Kind::Frontend, "web-12", "web-12 is healthy"),
            event(Kind::Frontend, "web-12", "web-123 is another"),
            event(
                Kind::Rollout,
                "RABCDEFGHI",
                "promotion of RABCDEFGHI is reversed: it failed; last output:\n  panic",
            ),
        ]
        .map(|event| format!("{} {}", source(&event), text(&event)));
        assert_eq!(
            lines,
            [
                "system/app Status: Running => Pending",
                "system/web Scaled up web of RABCDEFGHI to 1",
                "system/web-12 Placed on b (slot 1)",
                "system/web-12 Healthy",
                "system/web-12 web-123 is another",
                "system/app promotion of RABCDEFGHI is reversed: it failed",
            ]
        );
    }
}
