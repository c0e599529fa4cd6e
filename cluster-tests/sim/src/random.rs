//! Random numbers that are identical on every machine.
//!
//! The generator is xoshiro256++ seeded by splitmix64, which uses only integers. The distributions
//! use only comparisons and the four basic operations, which IEEE 754 defines exactly. Logarithm
//! and sine differ between libraries, so they are not used.

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{RngCore as _, SeedableRng as _};

/// The purpose of a stream of numbers. Streams are independent, so an autoscaler that causes more
/// draws from one stream does not change the others.
#[derive(Clone, Copy, Debug)]
pub enum Stream {
    /// The shape of the load: the times of changes, and the noise.
    Shape = 1,
    /// The arrival time and the work of each request.
    Requests = 2,
    /// The start-up time of each frontend.
    Starts = 3,
    /// The two frontends between which an ingress chooses for a request.
    Balancing = 4,
    /// Which usage samples of frontends are faulty.
    Faults = 5,
}

/// A stream of random numbers.
#[derive(Clone, Debug)]
pub struct Random(Xoshiro256PlusPlus);

impl Random {
    /// Creates the stream for a seed and a purpose. `substream` distinguishes streams with the same
    /// purpose.
    pub fn new(seed: u64, stream: Stream, substream: u64) -> Random {
        // Different odd multipliers prevent collisions between neighbouring seeds, purposes and
        // substreams.
        let mixed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)
            ^ (stream as u64).wrapping_mul(0xbf58_476d_1ce4_e5b9)
            ^ substream.wrapping_mul(0x94d0_49bb_1331_11eb);
        Random(Xoshiro256PlusPlus::seed_from_u64(mixed))
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Uniform in [0, 1), in steps of 2^-53.
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Uniform below `bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.next_u64()) * bound as u128) >> 64) as usize
    }

    /// Uniform from `low` up to `high`.
    pub fn between(&mut self, low: f64, high: f64) -> f64 {
        low + (high - low) * self.unit()
    }

    /// Exponential with mean 1, using only comparisons: J. von Neumann, "Various techniques used in
    /// connection with random digits", 1951. If a descending run of uniforms has odd length, its
    /// first value is the fraction. Each rejected run adds one to the integer part.
    pub fn exponential(&mut self) -> f64 {
        let mut whole = 0.0;
        loop {
            let first = self.unit();
            let mut last = first;
            let mut length = 1;
            loop {
                let next = self.unit();
                if next >= last {
                    break;
                }
                last = next;
                length += 1;
            }
            if length % 2 == 1 {
                return whole + first;
            }
            whole += 1.0;
        }
    }

    /// Approximately normal with mean 0 and deviation 1: the sum of twelve uniforms minus six. The
    /// tails end at 6, which is enough for noise.
    pub fn normal(&mut self) -> f64 {
        (0..12).map(|_| self.unit()).sum::<f64>() - 6.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moments(draw: impl FnMut() -> f64) -> (f64, f64) {
        const DRAWS: usize = 100_000;
        let values: Vec<f64> = std::iter::repeat_with(draw).take(DRAWS).collect();
        let mean = values.iter().sum::<f64>() / DRAWS as f64;
        let variance = values.iter().map(|v| (v - mean) * (v - mean)).sum::<f64>() / DRAWS as f64;
        (mean, variance)
    }

    #[test]
    fn the_exponential_has_the_expected_mean_variance_and_tail() {
        let mut random = Random::new(1, Stream::Requests, 0);
        let (mean, variance) = moments(|| random.exponential());
        assert!((mean - 1.0).abs() < 0.02, "{mean}");
        assert!((variance - 1.0).abs() < 0.05, "{variance}");
        // P(X > 3) = 0.0498 (a table of e^-x).
        let over = (0..100_000).filter(|_| random.exponential() > 3.0).count();
        assert!((4_780..=5_180).contains(&over), "{over}");
    }

    #[test]
    fn the_normal_has_mean_zero_and_variance_one() {
        let mut random = Random::new(1, Stream::Shape, 0);
        let (mean, variance) = moments(|| random.normal());
        assert!(mean.abs() < 0.02, "{mean}");
        assert!((variance - 1.0).abs() < 0.03, "{variance}");
    }

    #[test]
    fn every_seed_stream_and_substream_has_its_own_sequence() {
        let mut first = Vec::new();
        for seed in 0..20 {
            for stream in [Stream::Shape, Stream::Requests, Stream::Starts] {
                for substream in 0..3 {
                    first.push(Random::new(seed, stream, substream).next_u64());
                }
            }
        }
        let all = first.len();
        first.sort_unstable();
        first.dedup();
        assert_eq!(first.len(), all);
    }

    /// Checks the first numbers of seed 1, to detect a change of the generator directly.
    #[test]
    fn the_sequence_is_fixed() {
        let mut random = Random::new(1, Stream::Shape, 0);
        let words = [random.next_u64(), random.next_u64()];
        assert_eq!(words, [20_678_687_495_066_168, 2_452_208_769_307_879_787]);
    }
}
