//! The `environment` sections of a manifest, which declare the environment variables that services
//! get.

use fleet_wire::Wire;

/// An `environment` section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct DeclaredVariables {
    /// The section contains `"*"`, which stands for all variables of the release.
    #[wire(1)]
    pub everything: bool,
    /// In manifest order. A later declaration of a name overrides an earlier one.
    #[wire(2)]
    pub variables: Vec<Variable>,
}

/// `NAME` or `NAME=default`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Variable {
    #[wire(1)]
    pub name: String,
    /// `None` makes the variable required. An empty string is a valid default.
    #[wire(2)]
    pub default: Option<String>,
}

impl DeclaredVariables {
    /// Whether nothing is declared.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.everything && self.variables.is_empty()
    }
}
