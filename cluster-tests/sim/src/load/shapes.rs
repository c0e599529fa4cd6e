//! The shape of each load trace, which gives the request rate for every second of a simulation. The
//! seed generates the noise and shifts the times at which the load changes, so that no autoscaler
//! always sees a change just before its next decision.

use super::{Fault, FaultPeriod, SLOW_STARTUP, Trace};
use crate::random::{Random, Stream};

/// A daily wave with noise. The day lasts four hours, which makes every change six times as steep
/// and the simulation six times as fast.
pub(super) fn diurnal(seed: u64) -> Trace {
    let mut noise = Noise::new(seed, 1, 0.12);
    let day = 4 * 3600;
    let rate = (0..day)
        .map(|second| {
            let phase = f64::from(second) / f64::from(day);
            noise.apply(30.0 + 270.0 * smooth_bump(phase))
        })
        .collect();
    trace(
        91_867_985_911,
        "diurnal",
        "a daily wave with noise, compressed to four hours",
        seed,
        rate,
    )
}

/// The load rises 15-fold in 100 s, stays for two minutes, then decays with a half-life of 420 s.
pub(super) fn flash(seed: u64) -> Trace {
    let mut noise = Noise::new(seed, 2, 0.03);
    let start_second = 600 + noise.offset(60);
    let (base, top) = (30.0, 450.0);
    // The decay per second for a half-life of 420 s: 0.5 ^ (1 / 420).
    let fade = 0.998_351_016_6;
    let mut extra_rate = 0.0;
    let rate = (0..3600)
        .map(|second| {
            if (start_second..start_second + 100).contains(&second) {
                extra_rate += (top - base) / 100.0;
            } else if second >= start_second + 220 {
                extra_rate *= fade;
            }
            noise.apply(base + extra_rate)
        })
        .collect();
    trace(
        97_513_456,
        "flash",
        "a flash crowd: x15 within two minutes, then decay",
        seed,
        rate,
    )
}

/// The load rises tenfold within one second and stays there for twenty minutes.
pub(super) fn step(seed: u64) -> Trace {
    let mut noise = Noise::new(seed, 3, 0.03);
    let start_second = 600 + noise.offset(60);
    let rate = (0..2700)
        .map(|second| {
            let high = (start_second..start_second + 1200).contains(&second);
            noise.apply(if high { 400.0 } else { 40.0 })
        })
        .collect();
    Trace {
        step_at: Some(start_second),
        ..trace(
            3_540_684,
            "step",
            "x10 at once, for twenty minutes",
            seed,
            rate,
        )
    }
}

/// The load rises tenfold over twenty minutes, then falls again.
pub(super) fn ramp(seed: u64) -> Trace {
    let mut noise = Noise::new(seed, 4, 0.03);
    let start_second = 300 + noise.offset(60);
    let rate = (0..3900)
        .map(|second| {
            let up = ramp_fraction(second, start_second, 1200);
            let down = ramp_fraction(second, start_second + 1800, 1200);
            noise.apply(40.0 + 360.0 * (up - down))
        })
        .collect();
    trace(
        3_492_882,
        "ramp",
        "x10 in twenty minutes, and back",
        seed,
        rate,
    )
}

/// A square wave with periods of 30 s, 2 minutes and 10 minutes, for twenty minutes each. With the
/// first two, a peak is over before new frontends are useful.
pub(super) fn on_off(seed: u64) -> Trace {
    let mut noise = Noise::new(seed, 5, 0.03);
    let shift = noise.offset(600);
    let rate = (0..3600)
        .map(|second| {
            let period = match second / 1200 {
                0 => 30,
                1 => 120,
                _ => 600,
            };
            let on = (second + shift) % period < period / 2;
            noise.apply(if on { 240.0 } else { 60.0 })
        })
        .collect();
    trace(
        3_280_873_601,
        "on-off",
        "on and off every 30 s, 2 min and 10 min",
        seed,
        rate,
    )
}

/// The load rises in two steps and falls in one. Frontends take a minute to start, and use their
/// full CPU meanwhile.
pub(super) fn slow_starters(seed: u64) -> Trace {
    let mut noise = Noise::new(seed, 6, 0.06);
    let shift = noise.offset(60);
    let rate = (0..4800)
        .map(|second| {
            let up = ramp_fraction(second, 600 + shift, 300);
            let second_rise = ramp_fraction(second, 2100 + shift, 60);
            let down = ramp_fraction(second, 3300 + shift, 120);
            noise.apply(60.0 + 150.0 * up + 150.0 * second_rise - 280.0 * down)
        })
        .collect();
    let title = "steps; frontends start in a minute at full CPU, then run with cold caches";
    Trace {
        start: SLOW_STARTUP,
        ..trace(3_135_829_691_694_486, "slow-start", title, seed, rate)
    }
}

/// Waves of twenty minutes while the frontends' metric samples are missing, repeated or invalid.
pub(super) fn faulty_samples(seed: u64) -> Trace {
    let mut noise = Noise::new(seed, 7, 0.05);
    let shift = noise.offset(120);
    let rate = (0..4800)
        .map(|second| {
            let phase = f64::from((second + shift) % 1200) / 1200.0;
            noise.apply(60.0 + 240.0 * smooth_bump(phase))
        })
        .collect();
    let fault_period = |from, until, percent, fault| FaultPeriod {
        from,
        until,
        percent,
        fault,
    };
    let faults = vec![
        // Half of the samples are missing for a whole wave. Then all are missing at the peak of a
        // wave, and stale (repeated) for two minutes near its end.
        fault_period(1200, 2400, 50, Fault::Missing),
        fault_period(2900, 3200, 100, Fault::Missing),
        fault_period(3360, 3480, 100, Fault::Stale),
        fault_period(3600, 4200, 40, Fault::Stale),
        fault_period(4200, 4800, 30, Fault::Invalid),
    ];
    Trace {
        faults,
        ..trace(
            103_449_397,
            "faulty",
            "waves while samples are missing, stale or invalid",
            seed,
            rate,
        )
    }
}

/// `id` is an arbitrary number that gives each trace its own random requests; see [`Trace::id`].
fn trace(id: u64, name: &'static str, title: &'static str, seed: u64, rate: Vec<f64>) -> Trace {
    Trace {
        title,
        id,
        ..Trace::new(name, seed, rate)
    }
}

/// Rises smoothly from 0 to 1 at phase 0.5, and falls back. The cubic 3x^2 - 2x^3 differs from a
/// raised cosine by less than 0.011 and needs no library.
fn smooth_bump(phase: f64) -> f64 {
    let x = 1.0 - (2.0 * phase - 1.0).abs();
    x * x * (3.0 - 2.0 * x)
}

/// Returns the completed fraction of a linear rise that starts at `start_second` and lasts
/// `duration` seconds.
fn ramp_fraction(second: u32, start_second: u32, duration: u32) -> f64 {
    f64::from(second.saturating_sub(start_second).min(duration)) / f64::from(duration)
}

/// Correlated noise: the sum of two components with equal deviation and half-lives of ten seconds
/// and two minutes.
struct Noise {
    random: Random,
    /// The standard deviation of each component, as a fraction of the rate.
    deviation: f64,
    quick: f64,
    slow: f64,
}

impl Noise {
    fn new(seed: u64, substream: u64, deviation: f64) -> Noise {
        Noise {
            random: Random::new(seed, Stream::Shape, substream),
            deviation,
            quick: 0.0,
            slow: 0.0,
        }
    }

    /// Returns a random shift of less than `bound` seconds.
    fn offset(&mut self, bound: u32) -> u32 {
        u32::try_from(self.random.below(bound as usize)).unwrap_or(0)
    }

    /// Returns the rate with noise for one second. Each component is first-order autoregressive
    /// with the stationary deviation `deviation`.
    fn apply(&mut self, rate: f64) -> f64 {
        // 0.933^10 = 0.5 and sqrt(1 - 0.933^2) = 0.36.
        // 0.99424^120 = 0.5 and sqrt(1 - 0.99424^2) = 0.1072.
        self.quick = 0.933 * self.quick + 0.36 * self.deviation * self.random.normal();
        self.slow = 0.994_24 * self.slow + 0.1072 * self.deviation * self.random.normal();
        (rate * (1.0 + self.quick + self.slow)).max(0.0)
    }
}
