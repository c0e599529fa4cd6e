//! One frontend behind several ingresses, with visitors who leave.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    ops::Range,
};

use super::*;

struct Dice(u64);

impl Dice {
    /// Returns a number between 0 and 1.
    fn roll(&mut self) -> f64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        ((self.0 >> 11) + 1) as f64 / (1_u64 << 53) as f64
    }

    fn exponential(&mut self, mean: f64) -> f64 {
        -mean * self.roll().ln()
    }
}

/// Returns the work of a request at a second, and the patience of its visitor.
type Mix<'a> = &'a dyn Fn(&mut Dice, u64) -> (f64, u64);

#[derive(Default)]
struct Visit {
    at: u64,
    work: u64,
    ingress: usize,
    place: Option<Place>,
    ticket: Option<Ticket>,
    is_over: bool,
    served_at: Option<u64>,
}

/// `phases` has requests per second, and seconds.
fn run(
    seed: u64,
    ingresses: usize,
    workers: usize,
    phases: &[(f64, u64)],
    mix: Mix<'_>,
) -> Vec<Visit> {
    let (mut dice, mut visits, mut at, mut end) = (Dice(seed), Vec::new(), 0.0, 0);
    let mut events = BinaryHeap::new();
    for (rate, seconds) in phases {
        end += seconds * 1_000;
        while (at as u64) < end {
            let (work, patience) = mix(&mut dice, at as u64 / 1_000);
            events.extend(
                [
                    (at as u64, Event::Arrives),
                    (at as u64 + patience, Event::Leaves),
                ]
                .map(|it| Reverse((it, visits.len()))),
            );
            let ingress = (dice.roll() * ingresses as f64) as usize % ingresses;
            visits.push(Visit {
                at: at as u64,
                work: work as u64 + 1,
                ingress,
                ..Visit::default()
            });
            at += dice.exponential(1_000.0 / rate);
        }
    }
    let mut queues = Vec::from_iter((0..ingresses).map(|_| Queue::default()));
    let (mut listening, mut idle) = (VecDeque::new(), workers);
    while let Some(Reverse(((now, event), id))) = events.pop() {
        let it = &mut visits[id];
        let queue = &mut queues[it.ingress];
        idle += usize::from(event == Event::Done);
        match (event, it.ticket) {
            (Event::Arrives, _) => {
                it.ticket = queue.admit(now);
                listening.extend(it.ticket.map(|_| id));
                it.place = it.ticket.is_none().then(|| queue.push(now, id));
            }
            _ if std::mem::replace(&mut it.is_over, true) => {}
            (Event::Done, Some(ticket)) => {
                queue.window.answered(ticket, now);
                it.served_at = Some(now);
            }
            (_, ticket) => {
                it.place.and_then(|place| queue.remove(place));
                queue.note_departure(now);
                if let Some(ticket) =
                    ticket.filter(|ticket| it.work < 2_000 && now >= ticket.at + 3_000)
                {
                    queue.window.ignored(ticket, now);
                }
            }
        }
        while let Some((id, ticket)) = queue.pop(now) {
            (visits[id].ticket, visits[id].is_over) = (ticket, ticket.is_none());
            listening.extend(ticket.map(|_| id));
        }
        assert!(queue.waiting() <= MAX_WAITING);
        while idle > 0
            && let Some(id) = listening.pop_front()
        {
            idle -= 1;
            events.push(Reverse(((now + visits[id].work, Event::Done), id)));
        }
    }
    visits
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Arrives,
    Done,
    Leaves,
}

/// Returns the share of the workers' time that has served a visitor.
fn useful_share(visits: &[Visit], workers: usize, seconds: Range<u64>) -> f64 {
    let served = visits.iter().filter(|it| {
        it.served_at
            .is_some_and(|at| seconds.contains(&(at / 1_000)))
    });
    served.map(|it| it.work).sum::<u64>() as f64 / (seconds.count() * workers * 1_000) as f64
}

#[test]
fn an_overloaded_frontend_works_for_visitors_who_are_still_there_and_recovers() {
    let spikes = [
        (1.1, 3, 10_000),
        (1.5, 1, 10_000),
        (3.0, 3, 10_000),
        (10.0, 1, 10_000),
        (10.0, 3, 10_000),
        (3.0, 10, 10_000),
        (3.0, 3, 4_000),
    ];
    for (workers, work, least) in [
        (1, 30.0, 0.95),
        (4, 100.0, 0.95),
        (20, 400.0, 0.95),
        (1, 200.0, 0.85),
    ] {
        for (seed, (load, ingresses, patience)) in (0..).zip(spikes.repeat(2)) {
            let capacity = workers as f64 * 1_000.0 / work;
            let phases = [
                (capacity / 2.0, 20),
                (capacity * load, 180),
                (capacity / 2.0, 40),
            ];
            let mix = |dice: &mut Dice, _| {
                (
                    if seed % 2 == 0 {
                        work
                    } else {
                        dice.exponential(work)
                    },
                    patience,
                )
            };
            let visits = run(seed, ingresses, workers, &phases, &mix);
            let share = useful_share(&visits, workers, 80..200);
            // One request from each ingress is already a backlog for a small frontend.
            let recovered = if ingresses as f64 > capacity {
                230_000
            } else {
                210_000
            };
            let late = visits
                .iter()
                .filter(|it| it.at >= recovered && it.served_at.is_none())
                .count();
            assert!(
                share >= least && late == 0,
                "{workers} x {work} ms, seed {seed}: {share}, {late}"
            );
        }
    }
}

/// Three ingresses have as many limits for five frontends that share one core.
#[test]
fn many_limits_on_one_bottleneck_do_not_overload_it_with_probes() {
    for seed in 0..6 {
        let phases = [(2.0, 20), (17.0, 400)];
        let visits = run(seed, 15, 1, &phases, &|_, _| (300.0, 10_000));
        let share = useful_share(&visits, 1, 200..400);
        assert!(share > 0.6, "seed {seed}: {share}");
    }
}

#[test]
fn a_frontend_without_a_queue_is_never_limited() {
    const PATIENT: u64 = 60_000;
    let mixes: [(&str, Mix<'_>); 10] = [
        ("long polls", &|_, _| (25_000.0, PATIENT)),
        ("polls with events", &|dice, _| {
            (dice.exponential(8_000.0).min(25_000.0), PATIENT)
        }),
        ("polls with broadcasts", &|_, second| {
            ((20 - second % 20) as f64 * 1_000.0, PATIENT)
        }),
        ("pages, then polls", &|dice, second| {
            (
                if second % 60 < 20 {
                    dice.exponential(50.0)
                } else {
                    25_000.0
                },
                PATIENT,
            )
        }),
        ("few pages among polls", &|dice, _| {
            (if dice.roll() < 0.02 { 20.0 } else { 25_000.0 }, PATIENT)
        }),
        ("one slow path", &|dice, _| {
            (if dice.roll() < 0.3 { 4_000.0 } else { 20.0 }, PATIENT)
        }),
        ("slow answers", &|dice, _| {
            (1_000.0 + dice.roll() * 29_000.0, PATIENT)
        }),
        ("uneven pages", &|dice, _| {
            (200.0 + dice.exponential(1_000.0), PATIENT)
        }),
        ("abandoned polls", &|_, _| (25_000.0, 5_000)),
        ("a client that leaves at once", &|dice, _| {
            (300.0, if dice.roll() < 0.99 { 10 } else { PATIENT })
        }),
    ];
    for (name, mix) in mixes {
        for seed in 0..6 {
            let phases = [(20.0, 30), (1.0, 900), (100.0, 60), (5.0, 900), (50.0, 60)];
            let visits = run(seed, 1 + seed as usize % 3, usize::MAX, &phases, mix);
            assert!(
                visits.iter().all(|it| it.place.is_none()),
                "{name}, seed {seed}"
            );
        }
    }
}

#[test]
fn a_burst_that_takes_a_few_seconds_fails_no_request() {
    let visits = run(1, 3, 4, &[(20.0, 10), (80.0, 3), (20.0, 30)], &|_, _| {
        (100.0, 10_000)
    });
    assert!(visits.iter().any(|it| it.place.is_some()));
    assert!(visits.iter().all(|it| it.served_at.is_some()));
}

#[test]
fn an_overload_that_begins_with_a_stall_is_found_without_any_response() {
    let mix = |_: &mut Dice, second| (if second == 10 { 4_000.0 } else { 100.0 }, 3_000);
    let visits = run(1, 1, 4, &[(10.0, 11), (80.0, 109)], &mix);
    assert!(useful_share(&visits, 4, 40..120) > 0.95);
}

#[test]
fn a_latency_that_climbs_without_a_queue_raises_the_limit() {
    let mix = |_: &mut Dice, second: u64| (100.0 + second.min(60) as f64 * 50.0, 60_000);
    let visits = run(1, 1, usize::MAX, &[(50.0, 200)], &mix);
    assert!(visits.iter().all(|it| it.served_at.is_some()));
    assert!(
        visits
            .iter()
            .all(|it| it.place.is_none() || it.at < 100_000)
    );
}
