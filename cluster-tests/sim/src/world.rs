//! Simulates a service under load: ingresses, frontends, and an autoscaler that sets their number.
//!
//! Requests arrive as a Poisson process with the rate that the trace gives for each second, each at
//! one of three ingresses chosen at random. Like fleet's ingress, a simulated one picks two ready
//! frontends at random and uses the one to which it has fewer requests in flight (M. Mitzenmacher,
//! "The power of two choices in randomized load balancing", 2001). The ingresses limit an overloaded frontend
//! with fleet's code, for every autoscaler, and health checks wait in its queue.
//! The arrival times and the work of the requests are the
//! same for every autoscaler.
//!
//! Every frontend is sampled once per second. The autoscaler receives the sample one second later,
//! which is longer than the network and a Raft commit take. A frontend counts towards the cost of a
//! run from its creation until its last request has completed.

mod member;
mod sampling;

pub use crate::frontend::{CORES, WORKERS};
use crate::load::{App, Trace};
use crate::metrics::{Report, Sample};
use crate::random::{Random, Stream};
use crate::scaler::{Autoscaler, View};
use crate::score::Run;
use member::{Member, Phase, Visit};
use sampling::Sampler;

pub const INGRESSES: usize = 3;
/// The listen queue of a frontend, as in gunicorn.
pub const BACKLOG: usize = 2_048;
/// The threads of a frontend that computes.
const THREADS: u32 = 16;
/// The seconds after which a visitor leaves. The frontend still does the work.
const PATIENCE: f64 = 10.0;
/// The mean work of a request in core-seconds. Nine in ten requests are light, and one is heavy.
pub const MEAN_WORK: f64 = 0.9 * LIGHT_WORK + 0.1 * HEAVY_WORK;
const LIGHT_WORK: f64 = 0.035;
const HEAVY_WORK: f64 = 0.160;
/// The latency goal in seconds.
pub const LATENCY_GOAL: f64 = 0.250;

/// The bounds of the number of frontends, for every autoscaler.
pub const MIN: u32 = 2;
pub const MAX: u32 = 40;

/// The CPU utilisation at which 95 % of the responses stay well below `LATENCY_GOAL`. It was found
/// by simulation, and a test in `contender` verifies it.
pub const SAFE_UTILISATION: f64 = 0.60;

/// Returns the requests per second that one frontend serves safely.
pub fn safe_rate(app: App) -> f64 {
    SAFE_UTILISATION * app.parallelism() / MEAN_WORK
}

/// Returns the number of frontends that serve `rate` requests per second safely.
pub fn frontends_needed(app: App, rate: f64) -> u32 {
    ((rate / safe_rate(app)).ceil() as u32).clamp(MIN, MAX)
}

/// Runs the trace from its first second to its last.
pub fn run(trace: &Trace, scaler: &mut dyn Autoscaler) -> Run {
    let mut world = World::new(trace);
    for second in 0..trace.seconds() {
        world.begin_second(second);
        world.serve(second);
        world.end_second(second + 1, scaler);
    }
    world.finish()
}

struct World<'a> {
    trace: &'a Trace,
    requests: Random,
    balancing: Random,
    /// The frontends, including those that are starting or stopping.
    members: Vec<Member>,
    /// The indices of the ready `members`.
    ready: Vec<usize>,
    sampler: Sampler,
    /// The frontends' samples and the ingresses' traffic reports of the previous second, which the
    /// autoscaler receives next.
    in_transit: (Vec<Sample>, Vec<Report>),
    desired: u32,
    next_id: u32,
    /// The results so far.
    run: Run,
}

impl<'a> World<'a> {
    fn new(trace: &'a Trace) -> World<'a> {
        let mut world = World {
            trace,
            requests: Random::new(trace.seed, Stream::Requests, trace.id),
            balancing: Random::new(trace.seed, Stream::Balancing, trace.id),
            members: Vec::new(),
            ready: Vec::new(),
            sampler: Sampler::default(),
            in_transit: (Vec::new(), Vec::new()),
            desired: 0,
            next_id: 0,
            run: Run::new(trace.rate.len() / 60),
        };
        let first: f64 = trace.rate.iter().take(60).sum::<f64>() / 60.0;
        world.resize(frontends_needed(trace.app, first), 0);
        for member in &mut world.members {
            member.phase = Phase::Ready { since: 0, warm: 0 };
        }
        world.desired = frontends_needed(trace.app, first);
        world
    }

    /// Marks started frontends as ready, and removes stopping ones that have no requests left.
    fn begin_second(&mut self, second: u32) {
        for member in &mut self.members {
            member.begin_second(second, self.trace.start);
            member.check(second, self.trace.app);
        }
        self.members.retain(|member| !member.has_stopped());
        if let App::Waits {
            connections: Some(connections),
        } = self.trace.app
        {
            let busy = self
                .members
                .iter()
                .map(|it| it.queue.in_flight().min(WORKERS as usize));
            let speed = (f64::from(connections) / busy.sum::<usize>() as f64).min(1.0);
            self.members
                .iter_mut()
                .for_each(|it| it.queue.speed = speed);
        }
        self.ready.clear();
        let indices = self.members.iter().enumerate();
        self.ready.extend(
            indices
                .filter(|(_, m)| m.is_ready())
                .map(|(index, _)| index),
        );
        if self.ready.iter().any(|it| self.members[*it].is_healthy()) {
            self.ready.retain(|it| self.members[*it].is_healthy());
        }
        self.run
            .record_instances(second, self.members.len(), self.ready.len());
    }

    fn serve(&mut self, second: u32) {
        let rate = self.trace.rate[second as usize];
        if rate <= 0.0 {
            return;
        }
        let mut at = f64::from(second);
        let end = at + 1.0;
        loop {
            // A Poisson process is memoryless, so the gap can be drawn again at the start of each
            // second.
            at += self.requests.exponential() / rate;
            if at >= end {
                return;
            }
            let mean = if self.requests.below(10) == 0 {
                HEAVY_WORK
            } else {
                LIGHT_WORK
            };
            let work = mean * self.requests.exponential();
            self.route(at, work);
        }
    }

    fn route(&mut self, at: f64, work: f64) {
        let random_bits = self.balancing.next_u64();
        let ingress = (random_bits % INGRESSES as u64) as usize;
        let Some(index) = self.choose(ingress) else {
            self.run.minute(at).refused += 1;
            return;
        };
        let member = &mut self.members[index];
        member.advance(at, &mut self.run);
        member.send(Visit { at, work, ingress }, &mut self.run);
        self.run.minute(at).requests += 1;
    }

    /// Picks two frontends and returns the one to which this ingress has fewer requests in flight.
    fn choose(&mut self, ingress: usize) -> Option<usize> {
        let count = self.ready.len();
        if count < 2 {
            return self.ready.first().copied();
        }
        let first = self.balancing.below(count);
        let second = self.balancing.below(count - 1);
        let second = if second >= first { second + 1 } else { second };
        let (first, second) = (self.ready[first], self.ready[second]);
        let load = |index: usize| self.members[index].sent[ingress].in_flight;
        Some(if load(second) < load(first) {
            second
        } else {
            first
        })
    }

    fn end_second(&mut self, now: u32, scaler: &mut dyn Autoscaler) {
        for member in &mut self.members {
            member.end_second(now, self.trace.start, &mut self.run);
        }
        let samples = self.sampler.take(self.trace, now, &self.members);
        let reports = sampling::reports(self.trace, now, &mut self.members);
        let (samples, reports) = std::mem::replace(&mut self.in_transit, (samples, reports));
        let frontends: Vec<_> = self.members.iter().filter_map(Member::state).collect();
        let view = View {
            now,
            desired: self.desired,
            frontends: &frontends,
            samples: &samples,
            reports: &reports,
        };
        let new_count = scaler.desired_count(&view).clamp(MIN, MAX);
        if new_count != self.desired {
            self.run.record_change(now, self.desired, new_count);
            self.desired = new_count;
            self.resize(new_count, now);
        }
    }

    /// Starts or stops frontends to reach `new_count`. Starting frontends are stopped first, then
    /// the newest.
    fn resize(&mut self, new_count: u32, now: u32) {
        let is_active = |m: &&mut Member| !m.is_stopping();
        let active_count = self.members.iter_mut().filter(is_active).count();
        for _ in active_count..new_count as usize {
            let substream = u64::from(self.next_id);
            let mut random = Random::new(self.trace.seed, Stream::Starts, substream);
            let start = self.trace.start;
            let startup_seconds = random.between(start.min_seconds, start.max_seconds);
            self.members.push(Member::new(
                self.next_id,
                now,
                startup_seconds,
                self.trace.app,
            ));
            self.next_id += 1;
        }
        for starting in [true, false] {
            let active_count = self.members.iter().filter(|m| !m.is_stopping()).count();
            let newest_first = self.members.iter_mut().rev();
            newest_first
                .filter(|m| !m.is_stopping() && m.is_ready() != starting)
                .take(active_count.saturating_sub(new_count as usize))
                .for_each(Member::stop);
        }
    }

    fn finish(mut self) -> Run {
        // An hour is more than enough to complete the remaining requests.
        let end = f64::from(self.trace.seconds()) + 3600.0;
        for member in &mut self.members {
            member.advance(end, &mut self.run);
        }
        self.run
    }
}
