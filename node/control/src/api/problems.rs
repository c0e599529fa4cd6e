//! Converts cluster problems to API messages.

use fleet_local::clock;
use fleet_model::{State, status::Problem};
use fleet_proto::v1;

use crate::api::Api;

pub(super) fn to_api(state: &State, problem: &Problem) -> v1::Problem {
    let unix_ms = clock::unix_ms().saturating_sub(problem.age.0);
    v1::Problem {
        node_id: problem.node.map_or(0, |id| id.0),
        kind: problem.kind.as_str().to_owned(),
        message: problem.message(state),
        since: Some(v1::Instant { unix_ms }),
    }
}

pub(super) fn current(api: &Api, state: &State) -> Vec<v1::Problem> {
    let problems = api.problems();
    problems.iter().map(|p| to_api(state, p)).collect()
}
