//! One frontend as a queue: M/G/k with processor sharing and a bounded number of requests.
//!
//! With n requests in a frontend, each progresses at `min(1, cores / n)` of a core, as threads do
//! that share cores or a cgroup's quota (egalitarian processor sharing: Kleinrock, "Queueing
//! Systems" II, 1976, chapter 4; with several cores Cohen, "The multiple phase service network with
//! generalized processor sharing", Acta Informatica 12, 1979). The frontend refuses a request if
//! `backlog` requests are in flight.
//!
//! With a fixed number of workers, the other requests wait for one in the order of their arrival.
//!
//! All requests progress at the same rate, so a virtual clock of the work done per request orders
//! their completions: a request with work w that arrives at virtual time v ends at v + w. Only
//! completions happen between arrivals, so a queue is advanced lazily.

use std::cmp::Ordering;
use std::collections::{BinaryHeap, VecDeque};

/// The number of cores of a frontend.
pub const CORES: f64 = 2.0;
/// The number of workers of a frontend that waits.
pub const WORKERS: u32 = 4;

/// A completed request. Every accepted request completes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Completion<T> {
    /// Seconds from the start of the simulation, like `ended`.
    pub arrived: f64,
    pub ended: f64,
    pub tag: T,
}

/// The queue of one frontend.
#[derive(Clone, Debug)]
pub struct Queue<T> {
    cores: f64,
    backlog: usize,
    /// The fraction of full speed. It is below 1 while caches are cold.
    pub speed: f64,
    /// The time that the queue has been advanced to, in seconds.
    now: f64,
    /// The virtual clock: the work done per request, in core-seconds.
    virtual_time: f64,
    requests: BinaryHeap<Request<T>>,
    workers: usize,
    /// The requests without a worker. Their `virtual_end` is their work.
    waiting: VecDeque<Request<T>>,
    /// The core-seconds used so far.
    cpu_seconds: f64,
    /// The integral of the requests in flight over time.
    request_seconds: f64,
}

impl<T> Queue<T> {
    pub fn new(cores: f64, backlog: usize, now: f64) -> Self {
        Queue {
            cores,
            backlog,
            speed: 1.0,
            now,
            virtual_time: 0.0,
            requests: BinaryHeap::new(),
            workers: usize::MAX,
            waiting: VecDeque::new(),
            cpu_seconds: 0.0,
            request_seconds: 0.0,
        }
    }

    pub fn with_workers(workers: u32, cores: f64, backlog: usize, now: f64) -> Self {
        Queue {
            workers: workers as usize,
            ..Queue::new(cores, backlog, now)
        }
    }

    /// Returns the number of requests in flight at the current time of the queue.
    pub fn in_flight(&self) -> usize {
        self.requests.len() + self.waiting.len()
    }

    pub fn cpu_seconds(&self) -> f64 {
        self.cpu_seconds
    }

    pub fn request_seconds(&self) -> f64 {
        self.request_seconds
    }

    /// Advances the time to `until`, and calls `ended` for every request that completes meanwhile.
    pub fn advance(&mut self, until: f64, mut ended: impl FnMut(Completion<T>)) {
        while let Some(next) = self.requests.peek() {
            let count = self.requests.len() as f64;
            let rate = self.speed * (self.cores / count).min(1.0);
            let end = self.now + (next.virtual_end - self.virtual_time) / rate;
            let stop = end.min(until);
            let elapsed = stop - self.now;
            self.cpu_seconds += elapsed * count.min(self.cores);
            self.request_seconds += elapsed * self.in_flight() as f64;
            if end > until {
                self.virtual_time += elapsed * rate;
                break;
            }
            self.now = end;
            self.virtual_time = next.virtual_end;
            if let Some(request) = self.requests.pop() {
                ended(Completion {
                    arrived: request.arrived,
                    ended: end,
                    tag: request.tag,
                });
            }
            self.admit();
        }
        self.now = until;
        if self.requests.is_empty() {
            // Resetting the virtual clock preserves floating-point precision.
            self.virtual_time = 0.0;
        }
    }

    /// Adds a request of `work` core-seconds at the current time. Returns `false` if the backlog is
    /// full.
    #[must_use]
    pub fn accept(&mut self, work: f64, tag: T) -> bool {
        if self.in_flight() >= self.backlog {
            return false;
        }
        self.waiting.push_back(Request {
            virtual_end: work,
            arrived: self.now,
            tag,
        });
        self.admit();
        true
    }

    fn admit(&mut self) {
        if self.requests.len() < self.workers
            && let Some(mut request) = self.waiting.pop_front()
        {
            request.virtual_end += self.virtual_time;
            self.requests.push(request);
        }
    }

    /// Uses CPU time without serving a request, as a starting frontend does.
    pub fn use_cpu(&mut self, seconds: f64) {
        self.cpu_seconds += seconds;
    }
}

#[derive(Clone, Copy, Debug)]
struct Request<T> {
    /// The virtual time at which it completes.
    virtual_end: f64,
    arrived: f64,
    tag: T,
}

/// The request that completes next is the greatest, because `BinaryHeap` is a max-heap.
impl<T> Ord for Request<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_end = other.virtual_end.total_cmp(&self.virtual_end);
        by_end.then(other.arrived.total_cmp(&self.arrived))
    }
}

impl<T> PartialOrd for Request<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Request<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<T> Eq for Request<T> {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::{Random, Stream};

    /// Simulates the mean time in the system under Poisson arrivals.
    fn mean_time(cores: f64, rate: f64, work: impl Fn(&mut Random) -> f64) -> f64 {
        let mut random = Random::new(7, Stream::Requests, 0);
        let mut queue = Queue::new(cores, usize::MAX, 0.0);
        let (mut at, mut total, mut count) = (0.0, 0.0, 0_u32);
        for _ in 0..200_000 {
            at += random.exponential() / rate;
            queue.advance(at, |end| {
                total += end.ended - end.arrived;
                count += 1;
            });
            let work = work(&mut random);
            assert!(queue.accept(work, 0));
        }
        total / f64::from(count)
    }

    /// M/G/1 with processor sharing: the mean time is E[S] / (1 - rho), whatever the distribution
    /// of the work (insensitivity; Kleinrock 1976, chapter 4).
    #[test]
    fn one_core_matches_the_formula_for_any_distribution_of_work() {
        let expected = 0.04 / (1.0 - 0.7);
        let exponential = mean_time(1.0, 17.5, |random| 0.04 * random.exponential());
        let constant = mean_time(1.0, 17.5, |_| 0.04);
        for actual in [exponential, constant] {
            assert!(
                (actual / expected - 1.0).abs() < 0.05,
                "{actual} {expected}"
            );
        }
    }

    /// M/M/k with processor sharing has the queue length of M/M/k, so by Little's law the mean time
    /// with two cores is E[S] / (1 - rho^2) (Kleinrock, "Queueing Systems" I, 1975, chapter 3).
    #[test]
    fn two_cores_match_the_formula() {
        let expected = 0.04 / (1.0 - 0.7 * 0.7);
        let actual = mean_time(2.0, 35.0, |random| 0.04 * random.exponential());
        assert!(
            (actual / expected - 1.0).abs() < 0.05,
            "{actual} {expected}"
        );
    }

    #[test]
    fn cpu_time_and_request_seconds_add_up() {
        let mut queue = Queue::new(2.0, 10, 0.0);
        for _ in 0..4 {
            assert!(queue.accept(1.0, 0));
        }
        let mut end_times = Vec::new();
        queue.advance(10.0, |end| end_times.push(end.ended));
        // Four requests of one core-second share two cores, so each gets half a core.
        assert_eq!(end_times, [2.0; 4]);
        assert_eq!((queue.cpu_seconds(), queue.request_seconds()), (4.0, 8.0));
    }

    #[test]
    fn requests_wait_for_a_worker_in_order() {
        let mut queue = Queue::with_workers(2, 2.0, 10, 0.0);
        assert!(
            [3.0, 1.0, 1.0, 2.0]
                .iter()
                .all(|work| queue.accept(*work, 0))
        );
        let mut end_times = Vec::new();
        queue.advance(10.0, |end| end_times.push(end.ended));
        assert_eq!(end_times, [1.0, 2.0, 3.0, 4.0]);
    }

    #[test]
    fn a_request_is_refused_when_the_backlog_is_full() {
        let mut queue = Queue::new(1.0, 2, 0.0);
        assert!(queue.accept(1.0, 0) && queue.accept(1.0, 0));
        assert!(!queue.accept(1.0, 0));
        queue.advance(2.0, |_| {});
        assert!(queue.accept(1.0, 0));
    }

    #[test]
    fn at_half_speed_a_request_takes_twice_the_time_and_cpu() {
        let mut queue = Queue::new(1.0, 2, 0.0);
        queue.speed = 0.5;
        assert!(queue.accept(1.0, 0));
        let mut end_times = Vec::new();
        queue.advance(3.0, |end| end_times.push(end.ended));
        assert_eq!((end_times, queue.cpu_seconds()), (vec![2.0], 2.0));
    }
}
