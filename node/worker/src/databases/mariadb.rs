//! The SQL that reads and changes a MariaDB server. docs/adr/0033-mariadb-standby.md has what takes the
//! place of PostgreSQL's slots, timelines and positions.

mod connection;

use std::path::PathBuf;

use fleet_model::process::replication::{
    Duty, Mode, Settings, Stream,
    driver::{Action, Replica, Server},
};
use tokio::time::Instant;

use self::connection::{Connection, Values};
use super::{Error, QUERY_TIMEOUT, unsafe_setting};
use crate::reconcile::Database;

/// fleet's own tools connect from loopback, and the standby has its own account.
const CLIENTS: &str = "information_schema.processlist WHERE host LIKE '%:%' AND host NOT LIKE '127.0.0.1:%' \
                       AND user NOT IN (:standby, 'unauthenticated user') AND command <> 'Killed'";
/// An earlier standby could acknowledge a commit that the current one lacks.
const IS_OLD: &str = "user RLIKE '^fleet_standby_[0-9]+$' AND user <> :standby";
/// The files of the binary log that stay for a standby that is disconnected.
const KEPT_LOGS: u64 = 16;

pub(super) struct Session {
    keeper: PathBuf,
    connection: Connection,
    /// It commits the marker, which waits for the standby.
    marking: Option<Connection>,
    /// MariaDB cannot refuse root, so only the routes keep clients away.
    admits: bool,
    observed: Values,
    /// When the standby last acknowledged a commit, or none was waiting.
    progressed: Instant,
}

impl Session {
    pub(super) async fn open(keeper: PathBuf) -> Result<Self, Error> {
        Ok(Self {
            connection: Connection::open(&keeper).await?,
            keeper,
            marking: None,
            admits: false,
            observed: Values::default(),
            progressed: Instant::now(),
        })
    }

    pub(super) async fn observe(&mut self, database: &Database) -> Result<Server, Error> {
        const ACKNOWLEDGED: &str = "Rpl_semi_sync_master_yes_tx";
        let sql = expand(include_str!("mariadb/observe.sql"), database);
        let now = self.connection.query(&sql).await?;
        // A write to the binary log then sleeps for a minute, and all commits wait for it.
        if now.is_set("lacks_space") {
            return Err(Error::NoSpace);
        }
        if !now.is_set("Rpl_semi_sync_master_wait_sessions")
            || now.number(ACKNOWLEDGED) != self.observed.number(ACKNOWLEDGED)
        {
            self.progressed = Instant::now();
        }
        self.observed = now;
        self.describe(&database.duty).ok_or(Error::Protocol)
    }

    fn describe(&self, duty: &Duty) -> Option<Server> {
        let it = &self.observed;
        let replica = it.number("Last_SQL_Errno").map(|apply_error| Replica {
            is_receiving: it.text("Slave_IO_Running") == "Yes",
            is_applying: it.text("Slave_SQL_Running") == "Yes",
            receive_error: it.number("Last_IO_Errno").unwrap_or_default(),
            apply_error,
            lag_seconds: it.number("Seconds_Behind_Master").unwrap_or_default(),
        });
        let (stream, obstacle) = match (&replica, it.number("is_sending")) {
            (Some(replica), _) => replica.judge(duty.mode),
            // The primary notices a cut connection only when its buffers are full.
            (None, Some(1)) if self.progressed.elapsed() < QUERY_TIMEOUT => (Stream::Live, None),
            (None, Some(0)) => (Stream::Copying, None),
            (None, _) => (Stream::Absent, None),
        };
        let (is_writable, waits) = (replica.is_none(), it.is_set("waits"));
        let is_synchronous = it.text("Rpl_semi_sync_master_status") == "ON";
        let setting = match it.text("unsafe_setting") {
            "" => (waits && !is_synchronous).then_some("rpl_semi_sync_master_status"),
            name => Some(name),
        };
        // Without a name, it still differs from the setting of a primary that does not wait.
        let awaited = duty.standby.map_or("?".to_owned(), |_| duty.standby_name());
        Some(Server {
            is_writable,
            is_paused: false,
            timeline: it.number("timeline")?.try_into().ok()?,
            settings: Settings {
                awaited: if waits { awaited } else { String::new() },
                admits: self.admits,
            },
            obstacle: obstacle.or(setting.map(|name| unsafe_setting(name, is_writable))),
            // Ending a session that waits for the standby also releases the other commits of its group.
            // Only a switchover makes up for that, with its marker.
            has_clients: duty.mode == Mode::Switching
                && stream == Stream::Live
                && it.is_set("has_clients"),
            has_right_slots: it.is_set("has_right_accounts"),
            stream,
            // A commit becomes visible when the standby has acknowledged it.
            flushed: (it.number("marker")).filter(|_| is_synchronous && stream == Stream::Live),
            lag_bytes: None,
        })
    }

    /// Returns when the server has flushed a local change, or has failed to, as during a dump with
    /// locks. It also deletes old logs; the server keeps those that the standby still reads.
    pub(super) async fn probe(&mut self, duty: &Duty) -> Result<(), Error> {
        // The receiver ends for good if the network fails while it requests semi-synchronous mode.
        let is_cut_off = self
            .describe(duty)
            .is_some_and(|it| it.stream == Stream::Absent);
        let follows = !duty.leads() && duty.mode != Mode::Comparing;
        if follows && is_cut_off && self.observed.text("Slave_IO_Running") == "No" {
            self.connection.query("START SLAVE IO_THREAD").await?;
        }
        let current = self
            .observed
            .text("Binlog_snapshot_file")
            .rsplit('.')
            .next();
        let current = current.and_then(|it| it.parse::<u64>().ok());
        let first = current.unwrap_or_default().saturating_sub(KEPT_LOGS - 1);
        let sql = ignoring_errors(&format!(
            "UPDATE mysql.fleet SET value = value + 1 WHERE name = 'probe'; \
             IF {first} > 1 THEN PURGE BINARY LOGS TO 'fleet-log.{first:06}'; END IF"
        ));
        self.connection.query(&sql).await.map(drop)
    }

    /// Returns the value of a new marker.
    pub(super) async fn perform(
        &mut self,
        database: &Database,
        action: &Action,
    ) -> Result<Option<u64>, Error> {
        let sql = match action {
            Action::Configure(Settings { awaited, admits }) => {
                self.admits = *admits;
                let waits = !awaited.is_empty();
                if waits == self.observed.is_set("waits") {
                    return Ok(None);
                }
                format!("SET GLOBAL rpl_semi_sync_master_enabled = {waits}")
            }
            Action::DropClients => end_sessions(":clients"),
            Action::Promote => self.next_step_of_promotion()?,
            Action::SetSlots => format!(
                "FOR it IN (SELECT user FROM mysql.user WHERE :is_old) DO \
                     EXECUTE IMMEDIATE concat('DROP USER ', it.user); END FOR//{}//\
                 IF :standby <> '' THEN GRANT REPLICATION SLAVE, RELOAD, PROCESS, LOCK TABLES, BINLOG MONITOR \
                     ON *.* TO :standby IDENTIFIED BY :password; END IF",
                end_sessions("information_schema.processlist WHERE :is_old")
            ),
            Action::Mark => return self.mark().await.map(Some),
            Action::AwaitClients | Action::Restart | Action::Checkpoint => return Ok(None),
        };
        self.connection.query(&expand(&sql, database)).await?;
        Ok(None)
    }

    /// The standby first stops acknowledging, and then applies all that it has acknowledged.
    fn next_step_of_promotion(&self) -> Result<String, Error> {
        const FINISH: &str = "STOP SLAVE; SET sql_log_bin = 1; \
                              UPDATE mysql.fleet SET value = value + 1 WHERE name = 'timeline'; \
                              SET sql_log_bin = 0; RESET SLAVE ALL";
        let (it, received) = (&self.observed, self.observed.text("Gtid_IO_Pos"));
        if !received.bytes().all(|it| b"0123456789-,".contains(&it)) {
            return Err(Error::Protocol);
        }
        Ok(if it.text("Slave_IO_Running") != "No" {
            "STOP SLAVE IO_THREAD".to_owned()
        } else if it.text("Slave_SQL_Running") == "Yes" {
            format!("IF master_gtid_wait('{received}', 1) = 0 THEN {FINISH}; END IF")
        } else {
            format!("BEGIN NOT ATOMIC {FINISH}; END")
        })
    }

    /// The value is above that of each earlier marker, also one that is still waiting.
    async fn mark(&mut self) -> Result<u64, Error> {
        const NEXT: &str = "SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED//\
                            SELECT value + 1 AS next FROM mysql.fleet WHERE name = 'marker'";
        let connection = self.marking.insert(Connection::open(&self.keeper).await?);
        let next = connection.query(NEXT).await?.number("next");
        let next = next.ok_or(Error::Protocol)?;
        let sql = format!(
            "SET sql_log_bin = 1, lock_wait_timeout = 86400, innodb_lock_wait_timeout = 86400//\
             UPDATE mysql.fleet SET value = greatest(value, {next}) WHERE name = 'marker'"
        );
        connection.send(&sql).await.map(|()| next)
    }
}

/// None of these values comes from a user.
fn expand(sql: &str, database: &Database) -> String {
    sql.replace(":clients", CLIENTS)
        .replace(":is_old", IS_OLD)
        .replace(":standby", &format!("'{}'", database.duty.standby_name()))
        .replace(":password", &format!("'{}'", database.password.as_str()))
}

/// A session may have ended meanwhile.
fn end_sessions(from: &str) -> String {
    ignoring_errors(&format!(
        "FOR it IN (SELECT id FROM {from}) DO KILL it.id; END FOR"
    ))
}

fn ignoring_errors(sql: &str) -> String {
    format!("BEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; {sql}; END")
}
