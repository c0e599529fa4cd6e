//! Problems as the API shows them.

use fleet_model::{State, status::Problem};
use fleet_proto::v1;

use crate::clock;

pub(super) fn show(state: &State, problem: &Problem) -> v1::Problem {
    let node = problem.node.and_then(|id| state.nodes.get(&id));
    let subject = node.map_or(String::new(), |node| format!("node {}: ", node.name));
    let unix_ms = clock::unix_ms().saturating_sub(problem.age.0);
    v1::Problem {
        node_id: problem.node.map_or(0, |id| id.0),
        kind: problem.kind.as_str().to_owned(),
        message: format!("{subject}{}", problem.detail),
        since: Some(v1::Instant { unix_ms }),
    }
}
