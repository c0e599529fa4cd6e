//! Tells a growing queue from requests that are slow by nature.
//!
//! Behind a queue, responses keep the order of their requests, and their latency climbs steadily. That of
//! a long poll or a slow page is constant, jumps, or is random.

/// How many rises make a climb.
const RISES: u8 = 4;
/// The score of [`Onset::order`] that shows a queue, and the highest.
const ORDERED: u8 = 4;
const MAX_ORDER: u8 = 16;
/// A rise is a quarter of the latency, and this much.
const MIN_RISE: u64 = 50;
/// A jump is twice the latency, and this much.
const MIN_JUMP: u64 = 1_500;
const SAMPLES: u64 = 64;
/// A slower request is not typical of what visitors wait for.
const MAX_USUAL: u64 = 5_000;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Onset {
    /// Each response in order adds one, and each other takes two.
    order: u8,
    /// The latency after the last rise.
    latency: u64,
    rises: u8,
    /// The sum of about the last [`SAMPLES`] latencies before a climb, and their number.
    usual: (u64, u64),
}

impl Onset {
    #[inline]
    pub(crate) fn record_latency(&mut self, latency: u64) {
        let (sum, count) = self.usual;
        if self.rises < 2 && latency < MAX_USUAL {
            self.usual = match count < SAMPLES {
                true => (sum + latency, count + 1),
                false => (sum - sum / SAMPLES + latency, count),
            };
        }
    }

    pub(crate) fn usual_latency(&self) -> u64 {
        self.usual.0 / self.usual.1.max(1)
    }

    /// Records by how many places a response is out of order. Several workers cause a few.
    #[inline]
    pub(crate) fn record_order(&mut self, displacement: u64, backlog: u64) {
        self.order = match displacement * 4 < backlog {
            true => (self.order + 1).min(MAX_ORDER),
            false => self.order.saturating_sub(2),
        };
    }

    /// Records the latency of a request that no later one has overtaken. Returns whether a queue grows.
    #[inline]
    pub(crate) fn climbs(&mut self, latency: u64) -> bool {
        if latency < self.latency / 2 || latency > self.latency * 3 + MIN_JUMP {
            (self.latency, self.rises) = (latency, 0);
        } else if latency >= self.latency + self.latency / 4 + MIN_RISE {
            (self.latency, self.rises) = (latency, self.rises.saturating_add(1));
            return self.rises >= RISES && self.order >= ORDERED;
        }
        false
    }
}
