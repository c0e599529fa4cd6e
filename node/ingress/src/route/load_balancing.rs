//! Load balancing by the power of two choices: the less loaded of two random upstreams.
//!
//! This keeps the longest queue close to the shortest without global knowledge. Unlike "least
//! connections", it does not send all ingresses to the same upstream at once.
//!
//! A new upstream starts with a reduced weight (slow start), because its caches are cold and its
//! code is not JIT-compiled yet.

/// The state of an upstream that load balancing considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) in_flight: u64,
    /// WebSockets and event streams. They are mostly idle, so they only break ties.
    pub(crate) long_lived: u64,
    pub(crate) availability: Availability,
    /// In thousandths; see [`slow_start_weight`].
    pub(crate) weight: u32,
}

/// Whether an upstream may get the request, from worst to best. The upstreams with the same value
/// form a class. Only the best class that has members is used, so requests are still served when
/// all upstreams are ejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    /// This request has already failed at the upstream.
    Tried,
    /// Temporarily excluded after repeated failures (see `ejection`).
    Ejected,
    Available,
}

/// The time until a new upstream has its full weight. By then, most common runtimes have loaded and
/// compiled their request path.
const SLOW_START_MS: u64 = 10_000;
pub(crate) const FULL_WEIGHT: u32 = 1_000;
/// The weight of a new upstream. It is not zero, because only requests warm an upstream up.
const INITIAL_WEIGHT: u32 = 100;

/// Returns the weight of an upstream that was first seen `age_ms` ago.
pub(crate) fn slow_start_weight(age_ms: u64) -> u32 {
    let added_weight =
        u64::from(FULL_WEIGHT - INITIAL_WEIGHT) * age_ms.min(SLOW_START_MS) / SLOW_START_MS;
    INITIAL_WEIGHT + added_weight as u32
}

/// How many random pairs may be drawn before all candidates are scanned. If half of the candidates
/// are available, at most one selection in 65,536 needs the scan.
const MAX_DRAWS: usize = 8;

/// Returns the index of one of `count` candidates, or `None` if all have been tried.
pub(crate) fn choose(
    count: usize,
    candidate: impl Fn(usize) -> Candidate,
    entropy: u64,
) -> Option<usize> {
    let mut random = SplitMix(entropy);
    let available = |index: &usize| candidate(*index).availability == Availability::Available;
    match count {
        0 => return None,
        1 => return (candidate(0).availability > Availability::Tried).then_some(0),
        _ => {}
    }
    for _ in 0..MAX_DRAWS {
        let (first, second) = distinct_pair(count, &mut random);
        match (available(&first), available(&second)) {
            (true, true) => return Some(less_loaded(first, second, &candidate, &mut random)),
            (true, false) => return Some(first),
            (false, true) => return Some(second),
            (false, false) => {}
        }
    }
    choose_from_class(count, candidate, &mut random)
}

/// The slow path: scans all candidates and draws two from the best class.
fn choose_from_class(
    count: usize,
    candidate: impl Fn(usize) -> Candidate,
    random: &mut SplitMix,
) -> Option<usize> {
    let best = (0..count)
        .map(|index| candidate(index).availability)
        .max()?;
    if best == Availability::Tried {
        return None;
    }
    let class: Vec<usize> = (0..count)
        .filter(|i| candidate(*i).availability == best)
        .collect();
    match class.as_slice() {
        // A concurrent request may have changed a candidate's class between the two scans.
        [] => None,
        [only] => Some(*only),
        many => {
            let (first, second) = distinct_pair(many.len(), random);
            Some(less_loaded(many[first], many[second], &candidate, random))
        }
    }
}

/// Returns the less loaded candidate, or the first on a tie. If that candidate has a lower weight
/// than the other, it is returned only with the probability `its weight / other weight`. Slow start
/// therefore has no effect when all upstreams are new.
fn less_loaded(
    first: usize,
    second: usize,
    candidate: &impl Fn(usize) -> Candidate,
    random: &mut SplitMix,
) -> usize {
    let (one, two) = (candidate(first), candidate(second));
    let load = |candidate: Candidate| (candidate.in_flight, candidate.long_lived);
    let ((lighter, lighter_weight), (heavier, heavier_weight)) = if load(two) < load(one) {
        ((second, two.weight), (first, one.weight))
    } else {
        ((first, one.weight), (second, two.weight))
    };
    if lighter_weight < heavier_weight
        && random.below(heavier_weight as usize) >= lighter_weight as usize
    {
        heavier
    } else {
        lighter
    }
}

/// Returns two different numbers below `count`, which must be at least 2.
fn distinct_pair(count: usize, random: &mut SplitMix) -> (usize, usize) {
    let first = random.below(count);
    let second = random.below(count - 1);
    (first, if second >= first { second + 1 } else { second })
}

/// The splitmix64 generator. It is good enough for balancing and has one word of state.
struct SplitMix(u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`, with a bias of `bound` in 2^64.
    fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.next()) * bound as u128) >> 64) as usize
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn candidates() -> impl Strategy<Value = Vec<Candidate>> {
        let availability = prop_oneof![
            Just(Availability::Available),
            Just(Availability::Ejected),
            Just(Availability::Tried)
        ];
        let one = (0u64..50, availability, INITIAL_WEIGHT..=FULL_WEIGHT).prop_map(
            |(in_flight, availability, weight)| Candidate {
                in_flight,
                long_lived: 0,
                availability,
                weight,
            },
        );
        proptest::collection::vec(one, 0..40)
    }

    proptest! {
        #[test]
        fn the_chosen_upstream_is_in_the_best_class(all in candidates(), entropy: u64) {
            let chosen = choose(all.len(), |i| all[i], entropy);
            let best = all.iter().map(|c| c.availability).max();
            match best {
                None | Some(Availability::Tried) => prop_assert_eq!(chosen, None),
                Some(best) => prop_assert_eq!(chosen.map(|i| all[i].availability), Some(best)),
            }
        }

        #[test]
        fn the_less_loaded_of_two_equal_weights_wins(
            a in 0u64..9, b in 0u64..9, weight in INITIAL_WEIGHT..=FULL_WEIGHT, entropy: u64,
        ) {
            let load = [a, b];
            let available = |i: usize| Candidate {
                in_flight: load[i] / 3,
                long_lived: load[i] % 3,
                availability: Availability::Available,
                weight,
            };
            let chosen = choose(2, available, entropy);
            prop_assert_eq!(load[chosen.expect("both are available")], a.min(b));
        }
    }

    /// Returns how many of `total` requests go to the newest of `count` idle upstreams.
    fn share_of_the_newest(count: usize, age_ms: u64, total: u64) -> u64 {
        let idle = |i: usize| Candidate {
            in_flight: 0,
            long_lived: 0,
            availability: Availability::Available,
            weight: if i == 0 {
                slow_start_weight(age_ms)
            } else {
                FULL_WEIGHT
            },
        };
        let chosen = (0..total).filter(|entropy| choose(count, idle, *entropy) == Some(0));
        chosen.count() as u64
    }

    #[test]
    fn the_share_of_a_new_upstream_grows_during_slow_start() {
        for count in [2, 5] {
            let fair_share = 10_000 / count as u64;
            let shares: Vec<u64> = (0..=10)
                .map(|second| share_of_the_newest(count, second * 1_000, 10_000))
                .collect();
            assert!(
                shares.windows(2).all(|w| w[0] < w[1] + fair_share / 20),
                "{shares:?}"
            );
            assert!((1..=fair_share / 5).contains(&shares[0]), "{shares:?}");
            assert!(
                shares[10].abs_diff(fair_share) < fair_share / 10,
                "{shares:?}"
            );
        }
        assert_eq!(
            (
                slow_start_weight(SLOW_START_MS),
                slow_start_weight(u64::MAX)
            ),
            (FULL_WEIGHT, FULL_WEIGHT)
        );
    }

    #[test]
    fn load_spreads_evenly() {
        let mut in_flight = [0u64; 10];
        for request in 0..10_000 {
            let available = |i: usize| Candidate {
                in_flight: in_flight[i],
                long_lived: 0,
                availability: Availability::Available,
                weight: FULL_WEIGHT,
            };
            let chosen = choose(in_flight.len(), available, request).expect("all are available");
            in_flight[chosen] += 1;
        }
        let (least, max) = (in_flight.iter().min(), in_flight.iter().max());
        // Two choices keep the gap at about log log n. A single choice would leave it near 100.
        assert!(
            max.expect("not empty") - least.expect("not empty") <= 12,
            "{in_flight:?}"
        );
    }
}
