//! From where each worker fetches an artefact: the first ones from the control nodes, the others from
//! workers that have it.

use std::collections::BTreeMap;

use crate::{Time, ids::NodeId, time::Millis};

/// The number of workers that fetch from one source at a time. The control nodes count as one source.
pub const FETCHES_PER_SOURCE: usize = 3;
/// How long a worker is a source after it has fetched the artefact.
pub const OFFERED_FOR: Millis = Millis::seconds(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    ControlNodes,
    Worker(NodeId),
}

/// The sources of one artefact.
#[derive(Debug, Default)]
pub struct Sources {
    /// Since when each worker has it.
    offers: BTreeMap<NodeId, Time>,
    fetches: BTreeMap<Source, usize>,
}

impl Sources {
    /// Reserves the source with the fewest fetches. Returns `None` if `node` must wait.
    pub fn reserve(&mut self, node: NodeId, now: Time) -> Option<Source> {
        self.offers
            .retain(|other, since| *other != node && now.since(*since) < OFFERED_FOR);
        let workers = self.offers.keys().map(|it| Source::Worker(*it));
        let source = workers
            .min_by_key(|it| self.fetches.get(it).copied().unwrap_or(0))
            .unwrap_or(Source::ControlNodes);
        let fetches = self.fetches.entry(source).or_default();
        (*fetches < FETCHES_PER_SOURCE).then(|| {
            *fetches += 1;
            source
        })
    }

    /// Ends a reservation. `fetched` is `None` if `node` has not said how it ended.
    pub fn release(&mut self, source: Source, node: NodeId, fetched: Option<bool>, now: Time) {
        self.fetches.entry(source).and_modify(|it| *it -= 1);
        match (fetched, source) {
            (Some(true), _) => drop(self.offers.insert(node, now)),
            (Some(false), Source::Worker(failed)) => drop(self.offers.remove(&failed)),
            _ => {}
        }
    }

    #[must_use]
    pub fn is_in_use(&self, now: Time) -> bool {
        self.fetches.values().any(|it| *it > 0)
            || self.offers.values().any(|it| now.since(*it) < OFFERED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_control_nodes_serve_only_the_first_workers() {
        let (mut sources, now) = (Sources::default(), Time(0));
        let (mut waiting, mut rounds, mut from_control) =
            (Vec::from_iter((0..1_000).map(NodeId)), 0, 0);
        while !waiting.is_empty() {
            let mut fetching = Vec::new();
            waiting.retain(|node| {
                sources
                    .reserve(*node, now)
                    .map(|source| fetching.push((source, *node)))
                    .is_none()
            });
            for (source, node) in fetching {
                from_control += usize::from(source == Source::ControlNodes);
                sources.release(source, node, Some(true), now);
            }
            rounds += 1;
        }
        assert_eq!((from_control, rounds), (3, 6));
        assert!(!sources.is_in_use(now.plus(OFFERED_FOR)));
    }

    #[test]
    fn a_source_that_has_failed_is_not_used_again() {
        let (mut sources, now, [a, b]) = (Sources::default(), Time(0), [1, 2].map(NodeId));
        assert_eq!(sources.reserve(a, now), Some(Source::ControlNodes));
        sources.release(Source::ControlNodes, a, Some(true), now);
        for fetched in [None, Some(false)] {
            assert_eq!(sources.reserve(b, now), Some(Source::Worker(a)));
            sources.release(Source::Worker(a), b, fetched, now);
        }
        assert_eq!(sources.reserve(b, now), Some(Source::ControlNodes));
    }
}
