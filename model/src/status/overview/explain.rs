//! Selects the recorded reasons that concern an app, a frontend or a node, for `fleet why`.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

use crate::{
    Rejection, State, Time,
    cluster::event::Kind,
    ids::{AppName, EnvironmentKey},
    rejection::Code,
    rules::report::Waiting,
    status::Problem,
};

/// The object that `fleet why` explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Everything,
    App(AppName),
    /// A frontend, a node, or the subject of a past event.
    Named(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    pub at: Time,
    pub environment: Option<EnvironmentKey>,
    pub text: String,
    /// The user or part of fleet that caused a past event. `None` for a condition that still holds.
    pub actor: Option<Arc<str>>,
}

impl Subject {
    /// # Errors
    /// If no app, frontend, node or event subject has this name.
    pub fn find(state: &State, name: &str) -> Result<Self, Rejection> {
        if name.is_empty() {
            return Ok(Self::Everything);
        }
        if let Some(app) = state.apps.keys().find(|app| app.as_str() == name) {
            return Ok(Self::App(app.clone()));
        }
        let mut nodes = state.nodes.values();
        if let Some(node) = nodes.find(|node| node.name == name || node.id.to_string() == name) {
            return Ok(Self::Named(node.name.clone()));
        }
        let mut events = state.events.values();
        if state.frontends.values().any(|f| f.name() == name) || events.any(|e| e.subject == name) {
            return Ok(Self::Named(name.to_owned()));
        }
        let apps = state.apps.keys().map(AppName::as_str);
        let names = apps.chain(state.nodes.values().map(|node| node.name.as_str()));
        Err(Rejection::unknown(
            Code::UnknownApp,
            "app, frontend or node",
            name,
            names,
        ))
    }

    fn matches(&self, environment: Option<&EnvironmentKey>, text: &str) -> bool {
        match self {
            Self::Everything => true,
            Self::App(app) => environment.is_some_and(|key| key.app == *app),
            Self::Named(name) => text
                .split(|c: char| c.is_whitespace() || ",:;()".contains(c))
                .any(|word| word == name),
        }
    }

    /// Returns the conditions that hold now, latest first: what the cluster's automatic work is
    /// `waiting` for, `problems`, and unhealthy frontends or the frontend that is the subject.
    #[must_use]
    pub fn current(
        &self,
        state: &State,
        waiting: &[Waiting],
        problems: &[Problem],
        now: Time,
    ) -> Vec<Explanation> {
        let waits = waiting.iter();
        let waits = waits.map(|w| (w.since, w.environment.as_ref(), w.reason.to_string()));
        let problems = problems.iter().map(|p| match &p.environment {
            Some(key) => (now.minus(p.age), Some(key), p.detail.clone()),
            None => (now.minus(p.age), None, p.message(state)),
        });
        let mut seen = BTreeSet::new();
        let frontends = state
            .frontends
            .values()
            .filter(|f| (f.is_live() && !f.healthy()) || *self == Self::Named(f.name()))
            .map(|f| {
                (
                    f.observed.since,
                    Some(&f.loaded.environment),
                    match *self == Self::Named(f.name()) {
                        true => format!(
                            "{}; it has {}",
                            state.describe_frontend(f),
                            state.rank(&f.loaded, &f.service, f.slot)
                        ),
                        false => state.describe_frontend(f),
                    },
                )
            });
        let mut found: Vec<_> = (waits.chain(frontends).chain(problems))
            .filter(|(_, environment, text)| {
                self.matches(*environment, text) && seen.insert((*environment, text.clone()))
            })
            .map(|(at, environment, text)| Explanation {
                at,
                environment: environment.cloned(),
                text,
                actor: None,
            })
            .collect();
        found.sort_by_key(|explanation| Reverse(explanation.at));
        found
    }

    /// Events, latest first.
    pub fn past<'a>(&'a self, state: &'a State) -> impl Iterator<Item = Explanation> + 'a {
        let events = state.events.values().rev().filter(move |event| {
            let is_subject = match self {
                Self::Everything => true,
                Self::App(app) => {
                    event.app.as_ref() == Some(app)
                        || (event.kind == Kind::App && event.subject == app.as_str())
                }
                Self::Named(name) => event.subject == *name,
            };
            is_subject || self.matches(event.environment.as_ref(), &event.message)
        });
        events.map(|event| Explanation {
            at: event.at,
            environment: event.environment.clone(),
            text: event.message.clone(),
            actor: Some(event.actor.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_only_a_whole_word() {
        let subject = Subject::Named("web-1".to_owned());
        assert!(subject.matches(None, "slot 2 (web-1): failed"));
        assert!(!subject.matches(None, "web-12 placed on my-web-1"));
    }
}
