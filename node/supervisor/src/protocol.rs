//! The messages between the agent and the supervisor, on the SEQPACKET socket `run/holder.sock`.
//! "Holder" is the supervisor's former name.
//!
//! Calls may overlap, so a reply carries the number of its call. After `Watch`, events arrive between
//! replies. The supervisor outlives upgrades of the agent, so both sides must understand the
//! previous version. [`Client`](super::Client) documents the requests.

#[cfg(test)]
mod tests;

use std::time::Duration;

use fleet_model::process::rank::Priority;
use fleet_wire::{Wire, with};

use super::{
    capabilities::Capabilities,
    spec::{ProcessId, ProcessSpec},
    status::{Memory, ProcessEvent, ProcessInfo, Usage},
};

/// The longest time for which processes stay frozen.
pub const MAX_FREEZE: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq, Wire)]
pub(crate) struct Call {
    /// Chosen by the client, and unique on its connection.
    #[wire(1)]
    pub(crate) number: u64,
    #[wire(flatten)]
    pub(crate) request: Request,
}

/// The part of a [`Call`] or [`Reply`] that can be decoded even if the rest is invalid or unknown.
#[derive(Wire)]
pub(crate) struct Header {
    #[wire(1)]
    pub(crate) number: u64,
}

#[derive(Clone, Debug, PartialEq, Wire)]
pub(crate) enum Request {
    #[wire(2)]
    Ping,
    #[wire(3)]
    Listen {
        #[wire(1)]
        name: String,
        #[wire(2)]
        address: String,
    },
    #[wire(4)]
    Start {
        #[wire(1)]
        spec: ProcessSpec,
    },
    #[wire(5)]
    Replace {
        #[wire(1)]
        old: ProcessId,
        #[wire(2)]
        spec: ProcessSpec,
    },
    #[wire(6)]
    List,
    #[wire(7)]
    Stop {
        #[wire(1)]
        id: ProcessId,
        #[wire(2)]
        grace: Duration,
    },
    #[wire(8)]
    Forget {
        #[wire(1)]
        id: ProcessId,
        #[wire(80)]
        keep_logs: bool,
    },
    #[wire(9)]
    Watch,
    // 10 is reserved.
    #[wire(11)]
    Usage {
        #[wire(1)]
        ids: Vec<ProcessId>,
    },
    #[wire(12)]
    ShutDown {
        #[wire(1)]
        grace: Duration,
    },
    /// Extends the time until which singletons may run, in milliseconds of `CLOCK_BOOTTIME`.
    #[wire(80)]
    Renew {
        #[wire(1)]
        until_boot_ms: u64,
        /// Each process with one of these claims counts as a singleton, also if it already runs.
        #[wire(2)]
        fenced: Vec<String>,
    },
    #[wire(81)]
    CloseListener {
        #[wire(1)]
        name: String,
    },
    /// Pauses all processes with this [`Claim`](super::Claim): the name of something that they use,
    /// such as a volume.
    #[wire(2150)]
    Freeze {
        #[wire(1)]
        claim: String,
    },
    #[wire(2151)]
    Thaw,
    /// Like `Freeze`, but for several claims, and also for processes that are stopping.
    #[wire(5500)]
    FreezeBriefly {
        #[wire(1)]
        claims: Vec<String>,
    },
    /// Lists the processes with these claims, and their descendants. The claims must be fenced.
    #[wire(5501)]
    FencedUsers {
        #[wire(1)]
        claims: Vec<String>,
    },
    #[wire(6000)]
    Memory {
        #[wire(1)]
        ids: Vec<ProcessId>,
    },
    #[wire(6001)]
    Prioritise {
        #[wire(1)]
        processes: Vec<(ProcessId, Priority)>,
    },
    #[wire(6002)]
    Note {
        #[wire(1)]
        id: ProcessId,
        #[wire(2)]
        words: String,
    },
}

/// A message from the supervisor.
#[derive(Debug, PartialEq, Wire)]
pub(crate) enum Frame {
    #[wire(1)]
    Reply(Reply),
    #[wire(2)]
    Event(ProcessEvent),
}

/// The [`Header`] of a [`Frame`], if the frame is a reply.
#[derive(Wire)]
pub(crate) struct FrameHeader {
    #[wire(1)]
    pub(crate) reply: Option<Header>,
}

#[derive(Debug, PartialEq, Wire)]
pub(crate) struct Reply {
    #[wire(1)]
    pub(crate) number: u64,
    #[wire(flatten)]
    pub(crate) response: Response,
}

#[derive(Debug, PartialEq, Wire)]
pub(crate) enum Response {
    #[wire(2)]
    Refused(Refused),
    #[wire(3)]
    Pong(Version),
    #[wire(4)]
    Listening {
        #[wire(1)]
        address: String,
    },
    #[wire(5)]
    Process(ProcessInfo),
    #[wire(6)]
    Processes {
        #[wire(1)]
        processes: Vec<ProcessInfo>,
    },
    #[wire(7)]
    Done,
    // 8 is reserved.
    #[wire(9)]
    Usages {
        #[wire(1)]
        usages: Vec<Usage>,
    },
    #[wire(5500)]
    Pids {
        #[wire(1)]
        pids: Vec<u32>,
    },
    #[wire(6000)]
    Memory {
        #[wire(1)]
        memory: Option<Memory>,
    },
}

/// The response to a ping.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Version {
    #[wire(1)]
    pub version: String,
    #[wire(2)]
    pub pid: u32,
    #[wire(3, with = with::or_default)]
    pub capabilities: Capabilities,
}

/// The supervisor refused a request.
#[derive(Clone, Debug, PartialEq, Eq, Wire, thiserror::Error)]
#[error("{message}")]
pub struct Refused {
    #[wire(1)]
    pub kind: Refusal,
    #[wire(2)]
    pub message: String,
    #[wire(3, with = with::zero_is_none)]
    pub errno: Option<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Refusal {
    /// The request is invalid.
    #[wire(1)]
    Invalid,
    /// No process or listener has that name.
    #[wire(2)]
    NotFound,
    /// The name is in use with different settings, or the process is still running.
    #[wire(3)]
    Conflict,
    /// The process could not be started.
    #[wire(4)]
    Spawn,
    /// A replacement exited or timed out before it was ready, a freeze is not complete yet, or a
    /// claim is not fenced yet.
    #[wire(5)]
    NotReady,
    /// The address could not be bound.
    #[wire(6)]
    Address,
    /// The supervisor had a problem with the disk, cgroups or descriptors.
    #[wire(7)]
    Internal,
    #[wire(8)]
    ShuttingDown,
    /// The process is a singleton, and the time set with `Renew` has passed.
    #[wire(80)]
    LeaseExpired,
}

pub(crate) fn refuse(kind: Refusal, message: impl Into<String>) -> Refused {
    Refused {
        kind,
        message: message.into(),
        errno: None,
    }
}
