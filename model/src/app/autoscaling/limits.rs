//! The bounds of frontend counts.

use fleet_wire::Wire;

/// The bounds of the frontend count of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Limits {
    #[wire(1)]
    pub min: u32,
    #[wire(2)]
    pub max: u32,
}

impl Limits {
    /// Returns the nearest count within the bounds. If `min` exceeds `max`, returns `max`.
    #[must_use]
    pub fn clamp(self, count: u32) -> u32 {
        count.max(self.min).min(self.max)
    }
}
