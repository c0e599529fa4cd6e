//! Decides what a worker does next to make a server fulfil its [`Duty`].

use super::{Condition, Duty, Mode, Settings, Stream};

/// One segment of WAL.
const NEAR_BYTES: u64 = 16 << 20;

/// What a worker reads from its server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Server {
    pub is_writable: bool,
    /// It has stopped replaying, because the primary has higher limits, such as `max_connections`.
    pub is_paused: bool,
    pub timeline: u32,
    pub settings: Settings,
    /// A setting of the user with which an acknowledged commit could be lost.
    pub obstacle: Option<String>,
    pub has_clients: bool,
    /// It has a slot for the standby of the duty, and none that an earlier standby has left.
    pub has_right_slots: bool,
    pub stream: Stream,
    /// The position in the WAL up to which the standby has flushed, if that is synchronous.
    pub flushed: Option<u64>,
    pub lag_bytes: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Configure(Settings),
    DropClients,
    /// Ends a paused standby, which then starts with the limits of the primary.
    Restart,
    Promote,
    SetSlots,
    /// Commits wait only once the checkpointer has read the setting, which can be long after the
    /// standby is shown as synchronous. It reads the settings before each checkpoint.
    Checkpoint,
    /// Commits a transaction without waiting for the standby.
    Mark,
}

/// Follows one duty on one connection to the server.
#[derive(Clone, Debug)]
pub struct Driver {
    duty: Duty,
    needs_checkpoint: bool,
    /// The position after the transaction of [`Action::Mark`].
    marker: Option<u64>,
}

impl Driver {
    #[must_use]
    pub fn new(duty: Duty) -> Self {
        Self {
            duty,
            needs_checkpoint: duty.mode == Mode::Joining,
            marker: None,
        }
    }

    /// `has_lease`: the leader has heard from this node so recently that it cannot have failed over.
    pub fn next(&mut self, server: &Server, has_lease: bool) -> Option<Action> {
        let leads = self.duty.leads();
        if server.flushed.is_none() {
            self.marker = None;
        }
        if server.is_paused {
            return Some(Action::Restart);
        }
        if leads && !server.is_writable {
            return Some(Action::Promote);
        }
        let settings = self.settings(server, has_lease);
        if settings != server.settings {
            Some(Action::Configure(settings))
        } else if !settings.admits && server.has_clients {
            Some(Action::DropClients)
        } else if leads && !server.has_right_slots {
            Some(Action::SetSlots)
        } else if !leads || !self.duty.mode.waits() || server.flushed.is_none() {
            None
        } else if self.needs_checkpoint {
            Some(Action::Checkpoint)
        } else {
            self.marker.is_none().then_some(Action::Mark)
        }
    }

    /// Records that an action has succeeded. `position` is the result of [`Action::Mark`].
    pub fn done(&mut self, action: &Action, position: Option<u64>) {
        match action {
            Action::Checkpoint => self.needs_checkpoint = false,
            Action::Mark => self.marker = position,
            _ => {}
        }
    }

    /// Returns what to report once [`Self::next`] has no action.
    #[must_use]
    pub fn condition(&self, server: &Server) -> Condition {
        let is_near = server.lag_bytes.is_some_and(|lag| lag <= NEAR_BYTES);
        Condition {
            epoch: self.duty.epoch,
            responds: true,
            obstacle: server.obstacle.clone(),
            is_writable: server.is_writable,
            timeline: server.timeline,
            stream: server.stream,
            is_near: is_near && server.stream == Stream::Live,
            is_confirmed: self.is_confirmed(server),
            is_stalled: false,
        }
    }

    fn is_confirmed(&self, server: &Server) -> bool {
        self.marker.is_some() && server.flushed >= self.marker
    }

    fn settings(&self, server: &Server, has_lease: bool) -> Settings {
        if !self.duty.leads() {
            // A former primary must keep waiting for its standby, which is what fences it.
            return Settings {
                admits: false,
                ..server.settings.clone()
            };
        }
        let admits = match self.duty.mode {
            Mode::Alone | Mode::Promoting => true,
            Mode::Switching | Mode::Comparing => false,
            Mode::Joining | Mode::InSync if !server.settings.admits => self.is_confirmed(server),
            // With neither, there may be another primary, and reads here would be stale.
            Mode::Joining | Mode::InSync => has_lease || server.stream == Stream::Live,
        };
        Settings {
            admits: admits && !self.duty.is_sealed,
            ..self.duty.initial_settings()
        }
    }
}
