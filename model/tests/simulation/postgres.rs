//! What the safety of a standby depends on in PostgreSQL. The WAL is a list of transactions.
//!
//! MariaDB differs in that it cannot rewind, and that the standby judges its own stream.

use fleet_model::{
    Time,
    ids::VolumeId,
    process::replication::{
        Duty, Settings, Stream,
        driver::{Action, Driver, Replica, Server},
    },
};

/// The content of a volume.
#[derive(Clone, Debug)]
pub struct Files {
    /// The ids of its writes, in ascending order.
    pub wal: Vec<u64>,
    pub timeline: u32,
    pub is_writable: bool,
}

impl Files {
    pub fn with(wal: Vec<u64>) -> Self {
        Self {
            wal,
            timeline: 1,
            is_writable: true,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Postgres {
    pub volume: VolumeId,
    pub duty: Duty,
    pub driver: Driver,
    pub driver_since: Time,
    pub settings: Settings,
    /// Whether commits wait. The checkpointer derives this from the settings, with a delay.
    pub waits: bool,
    /// The positions of the commits that wait. Other sessions do not see them.
    pub waiting: Vec<usize>,
    /// The number of transactions that sessions see.
    pub visible: usize,
    /// The connected standbys, each with its name and flushed position.
    pub senders: Vec<(String, usize)>,
    pub receives: bool,
    /// A setting of the user with which an acknowledged commit could be lost.
    pub obstacle: Option<String>,
    /// Its disk hangs: it stays connected, and writes nothing.
    pub is_stalled: bool,
    /// What a server of MariaDB reports while it is a standby.
    pub replica: Option<Replica>,
}

impl Postgres {
    pub fn start(volume: VolumeId, duty: Duty, files: &Files, now: Time) -> Self {
        let settings = duty.initial_settings();
        Self {
            volume,
            duty,
            driver: Driver::new(duty),
            driver_since: now,
            waits: !settings.awaited.is_empty(),
            settings,
            waiting: Vec::new(),
            visible: files.wal.len(),
            senders: Vec::new(),
            receives: false,
            obstacle: None,
            is_stalled: false,
            replica: None,
        }
    }

    pub fn flushed_by(&self, name: &str) -> Option<usize> {
        self.senders
            .iter()
            .filter(|it| it.0 == name)
            .map(|it| it.1)
            .max()
    }

    pub fn can_acknowledge(&self, files: &Files) -> bool {
        files.is_writable
            && !self.is_stalled
            && self.settings.admits
            && (!self.waits || self.flushed_by(&self.settings.awaited).is_some())
    }

    pub fn run_checkpointer(&mut self) {
        self.waits = !self.settings.awaited.is_empty();
    }

    /// Returns the transactions that a client now knows to be committed.
    pub fn acknowledge(&mut self, files: &Files) -> Vec<u64> {
        let limit = match self.waits {
            true => self.flushed_by(&self.settings.awaited).unwrap_or(0),
            false => usize::MAX,
        };
        let mut positions = Vec::from_iter(self.waiting.extract_if(.., |at| *at < limit));
        if self.settings.admits {
            // A client reads the last transaction from before the start.
            positions.extend(std::mem::take(&mut self.visible).checked_sub(1));
        }
        positions.into_iter().map(|at| files.wal[at]).collect()
    }

    pub fn observe(&self, files: &Files) -> Server {
        let flushed = self.flushed_by(&self.duty.standby_name());
        let is_synchronous = self.settings.awaited == self.duty.standby_name();
        let server = Server {
            is_writable: files.is_writable,
            timeline: files.timeline,
            settings: self.settings.clone(),
            has_clients: !self.waiting.is_empty(),
            has_right_slots: true,
            obstacle: self.obstacle.clone(),
            stream: if flushed.is_some() || self.receives {
                Stream::Live
            } else {
                Stream::Absent
            },
            flushed: flushed.filter(|_| is_synchronous).map(|at| at as u64),
            lag_bytes: flushed.map(|at| (files.wal.len() - at) as u64),
            ..Server::default()
        };
        match self.replica {
            None => server,
            Some(_) if files.is_writable => Server {
                lag_bytes: None,
                ..server
            },
            Some(replica) => {
                let (stream, obstacle) = Replica {
                    is_receiving: self.receives,
                    ..replica
                }
                .judge(self.duty.mode);
                Server {
                    stream,
                    obstacle: obstacle.or(server.obstacle.clone()),
                    ..server
                }
            }
        }
    }

    /// Returns the position in the WAL afterwards.
    pub fn perform(&mut self, files: &mut Files, action: &Action, transaction: u64) -> u64 {
        match action {
            Action::Configure(settings) => self.settings = settings.clone(),
            Action::AwaitClients => {}
            Action::DropClients => self.waiting.clear(),
            Action::Promote => (files.is_writable, files.timeline) = (true, files.timeline + 1),
            Action::Checkpoint => self.run_checkpointer(),
            Action::Mark => files.wal.push(transaction),
            Action::Restart | Action::SetSlots => {
                unreachable!("the model never asks for {action:?}")
            }
        }
        files.wal.len() as u64
    }
}
