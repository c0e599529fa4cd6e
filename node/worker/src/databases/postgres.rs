//! The SQL that reads and changes a PostgreSQL server.

mod connection;

use fleet_model::process::replication::{
    Duty, Settings, Stream,
    driver::{Action, Server},
};
use serde::Deserialize;

pub(super) use self::connection::Connection;
use super::{Error, unsafe_setting};

/// The sessions that a server without clients refuses. fleet's own tools use the database
/// `postgres` or the Unix socket.
const CLIENTS: &str = "pg_stat_activity WHERE datname <> 'postgres' AND client_port > 0";
/// A slot that is in use cannot be dropped. Its standby is about to stop.
const OLD_SLOTS: &str = "pg_replication_slots WHERE slot_name ~ '^fleet_standby_' AND slot_name <> :standby AND NOT active";

/// The result of `observe.sql`.
#[derive(Deserialize)]
struct Row {
    is_writable: bool,
    is_paused: bool,
    timeline: u32,
    awaited: String,
    admits: bool,
    unsafe_setting: Option<String>,
    has_clients: bool,
    has_right_slots: bool,
    stream: Option<String>,
    flushed: Option<u64>,
    lag_bytes: Option<u64>,
}

/// A replication connection has no parameters. None of these values comes from a user.
fn expand(sql: &str, duty: &Duty) -> String {
    let sql = sql
        .replace(":clients", CLIENTS)
        .replace(":old_slots", OLD_SLOTS);
    sql.replace(":standby", &format!("'{}'", duty.standby_name()))
}

pub(super) async fn observe(connection: &mut Connection, duty: &Duty) -> Result<Server, Error> {
    let json = connection
        .query(&expand(include_str!("postgres/observe.sql"), duty))
        .await?;
    let row: Row = serde_json::from_str(&json).map_err(|_| Error::Protocol)?;
    // It is written back in a command.
    if !row
        .awaited
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || it == b'_')
    {
        return Err(Error::Protocol);
    }
    Ok(Server {
        is_writable: row.is_writable,
        is_paused: row.is_paused,
        timeline: row.timeline,
        settings: Settings {
            awaited: row.awaited,
            admits: row.admits,
        },
        obstacle: row
            .unsafe_setting
            .map(|name| unsafe_setting(&name, row.is_writable)),
        has_clients: row.has_clients,
        has_right_slots: row.has_right_slots,
        stream: match row.stream.as_deref() {
            Some("live") => Stream::Live,
            Some("copying") => Stream::Copying,
            Some("broken") => Stream::Broken,
            _ => Stream::Absent,
        },
        flushed: row.flushed,
        lag_bytes: row.lag_bytes,
    })
}

/// Returns when the server has written and flushed a small file, or has failed to, as on a full volume.
/// A commit would wait for the standby, and would make an idle database archive a segment each minute.
pub(super) async fn probe(connection: &mut Connection) -> Result<(), Error> {
    const SQL: &str = "COPY (SELECT WHERE false) TO PROGRAM \
                       'echo | dd of=../control/probe conv=notrunc,fsync 2>/dev/null || true'";
    connection.query(SQL).await.map(drop)
}

/// Returns the result if it is a position in the WAL.
pub(super) async fn perform(
    connection: &mut Connection,
    duty: &Duty,
    action: &Action,
) -> Result<Option<u64>, Error> {
    let sql = match action {
        // The server writes the files. The agent is root, and must not follow links in a volume.
        Action::Configure(Settings { awaited, admits }) => &format!(
            "COPY (SELECT WHERE false) TO PROGRAM 'sh ../control/set \"{awaited}\" {admits}'; \
             SELECT pg_reload_conf()"
        ),
        Action::AwaitClients => return Ok(None),
        Action::DropClients => "SELECT pg_terminate_backend(pid) FROM :clients",
        Action::Restart => "SELECT pg_wal_replay_resume()",
        Action::Promote => "SELECT pg_promote(true, 1)",
        Action::SetSlots => {
            "SELECT pg_drop_replication_slot(slot_name) FROM :old_slots; \
             SELECT pg_create_physical_replication_slot(:standby, true) WHERE :standby <> '' \
             AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = :standby)"
        }
        Action::Checkpoint => "CHECKPOINT",
        // Only a transaction that has written WAL flushes it.
        Action::Mark => {
            "BEGIN; SET LOCAL synchronous_commit = local; \
             SELECT pg_logical_emit_message(true, 'fleet', ''); COMMIT; \
             SELECT pg_current_wal_flush_lsn() - '0/0'"
        }
    };
    Ok(connection.query(&expand(sql, duty)).await?.parse().ok())
}
