//! The bookkeeping of commands: cached responses, events and route versions.

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;

use crate::{
    State,
    builtin::system_actor,
    cause,
    cluster::event::{Description, Event, KEPT},
    command::{Code, Outcome, Rejection},
    ids::{AppName, EnvironmentKey, RequestId},
    state::{CachedResponse, MAX_CACHED_RESPONSES, RequestFingerprint, replay::Old},
};

impl CachedResponse {
    /// Returns the response to a later request with the same id. The fingerprints (hashes of the
    /// requests) must match; if either is missing, the request counts as a retry.
    pub(super) fn response_to_retry(
        &self,
        fingerprint: Option<RequestFingerprint>,
    ) -> Result<Outcome, Rejection> {
        match (self.fingerprint, fingerprint) {
            (Some(first), Some(current)) if first != current => {
                let message = format!(
                    "the request id was already used for a different request (log index {})",
                    self.index
                );
                Err(Rejection::new(Code::RequestIdReused, message)
                    .hint("use a new id for each request, and the same id only for its retries"))
            }
            _ => self.result.clone(),
        }
    }
}

impl State {
    pub(super) fn cache_response(
        &mut self,
        request: RequestId,
        fingerprint: Option<RequestFingerprint>,
        response: &Result<Outcome, Rejection>,
    ) {
        let cached = CachedResponse {
            index: self.index,
            result: response.clone(),
            fingerprint: fingerprint.filter(|_| !self.replays(Old::NO_PROVENANCE)),
        };
        self.cached_responses.insert(request.clone(), cached.into());
        self.request_order.insert(self.index, request);
        while self.request_order.len() > MAX_CACHED_RESPONSES {
            let Some((oldest, request)) = self.request_order.get_min().cloned() else {
                break;
            };
            self.request_order.remove(&oldest);
            self.cached_responses.remove(&request);
        }
    }

    /// Records an event in `environment` that was caused by the cluster and not by a user.
    pub(crate) fn record_system(
        &mut self,
        environment: &EnvironmentKey,
        subject: impl Into<String>,
        event: Description,
    ) {
        self.record(&system_actor(), Some(environment), subject, event);
    }

    /// Records an event. `actor` is who caused it, and `subject` names what it is about.
    pub(crate) fn record(
        &mut self,
        actor: &Arc<str>,
        environment: Option<&EnvironmentKey>,
        subject: impl Into<String>,
        event: Description,
    ) {
        let mut stored = Event {
            sequence: self.next_event,
            index: self.index,
            at: self.now,
            actor: actor.clone(),
            kind: event.kind,
            environment: environment.cloned(),
            app: None,
            subject: subject.into(),
            message: event.message,
            type_name: String::new(),
            fields: BTreeMap::new(),
        };
        if !self.replays(Old::UNTYPED_EVENTS) {
            // The last output of a process stands only once, in the message.
            let field = |(name, value): &(&str, String)| {
                (name.to_string(), cause::summary(value).to_owned())
            };
            stored.type_name = event.type_name.to_owned();
            stored.fields = event.fields.iter().map(field).collect();
        }
        self.events.insert(self.next_event, stored.into());
        self.next_event += 1;
    }

    /// Records an event about an app, outside any environment.
    pub(crate) fn record_for_app(
        &mut self,
        actor: &Arc<str>,
        app: &AppName,
        subject: impl Into<String>,
        event: Description,
    ) {
        let sequence = self.next_event;
        self.record(actor, None, subject, event);
        if !self.replays(Old::NO_PROVENANCE)
            && let Some(event) = self.events.get_mut(&sequence)
        {
            Arc::make_mut(event).app = Some(app.clone());
        }
    }

    /// Returns the user to store in a release or rollout.
    pub(super) fn stored_user(&self, actor: &Arc<str>) -> Arc<str> {
        if self.replays(Old::NO_PROVENANCE) {
            return Arc::default();
        }
        actor.clone()
    }

    /// Puts back the `earlier` events, which were taken out of the state while the current command
    /// ran, before those that it recorded. Removes the oldest events beyond [`KEPT`].
    pub(super) fn prepend_events(&mut self, earlier: OrdMap<u64, Arc<Event>>) {
        let recorded = std::mem::replace(&mut self.events, earlier);
        self.events.extend(recorded);
        while self.events.len() > KEPT {
            let Some(&(oldest, _)) = self.events.get_min() else {
                break;
            };
            self.events.remove(&oldest);
        }
    }

    /// Starts a new route version for a change in an environment, and returns it.
    pub(crate) fn reroute(&mut self, environment: &EnvironmentKey) -> u64 {
        self.route_version += 1;
        self.route_changes
            .insert(environment.clone(), self.route_version);
        self.route_version
    }
}
