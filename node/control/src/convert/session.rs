//! The record of a session.

use fleet_model::{command::NewSession, ids::FrontendId};
use fleet_proto::stored;

use super::{DecodeError, Stored};

impl Stored for NewSession {
    type Wire = stored::NewSession;

    fn to_stored(&self) -> Self::Wire {
        let Self { process, action } = self;
        stored::NewSession {
            process: process.to_stored(),
            action: action.clone(),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            process: FrontendId::from_stored(wire.process)?,
            action: wire.action,
        })
    }
}
