//! Decodes orders.

use bytes::Bytes;
use fleet_model::{ids::FrontendId, process::assignment::Assignment};
use fleet_proto::internal as wire;
use fleet_wire::Wire;

use super::assignment::{ValidationError, validate};

/// A fencing token: the Raft term of the leader and the log index of its state. Fences compare by
/// term first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub(crate) struct Fence {
    #[wire(1)]
    pub(crate) term: u64,
    #[wire(2)]
    pub(crate) index: u64,
}

/// A message in which the leader sends this worker its assignments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) fence: Fence,
    /// The addresses of the control nodes. Empty if the order has none.
    pub(crate) control: Vec<String>,
    pub(crate) change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    None,
    /// Frontends that are not listed are removed.
    Full(Vec<DecodedAssignment>),
    Delta {
        upserts: Vec<DecodedAssignment>,
        removals: Vec<FrontendId>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DecodedAssignment {
    Valid(Box<Assignment>),
    /// It must be reported as failed, because the leader waits for its status.
    Invalid {
        id: FrontendId,
        /// Counts the frontends that have had this one's position in the service, such as `web`
        /// number 2. A status report includes it.
        incarnation: u32,
        reason: String,
    },
}

/// The fields of an [`Assignment`] that are needed to report it as failed.
#[derive(Wire)]
struct Header {
    #[wire(1)]
    id: FrontendId,
    #[wire(8)]
    incarnation: u32,
}

impl DecodedAssignment {
    /// Fails only if not even the [`Header`] can be decoded.
    pub(crate) fn decode(bytes: &[u8]) -> fleet_wire::Result<Self> {
        let Header { id, incarnation } = Header::decode(bytes)?;
        let decoded = Assignment::decode(bytes).map_err(ValidationError::from);
        Ok(match decoded.and_then(validate) {
            Ok(assignment) => Self::Valid(Box::new(assignment)),
            Err(error) => Self::Invalid {
                id,
                incarnation,
                reason: error.to_string(),
            },
        })
    }

    pub(crate) fn id(&self) -> FrontendId {
        match self {
            Self::Valid(assignment) => assignment.id,
            Self::Invalid { id, .. } => *id,
        }
    }
}

impl TryFrom<wire::WorkerOrder> for Order {
    type Error = fleet_wire::Error;

    fn try_from(order: wire::WorkerOrder) -> fleet_wire::Result<Self> {
        let items = |encoded: &[Bytes]| -> fleet_wire::Result<_> {
            encoded
                .iter()
                .map(|bytes| DecodedAssignment::decode(bytes))
                .collect()
        };
        let change = match order.order {
            None => Change::None,
            Some(wire::worker_order::Order::Full(full)) => Change::Full(items(&full.assignments)?),
            Some(wire::worker_order::Order::Delta(delta)) => Change::Delta {
                upserts: items(&delta.upserts)?,
                removals: delta.removals.into_iter().map(FrontendId).collect(),
            },
        };
        let wire::Fence { term, index } = order.fence.unwrap_or_default();
        Ok(Self {
            fence: Fence { term, index },
            control: order.control_addresses,
            change,
        })
    }
}
