//! The problems that a leader lists at once.

use fleet_model::{
    State,
    history::visits::Visits,
    plan::Observations,
    rules::report::Waiting,
    status::{
        Problem, ProblemKind,
        problems::{Observed, Tracker},
    },
};

use super::prod;

fn list(state: &State, waiting: &[Waiting], observations: &Observations) -> Vec<Problem> {
    let observed = Observed {
        nodes: &[],
        is_leader: true,
        waiting,
        observations,
        visits: &Visits::default(),
    };
    Tracker::default().list(state, observed, state.now)
}

pub fn problems_of_prod(state: &State, waiting: &[Waiting]) -> Vec<String> {
    let all = list(state, waiting, &Observations::default()).into_iter();
    all.filter(|it| it.environment == Some(prod()))
        .map(|it| it.detail)
        .collect()
}

/// Returns the messages of a kind, if there are any.
pub fn problem_of(state: &State, observations: &Observations, kind: ProblemKind) -> Option<String> {
    let all = list(state, &[], observations).into_iter();
    all.filter(|it| it.kind == kind)
        .map(|it| it.message(state))
        .reduce(|a, b| a + &b)
}
