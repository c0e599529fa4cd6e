//! The groups of notifications to which a channel subscribes.

use fleet_wire::Wire;

use crate::{Rejection, rejection::Code};

/// A group of notifications. The command line calls it a type, as Anchor Fleet did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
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
    const ALL: [Self; 7] = [
        Self::Development,
        Self::Operations,
        Self::Deploys,
        Self::ResourceManagement,
        Self::UserManagement,
        Self::Billing,
        Self::Audit,
    ];

    pub fn parse(text: &str) -> Result<Self, Rejection> {
        let found = Self::ALL.into_iter().find(|topic| topic.as_str() == text);
        found.ok_or_else(|| {
            Rejection::new(
                Code::InvalidValue,
                format!("there is no type of notification {text:?}"),
            )
            .hint(format!(
                "use one of: {}",
                Self::ALL.map(Self::as_str).join(", ")
            ))
        })
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Development => "development",
            Self::Operations => "operations",
            Self::Deploys => "deploys",
            Self::ResourceManagement => "resource_management",
            Self::UserManagement => "user_management",
            Self::Billing => "billing",
            Self::Audit => "audit",
        }
    }
}
