//! The stored form of numbers that depend on variables.

use std::collections::BTreeMap;

use fleet_wire::Wire;

/// The text of a number, such as `${MEMORY}`, and the rules for its value. `low` and `high` are
/// inclusive bounds.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NumberTemplate {
    #[wire(1)]
    pub text: String,
    #[wire(2)]
    pub low: u32,
    #[wire(3)]
    pub high: u32,
    /// Whether 0 is the same as an absent key.
    #[wire(4)]
    pub zero_is_default: bool,
    /// Added to the value after the bounds have been checked. It is 0 except for `health.grace` in
    /// a `convox.yml`, which extends the default start deadline (in seconds).
    #[wire(5)]
    pub offset: u32,
}

/// The templates of a service by key, such as `scale.memory`. If any key has a variable, the keys
/// without variables are stored too, so that `health.interval` does not reset a constant timeout.
pub type NumberTemplates = BTreeMap<String, NumberTemplate>;
