//! `fleet.v1.Overview`. Only the leader knows the request rates and why changes to an environment
//! are delayed. If the leader is unreachable, this node responds without that data.
//!
//! A request with `stale` asks for this node's local state, without the leader or a quorum.

use std::time::Duration;

use fleet_model::{
    State,
    app::environment::Environment,
    history::visits::Visits,
    ids::EnvironmentKey,
    rules::{reference, report::Waiting},
    scaling::Signals,
    status::overview::explain::{Explanation, Subject},
    status::overview::{self, RATE_WINDOW},
    status::{Problem, problems::Sections},
};
use fleet_proto::v1::{self, overview_server::Overview};
use tonic::{Request, Status};

use super::{Api, Reply, describe, instant, message, or_empty, page, problems, reply, resolve};
use crate::{errors::rejected, urls};

const DEFAULT_LIMIT: usize = 20;
const MAX_LIMIT: usize = 1000;

/// The time limit for the call to the leader, and again for the quorum read. The sum is below the
/// client's timeout.
const TIMEOUT: Duration = Duration::from_secs(2);

#[tonic::async_trait]
impl Overview for Api {
    async fn get_overview(
        &self,
        call: Request<v1::GetOverviewRequest>,
    ) -> Reply<v1::GetOverviewResponse> {
        let request = message(call);
        let (state, stale) = self.read_or_stale(request.stale).await;
        let selected = filter(&state, &request.app, &request.environment)?;
        let signals = self.observations().snapshot().signals;
        let environments = state
            .environments
            .values()
            .filter(|e| selected(Some(&e.key)));
        let (all, sees_cluster) = (self.problems(&state), self.sees_cluster());
        let mut sections = Sections::of(&all).for_overview(sees_cluster);
        let protection = match sees_cluster && state.cluster.is_protected && !stale {
            true => super::cluster::protection::summary(self, &state).await?,
            false => String::new(),
        };
        sections.notes.retain(|it| *it != protection);
        let visits = self.observations().collector().visits();
        reply(v1::GetOverviewResponse {
            environments: environments
                .map(|it| v1::EnvironmentOverview {
                    problems: sections.rows.remove(&it.key).unwrap_or_default(),
                    ..self.row(&state, (&signals, &visits), it)
                })
                .collect(),
            problems: problems::of_cluster(&state, &sections),
            notes: sections.notes,
            protection,
            drills: (state.backups.offsite.as_ref())
                .filter(|_| self.sees_cluster())
                .map(super::offsite::drills::summary),
            stale,
        })
    }

    async fn list_problems(
        &self,
        call: Request<v1::ListProblemsRequest>,
    ) -> Reply<v1::ListProblemsResponse> {
        let request = message(call);
        let (state, stale) = self.read_or_stale(request.stale).await;
        let selected = filter(&state, &request.app, &request.environment)?;
        // Those of the cluster concern every app.
        let keep = |it: &Problem| it.environment.is_none() || selected(it.environment.as_ref());
        reply(v1::ListProblemsResponse {
            problems: problems::list(self, &state, request.quick, keep).await?,
            stale,
        })
    }

    async fn mute_problem(
        &self,
        call: Request<v1::MuteProblemRequest>,
    ) -> Reply<v1::ChangeResponse> {
        let receipt = Some(problems::mute(self, &message(call)).await?);
        reply(v1::ChangeResponse { receipt })
    }

    async fn explain(&self, call: Request<v1::ExplainRequest>) -> Reply<v1::ExplainResponse> {
        let request = message(call);
        let (state, stale) = self.read_or_stale(request.stale).await;
        let selected = filter(&state, &request.app, &request.environment)?;
        let subject = Subject::find(&state, &request.subject).map_err(rejected)?;
        let limit = page::size(request.limit, DEFAULT_LIMIT, MAX_LIMIT);
        // In two statements, because the list borrows the same value.
        let problems = self.problems(&state);
        let waiting = self.waiting().borrow().clone();
        let is_visible = |it: &&Waiting| match &it.environment {
            Some(key) => state.environments.contains_key(key),
            None => self.sees_cluster(),
        };
        let waiting = Vec::from_iter(waiting.iter().filter(is_visible).cloned());
        let current = subject.current(&state, &waiting, &problems, self.now());
        let explanations = (current.into_iter().chain(subject.past(&state)))
            .filter(|item| selected(item.environment.as_ref()))
            .take(limit)
            .map(explanation)
            .collect();
        reply(v1::ExplainResponse {
            explanations,
            stale,
        })
    }
}

impl Api {
    /// Returns the state, and whether the response may be outdated or incomplete.
    async fn read_or_stale(&self, stale: bool) -> (State, bool) {
        let is_leader = self.is_leader();
        let stale = stale || !is_leader;
        match tokio::time::timeout(TIMEOUT, self.read(stale)).await {
            Ok(Ok(state)) => (state, stale),
            _ => (self.local_state(), true),
        }
    }

    fn row(
        &self,
        state: &State,
        (signals, visits): (&Signals, &Visits),
        environment: &Environment,
    ) -> v1::EnvironmentOverview {
        let (key, active) = (&environment.key, environment.active.as_ref());
        let readiness = overview::readiness(state, environment);
        let traffic = overview::traffic(signals, visits, key, self.now());
        let rate = |count: u64| count as f64 * 1000.0 / RATE_WINDOW.0 as f64;
        let rollout = state.rollouts.get(key);
        let loaded = resolve::active(state, environment);
        let main = loaded.and_then(|it| overview::linked_service(&it.manifest));
        let url = main.and_then(|(name, it)| {
            urls::service(state, environment, name, it, &self.config().settings)
        });
        v1::EnvironmentOverview {
            url: or_empty(url),
            asleep: environment.sleep.is_asleep,
            databases: state
                .visible_resources(key)
                .filter_map(|it| super::resources::postgres::replication(self, state, it))
                .collect(),
            behind: or_empty(overview::ahead_of(state, environment).map(|it| &it.key.name)),
            app: key.app.to_string(),
            environment: key.name.to_string(),
            release_id: or_empty(active),
            release: active.map_or(String::new(), |id| describe::name_of(state, id)),
            ready: readiness.ready,
            desired: readiness.desired,
            requests_per_second: traffic.map(|traffic| rate(traffic.requests)),
            errors_per_second: traffic.map(|traffic| rate(traffic.errors)),
            deployed: rollout.map(|rollout| instant(rollout.started)),
            deployed_by: or_empty(rollout.map(|rollout| &rollout.user)),
            deploying: rollout.is_some_and(|rollout| !rollout.phase.has_ended()),
            problems: Vec::new(),
        }
    }
}

/// Selects by app and environment. An empty name selects all; an unknown one is an error.
fn filter<'a>(
    state: &State,
    app: &'a str,
    environment: &'a str,
) -> Result<impl Fn(Option<&EnvironmentKey>) -> bool + use<'a>, Status> {
    let selected = move |key: Option<&EnvironmentKey>| {
        (app.is_empty() || key.is_some_and(|key| key.app.as_str() == app))
            && (environment.is_empty() || key.is_some_and(|key| key.name.as_str() == environment))
    };
    if !selected(None) && !state.environments.keys().any(|key| selected(Some(key))) {
        let key = resolve::environment_or_default(state, app, environment)?;
        reference::environment(state, &key).map_err(rejected)?;
    }
    Ok(selected)
}

fn explanation(item: Explanation) -> v1::Explanation {
    let key = item.environment.as_ref();
    v1::Explanation {
        at: Some(instant(item.at)),
        // Only past events have an actor: the user or part of fleet that caused them.
        current: item.actor.is_none(),
        app: or_empty(key.map(|key| &key.app)),
        environment: or_empty(key.map(|key| &key.name)),
        text: item.text,
        user: item.actor.unwrap_or_default().to_string(),
    }
}
