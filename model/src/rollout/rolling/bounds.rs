//! The minimum and maximum number of frontends during a rolling update.

use crate::manifest::Deployment;

/// Bounds of the frontends of one service during a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The number of frontends after the rollout.
    pub count: u32,
    /// The minimum of healthy frontends.
    pub minimum: u32,
    /// The maximum of all frontends.
    pub maximum: u32,
}

/// The bounds of a service of `count` frontends. The limits in `deployment` are percentages of
/// `count`.
#[must_use]
pub fn bounds(deployment: Deployment, count: u32) -> Bounds {
    let percent = |share: u32| u64::from(count) * u64::from(share);
    let minimum = percent(deployment.minimum).div_ceil(100);
    let maximum = percent(deployment.maximum) / 100;
    Bounds {
        count,
        minimum: u32::try_from(minimum).unwrap_or(u32::MAX).min(count),
        maximum: u32::try_from(maximum).unwrap_or(u32::MAX).max(count),
    }
}

impl Bounds {
    /// Whether a frontend can be replaced at all: a new one may be added first, or an old one
    /// stopped first.
    #[must_use]
    pub fn allow_replacement(self) -> bool {
        self.count == 0 || self.maximum > self.count || self.minimum < self.count
    }

    /// Returns how many rounds (groups that stop together) of old frontends must stop before the
    /// last new one can start.
    #[must_use]
    pub fn stop_rounds(self) -> u32 {
        let surge = self.maximum - self.count;
        match (surge, self.count - self.minimum) {
            // Only a rollback gets here, because a deploy with these bounds is rejected. The
            // rollback may use one extra frontend.
            (0, 0) => self.count.saturating_sub(1),
            (0, missing) => self.count.div_ceil(missing),
            // The first new frontends start in addition to `count`, without waiting for a stop.
            _ => self.count.div_ceil(surge).saturating_sub(1),
        }
    }

    /// Returns how many frontends must be healthy before another old one may stop.
    pub(super) fn min_healthy(self) -> u32 {
        if self.maximum > self.count {
            self.count
        } else {
            self.minimum
        }
    }
}
