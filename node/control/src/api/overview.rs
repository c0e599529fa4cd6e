//! `fleet.v1.Overview`. Only the leader has rates and waits, but every node answers without one.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    State,
    environment::Environment,
    ids::EnvironmentKey,
    overview::{
        self, RATE_WINDOW,
        explain::{Explanation, Subject},
    },
    reference,
    scaling::Signals,
};
use fleet_proto::v1::{self, overview_client::OverviewClient, overview_server::Overview};
use tonic::{Request, Response, Status, transport::Channel};

use super::{describe, instant, message, problems, resolve};
use crate::{Context, forward, monitor, refusal::rejected, server::LARGEST_MESSAGE};

const DEFAULT_LIMIT: u32 = 20;
const MAX_LIMIT: u32 = 1000;

/// For the leader, and for a quorum. Both together are below the client's timeout.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Api(pub(super) Arc<Context>);

#[tonic::async_trait]
impl Overview for Api {
    async fn get_overview(
        &self,
        request: Request<v1::GetOverviewRequest>,
    ) -> Result<Response<v1::GetOverviewResponse>, Status> {
        let asked = message(request);
        let copy = asked.clone();
        let call = |mut leader: OverviewClient<_>| async move { leader.get_overview(copy).await };
        if let Some(response) = self.ask_leader(asked.stale, call).await {
            return Ok(response);
        }
        let (state, stale) = self.read(asked.stale).await;
        let selected = filter(&state, &asked.app, &asked.environment)?;
        let signals = self.0.board.load().signals;
        let environments = state
            .environments
            .values()
            .filter(|e| selected(Some(&e.key)));
        let found = monitor::problems(&self.0);
        Ok(Response::new(v1::GetOverviewResponse {
            environments: environments
                .map(|e| self.row(&state, &signals, e))
                .collect(),
            problems: found.iter().map(|p| problems::show(&state, p)).collect(),
            stale,
        }))
    }

    async fn explain(
        &self,
        request: Request<v1::ExplainRequest>,
    ) -> Result<Response<v1::ExplainResponse>, Status> {
        let asked = message(request);
        let copy = asked.clone();
        let call = |mut leader: OverviewClient<_>| async move { leader.explain(copy).await };
        if let Some(response) = self.ask_leader(asked.stale, call).await {
            return Ok(response);
        }
        let (state, stale) = self.read(asked.stale).await;
        let selected = filter(&state, &asked.app, &asked.environment)?;
        let subject = Subject::find(&state, &asked.subject).map_err(|r| rejected(&r))?;
        let limit = match asked.limit {
            0 => DEFAULT_LIMIT,
            limit => limit.min(MAX_LIMIT),
        };
        let (waiting, problems) = (self.0.waiting.borrow().clone(), monitor::problems(&self.0));
        let current = subject.current(&state, &waiting, &problems, self.0.now());
        let explanations = (current.into_iter().chain(subject.past(&state)))
            .filter(|found| selected(found.environment.as_ref()))
            .take(limit as usize)
            .map(explanation)
            .collect();
        Ok(Response::new(v1::ExplainResponse {
            explanations,
            stale,
        }))
    }
}

impl Api {
    /// `None` if this node has to answer. A request that the leader refused is refused here too.
    async fn ask_leader<T, F: Future<Output = Result<T, Status>>>(
        &self,
        stale: bool,
        call: impl FnOnce(OverviewClient<Channel>) -> F,
    ) -> Option<T> {
        if stale {
            return None;
        }
        let ask = async {
            let leader = OverviewClient::new(forward::leader(&self.0).await.ok()??);
            call(leader.max_decoding_message_size(LARGEST_MESSAGE))
                .await
                .ok()
        };
        tokio::time::timeout(TIMEOUT, ask).await.ok()?
    }

    /// The state, and whether the response may be outdated or incomplete.
    async fn read(&self, stale: bool) -> (State, bool) {
        let leads = self.0.consensus.leadership().borrow().is_self;
        let stale = stale || !leads;
        match tokio::time::timeout(TIMEOUT, self.0.read(stale)).await {
            Ok(Ok(state)) => (state, stale),
            _ => (self.0.snapshot(), true),
        }
    }

    fn row(
        &self,
        state: &State,
        signals: &Signals,
        environment: &Environment,
    ) -> v1::EnvironmentOverview {
        let (key, active) = (&environment.key, environment.active.as_ref());
        let readiness = overview::readiness(state, environment);
        let traffic = overview::traffic(state, signals, key, self.0.now());
        let rate = |count: u64| count as f64 * 1000.0 / RATE_WINDOW.0 as f64;
        let rollout = state.rollouts.get(key);
        v1::EnvironmentOverview {
            app: key.app.to_string(),
            environment: key.name.to_string(),
            release_id: active.map(ToString::to_string).unwrap_or_default(),
            release: active.map_or(String::new(), |id| describe::name_of(state, id)),
            ready: readiness.ready,
            desired: readiness.desired,
            requests_per_second: traffic.map(|traffic| rate(traffic.requests)),
            errors_per_second: traffic.map(|traffic| rate(traffic.errors)),
            deployed: rollout.map(|rollout| instant(rollout.started)),
            deployed_by: rollout.map_or(String::new(), |rollout| rollout.user.to_string()),
            deploying: rollout.is_some_and(|rollout| !rollout.phase.over()),
            problems: overview::problems(state, &self.0.waiting.borrow(), environment),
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
        reference::environment(state, &key).map_err(|r| rejected(&r))?;
    }
    Ok(selected)
}

fn explanation(found: Explanation) -> v1::Explanation {
    let key = found.environment.as_ref();
    v1::Explanation {
        at: Some(instant(found.at)),
        current: found.actor.is_none(),
        app: key.map_or(String::new(), |key| key.app.to_string()),
        environment: key.map_or(String::new(), |key| key.name.to_string()),
        text: found.text,
        user: found.actor.unwrap_or_default().to_string(),
    }
}
