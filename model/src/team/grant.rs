//! Roles, and the scopes in which they are granted.

use std::fmt;

use derive_more::Display;
use fleet_wire::Wire;

use crate::{
    Rejection,
    ids::{AppName, EnvironmentKey, EnvironmentName},
    rejection::Code,
};

/// Each role includes those before it.
#[derive(Clone, Copy, Debug, Display, PartialEq, Eq, PartialOrd, Ord, Wire)]
#[display(rename_all = "lowercase")]
pub enum Role {
    #[wire(1)]
    Viewer,
    #[wire(2)]
    Deployer,
    #[wire(3)]
    Developer,
    #[wire(4)]
    Admin,
}

impl Role {
    pub const ALL: [Self; 4] = [Self::Viewer, Self::Deployer, Self::Developer, Self::Admin];

    pub fn parse(text: &str) -> Result<Self, Rejection> {
        let found = Self::ALL.into_iter().find(|role| role.to_string() == text);
        found.ok_or_else(|| {
            Rejection::new(Code::InvalidValue, format!("there is no role {text:?}"))
                .hint("use viewer, deployer, developer or admin")
        })
    }
}

/// `*`, `APP`, `APP/ENV` or `*/ENV`. Only `*` includes the nodes and settings of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Scope {
    #[wire(1)]
    pub app: Option<AppName>,
    #[wire(2)]
    pub environment: Option<EnvironmentName>,
}

impl Scope {
    pub const CLUSTER: Self = Self {
        app: None,
        environment: None,
    };

    pub fn parse(text: &str) -> Result<Self, Rejection> {
        let (app, environment) = text.split_once('/').unwrap_or((text, "*"));
        let app = (app != "*").then(|| AppName::parse(app)).transpose();
        let environment = (environment != "*").then(|| EnvironmentName::parse(environment));
        match (app, environment.transpose()) {
            (Ok(app), Ok(environment)) => Ok(Self { app, environment }),
            _ => Err(
                Rejection::new(Code::InvalidValue, format!("{text:?} is not a scope"))
                    .hint("use APP, APP/ENV, '*/ENV' or '*'"),
            ),
        }
    }

    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        (self.app.is_none() || self.app == other.app)
            && (self.environment.is_none() || self.environment == other.environment)
    }

    /// Returns what both include, if there is anything.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let common = Self {
            app: self.app.clone().or_else(|| other.app.clone()),
            environment: self
                .environment
                .clone()
                .or_else(|| other.environment.clone()),
        };
        other.includes(&common).then_some(common)
    }

    /// The environment, if the scope is exactly one.
    #[must_use]
    pub fn key(&self) -> Option<EnvironmentKey> {
        Some(EnvironmentKey {
            app: self.app.clone()?,
            name: self.environment.clone()?,
        })
    }

    /// Returns the scope as an argument of a shell command.
    #[must_use]
    pub fn quoted(&self) -> String {
        match self.app {
            Some(_) => self.to_string(),
            None => format!("'{self}'"),
        }
    }
}

impl From<&AppName> for Scope {
    fn from(app: &AppName) -> Self {
        Self {
            app: Some(app.clone()),
            environment: None,
        }
    }
}

impl From<&EnvironmentKey> for Scope {
    fn from(key: &EnvironmentKey) -> Self {
        Self {
            app: Some(key.app.clone()),
            environment: Some(key.name.clone()),
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.app.as_ref().map_or("*", AppName::as_str))?;
        self.environment
            .iter()
            .try_for_each(|name| write!(f, "/{name}"))
    }
}

#[derive(Clone, Debug, Display, PartialEq, Eq, Wire)]
#[display("{role} on {scope}")]
pub struct Grant {
    #[wire(1)]
    pub role: Role,
    #[wire(2)]
    pub scope: Scope,
}

impl Grant {
    /// Returns the role that this gives in `scope`. In a protected environment, a role below admin
    /// counts as viewer unless the grant names that environment.
    #[must_use]
    pub fn role_in(&self, scope: &Scope, is_protected: bool) -> Option<Role> {
        let is_reduced =
            is_protected && self.role < Role::Admin && self.scope.environment.is_none();
        let role = if is_reduced { Role::Viewer } else { self.role };
        self.scope.includes(scope).then_some(role)
    }
}
