//! The invariants of moves and mirrors.

use std::collections::BTreeSet;

use crate::{State, data::mirror, data::moves::Phase, data::volume::Kind, rules::moves};

pub(super) fn violations(state: &State, problems: &mut Vec<String>) {
    let mut mirrored = BTreeSet::new();
    for it in state.mirrors.values() {
        let node = it.node(state).map(|it| it.id);
        for item in &it.items {
            let copy = state.volumes.get(&item.copy).map(|it| (it.kind, it.node));
            if node.is_none()
                || copy != Some((Kind::Temporary, node))
                || it.phase != mirror::Phase::Retired && !mirrored.insert(item.source)
            {
                problems.push(format!("mirror {} lacks a copy, or shares a volume", it.id));
            }
        }
    }
    let mut sources = BTreeSet::new();
    for it in state.moves.values() {
        let mut require = |holds: bool, problem: &str| {
            problems.extend((!holds).then(|| format!("move {} {problem}", it.id)));
        };
        let has_environment = state.environments.contains_key(&it.environment);
        require(has_environment, "has no environment");
        require(!it.items.is_empty(), "has no volume");
        require(it.from.node != it.to.node, "stays on its node");
        let has_outcome = it.switched || it.failure.is_some();
        require(has_outcome != it.is_undecided(), "has the wrong phase");
        for item in it.items.iter().filter(|_| it.is_undecided()) {
            let copy = state.volumes.get(&item.copy);
            let copy = copy.map(|copy| (copy.kind, copy.node));
            let expected = Some((Kind::Temporary, Some(it.to.node)));
            require(copy == expected, "has no copy");
            require(sources.insert(item.source), "shares a volume");
        }
        // A move that cannot succeed ends with the next plan.
        if it.phase == Phase::Finishing && moves::failure(state, it).is_none() {
            require(it.writer(state).is_none(), "has a writer in its final pass");
        }
    }
}
