//! Decides what a worker does next to make a server fulfil its [`Duty`].

use super::{Condition, Duty, Mode, Settings, Stream};
use crate::time::Millis;

/// One segment of WAL.
const NEAR_BYTES: u64 = 16 << 20;
/// How long the clients of a switchover may finish their work. Many apps connect for each request.
pub const MAX_GRACE: Millis = Millis::seconds(2);
/// Until then, nodes that have not heard of the switchover still send new clients.
const MIN_GRACE: Millis = Millis(300);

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
    /// MariaDB does not report it.
    pub lag_bytes: Option<u64>,
}

/// What a standby of MariaDB reports about itself. An error number of 0 is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    pub is_receiving: bool,
    pub is_applying: bool,
    pub receive_error: u64,
    pub apply_error: u64,
    pub lag_seconds: u64,
}

impl Replica {
    /// The primary's log does not have the standby's position: it was deleted, or the standby is ahead.
    const UNKNOWN_POSITION: u64 = 1236;
    const NEAR_SECONDS: u64 = 2;
    /// As much as a mirror may lose.
    const MAX_LAG_SECONDS: u64 = 60;

    /// Returns its stream, and why it must not take over.
    #[must_use]
    pub fn judge(&self, mode: Mode) -> (Stream, Option<String>) {
        let is_refused = self.receive_error == Self::UNKNOWN_POSITION;
        if mode == Mode::Comparing {
            (Stream::Absent, None)
        } else if is_refused || !self.is_applying {
            let error = if is_refused {
                self.receive_error
            } else {
                self.apply_error
            };
            let reason = format!(
                "its standby has stopped with error {error}, which its logs explain; the setting \
                 skip_log_bin: 1 gives it a mirror instead"
            );
            (Stream::Broken, Some(reason))
        } else if !self.is_receiving {
            (Stream::Absent, None)
        } else if self.lag_seconds <= Self::NEAR_SECONDS {
            (Stream::Live, None)
        } else {
            // A restart discards what it has received but not applied.
            let is_late = mode.waits() && self.lag_seconds > Self::MAX_LAG_SECONDS;
            let reason =
                "its standby applies commits too slowly; give each large table a primary key";
            (Stream::Copying, is_late.then(|| reason.to_owned()))
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Configure(Settings),
    AwaitClients,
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
    /// `age`: the time since [`Self::new`].
    pub fn next(&mut self, server: &Server, has_lease: bool, age: Millis) -> Option<Action> {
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
        let grace = if server.has_clients {
            MAX_GRACE
        } else {
            MIN_GRACE
        };
        if leads && self.duty.mode == Mode::Switching && has_lease && age < grace {
            return Some(Action::AwaitClients);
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
        let is_near = server.lag_bytes.is_none_or(|lag| lag <= NEAR_BYTES);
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
            lacks_space: false,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ids::VolumeId, process::replication::Member};

    #[test]
    fn a_switchover_lets_clients_finish_for_a_short_time() {
        let duty = Duty {
            member: Member::Primary,
            mode: Mode::Switching,
            epoch: 1,
            standby: Some(VolumeId(1)),
            is_sealed: false,
        };
        for (has_clients, has_lease, age, waits) in [
            (false, true, 0, true),
            (false, true, 300, false),
            (true, true, 1_999, true),
            (true, true, 2_000, false),
            (true, false, 0, false),
        ] {
            let server = Server {
                is_writable: true,
                has_clients,
                settings: Settings {
                    admits: true,
                    ..duty.initial_settings()
                },
                ..Server::default()
            };
            let expected = match waits {
                true => Action::AwaitClients,
                false => Action::Configure(duty.initial_settings()),
            };
            let action = Driver::new(duty).next(&server, has_lease, Millis(age));
            assert_eq!(action, Some(expected), "{has_clients}, {has_lease}, {age}");
        }
    }

    #[test]
    fn a_standby_of_mariadb_may_take_over_only_while_it_applies_in_time() {
        for (mode, (is_receiving, is_applying), receive_error, lag_seconds, stream, is_fit) in [
            (Mode::InSync, (true, true), 0, 0, Stream::Live, true),
            (Mode::InSync, (true, true), 0, 60, Stream::Copying, true),
            (Mode::InSync, (true, true), 0, 61, Stream::Copying, false),
            // After its first copy.
            (Mode::Alone, (true, true), 0, 900, Stream::Copying, true),
            // Its primary is dead.
            (Mode::InSync, (false, true), 2003, 0, Stream::Absent, true),
            (Mode::InSync, (false, false), 2003, 0, Stream::Broken, false),
            (Mode::Alone, (false, true), 1236, 0, Stream::Broken, false),
            (Mode::Comparing, (false, false), 0, 0, Stream::Absent, true),
        ] {
            let replica = Replica {
                is_receiving,
                is_applying,
                receive_error,
                apply_error: 0,
                lag_seconds,
            };
            let (found, obstacle) = replica.judge(mode);
            assert_eq!((found, obstacle.is_none()), (stream, is_fit), "{replica:?}");
        }
    }
}
