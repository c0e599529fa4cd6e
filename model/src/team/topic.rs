//! The groups of notifications to which a channel subscribes.

use fleet_wire::Wire;
use strum::{IntoStaticStr, VariantArray};

use crate::{Rejection, rejection::Code};

/// A group of notifications. The command line calls it a type, as Anchor Fleet did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Topic {
    #[wire(1)]
    Development,
    #[wire(2)]
    Operations,
    #[wire(3)]
    Deploys,
    #[wire(4)]
    ResourceManagement,
    #[wire(5)]
    UserManagement,
    #[wire(6)]
    Billing,
    #[wire(7)]
    Audit,
}

impl Topic {
    pub const DEFAULTS: [Self; 2] = [Self::Development, Self::Operations];

    pub fn parse(text: &str) -> Result<Self, Rejection> {
        let found = Self::VARIANTS
            .iter()
            .copied()
            .find(|topic| topic.as_str() == text);
        found.ok_or_else(|| {
            let names = Vec::from_iter(Self::VARIANTS.iter().map(|topic| topic.as_str()));
            Rejection::new(
                Code::InvalidValue,
                format!("there is no type of notification {text:?}"),
            )
            .hint(format!("use one of: {}", names.join(", ")))
        })
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
