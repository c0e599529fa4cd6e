//! Which processes come first when memory or CPU is short (docs/reference/scheduling.md).

use derive_more::Display;
use fleet_wire::Wire;

use crate::manifest::Compute;

/// The kernel's default.
pub const USUAL_CPU_WEIGHT: u32 = 100;
/// The request that has the default weight. It is the default of Convox.
const USUAL_MILLICORES: u32 = 250;
/// Control and the ingress have more.
const MAX_CPU_WEIGHT: u32 = 8 * USUAL_CPU_WEIGHT;

/// The importance of a process, the highest first.
#[derive(Clone, Copy, Debug, Display, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// A resource or a stateful service of production.
    #[display("rank 1 (data of production)")]
    Data,
    /// A frontend of production within the minimum of its service.
    #[display("rank 2 (minimum of production)")]
    Minimum,
    /// Another frontend or a job of production.
    #[display("rank 3 (production above its minimum)")]
    Extra,
    /// A process of another environment, or a build.
    #[display("rank 4 (not production)")]
    Other,
}

impl Rank {
    /// Whether it takes the room of the other ranks.
    #[must_use]
    pub fn is_essential(self) -> bool {
        self <= Self::Minimum
    }

    /// Returns `oom_score_adj`. The kernel adds that to the share of the memory that a process uses,
    /// in thousandths, and kills the highest sum. A negative value would need `CAP_SYS_RESOURCE`.
    #[must_use]
    pub fn oom_score(self) -> u16 {
        match self {
            Self::Data => 0,
            Self::Minimum => 400,
            Self::Extra => 600,
            Self::Other => 1_000,
        }
    }

    #[must_use]
    pub fn priority(self, request: Compute) -> Priority {
        let millicores = request
            .cpu_millicores
            .filter(|it| *it > 0)
            .unwrap_or(USUAL_MILLICORES);
        let weight = millicores.saturating_mul(USUAL_CPU_WEIGHT) / USUAL_MILLICORES;
        let weight = match self {
            Self::Data => 2 * weight,
            // The frontends of a service get equal shares of its requests.
            Self::Minimum | Self::Extra => weight,
            Self::Other => (weight / 4).min(USUAL_CPU_WEIGHT / 2),
        };
        Priority {
            oom_score: self.oom_score(),
            cpu_weight: weight.clamp(1, MAX_CPU_WEIGHT),
        }
    }
}

/// The settings of the kernel that follow from a rank. They can change while a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Priority {
    #[wire(1)]
    pub oom_score: u16,
    #[wire(2)]
    pub cpu_weight: u32,
}
