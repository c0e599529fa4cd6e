//! Releases and variables.

use std::sync::Arc;

use fleet_model::{
    Time,
    ids::ReleaseId,
    release::{Outcome, Release, Variables},
};
use fleet_proto::stored;

use super::{DecodeError, Stored, optional, plain_enum, required};

plain_enum!(
    Outcome,
    ReleaseOutcome,
    "release.outcome",
    [Failed, Reverted]
);

impl Stored for Release {
    type Wire = stored::Release;

    fn to_stored(&self) -> Self::Wire {
        let Self {
            id,
            environment,
            build,
            variables,
            description,
            created,
            served,
            user,
            activated,
            deactivated,
            outcome,
            rollback_of,
        } = self;
        stored::Release {
            id: id.to_stored(),
            environment: Some(environment.to_stored()),
            build: build.as_ref().map(Stored::to_stored),
            variables: variables_to_stored(variables),
            description: description.clone(),
            created_ms: created.to_stored(),
            user: user.to_string(),
            served_ms: served.map(|at| at.0),
            activated_ms: activated.map(|at| at.0),
            deactivated_ms: deactivated.map(|at| at.0),
            outcome: outcome.as_ref().map(Stored::to_stored),
            rollback_of: rollback_of.as_ref().map(Stored::to_stored),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let stored::Release {
            id,
            environment,
            build,
            variables,
            description,
            created_ms,
            served_ms,
            user,
            activated_ms,
            deactivated_ms,
            outcome,
            rollback_of,
        } = wire;
        Ok(Self {
            id: ReleaseId::from_stored(id)?,
            environment: required(environment, "release.environment")?,
            build: optional(build)?,
            variables: variables_from_stored(variables),
            description,
            created: Time(created_ms),
            user: user.into(),
            served: served_ms.map(Time),
            activated: activated_ms.map(Time),
            deactivated: deactivated_ms.map(Time),
            outcome: optional(outcome)?,
            rollback_of: optional(rollback_of)?,
        })
    }
}

type Map = std::collections::BTreeMap<String, String>;

pub(super) fn variables_to_stored(variables: &Variables) -> Map {
    variables
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect()
}

pub(super) fn variables_from_stored(wire: Map) -> Variables {
    wire.into_iter()
        .map(|(name, value)| (Arc::<str>::from(name), Arc::<str>::from(value)))
        .collect()
}
