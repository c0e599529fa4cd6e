//! Problems as the API shows them.

use fleet_model::{State, status::Problem};
use fleet_proto::v1;

use fleet_local::clock;

pub(super) fn show(state: &State, problem: &Problem) -> v1::Problem {
    let unix_ms = clock::unix_ms().saturating_sub(problem.age.0);
    v1::Problem {
        node_id: problem.node.map_or(0, |id| id.0),
        kind: problem.kind.as_str().to_owned(),
        message: problem.message(state),
        since: Some(v1::Instant { unix_ms }),
    }
}
