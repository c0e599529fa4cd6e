//! Inserts numbered rows with psql, and records those that PostgreSQL has acknowledged.
//!
//! Like most apps, a writer has no timeout. It reconnects only when its connection is closed.

use std::{
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

use crate::images::DEADLINE;

const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const CONNECT_INTERVAL: Duration = Duration::from_millis(250);

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

struct Row {
    id: u64,
    writer: usize,
    sent: Instant,
    acknowledged: Instant,
}

/// They stop when this is dropped.
pub struct Writers {
    rows: Arc<watch::Sender<Vec<Row>>>,
    _tasks: JoinSet<()>,
}

impl Writers {
    /// Each function returns psql with the URL for one writer, or `None` while it has none.
    pub(super) fn start(
        clients: impl Iterator<Item = impl Fn() -> Option<Command> + Send + 'static>,
    ) -> Self {
        let (rows, mut tasks) = (Arc::new(watch::Sender::default()), JoinSet::new());
        for (writer, client) in clients.enumerate() {
            let rows = rows.clone();
            tasks.spawn(async move {
                let mut ticks = interval(CONNECT_INTERVAL);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                loop {
                    ticks.tick().await;
                    if let Some(psql) = client() {
                        drop(write(psql, writer, &rows).await);
                    }
                }
            });
        }
        Self {
            rows,
            _tasks: tasks,
        }
    }

    pub fn acknowledged(&self) -> Vec<u64> {
        self.rows.borrow().iter().map(|row| row.id).collect()
    }

    /// Waits until `count` rows that a writer sends from now on are acknowledged.
    pub async fn progress(&self, writer: usize, count: usize) -> Result<()> {
        let (start, known) = (Instant::now(), self.rows.borrow().len());
        let is_new = |row: &&Row| row.writer == writer && row.sent >= start;
        let mut rows = self.rows.subscribe();
        let written = rows.wait_for(|rows| rows[known..].iter().filter(is_new).count() >= count);
        timeout(DEADLINE, written)
            .await
            .with_context(|| format!("writer {writer} makes no progress"))??;
        Ok(())
    }

    /// Returns the longest time between two acknowledgements for a writer that ended after `start`.
    pub fn longest_pause(&self, writer: usize, start: Instant) -> Duration {
        let rows = self.rows.borrow();
        let times = || {
            rows.iter()
                .filter(|row| row.writer == writer)
                .map(|row| row.acknowledged)
        };
        let pauses = times()
            .zip(times().skip(1))
            .filter(|(_, end)| *end >= start);
        pauses
            .map(|(begin, end)| end - begin)
            .max()
            .unwrap_or_default()
    }
}

/// Writes until the first error.
async fn write(mut psql: Command, writer: usize, rows: &watch::Sender<Vec<Row>>) -> Result<()> {
    psql.args(["--no-psqlrc", "--no-password", "--set=ON_ERROR_STOP=1"]);
    psql.stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = tokio::process::Command::from(psql)
        .kill_on_drop(true)
        .spawn()?;
    let (mut input, output) = child
        .stdin
        .take()
        .zip(child.stdout.take())
        .context("no pipes")?;
    let (mut lines, mut ticks) = (BufReader::new(output).lines(), interval(WRITE_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (id, sent) = (NEXT_ID.fetch_add(1, Ordering::Relaxed), Instant::now());
        input
            .write_all(format!("INSERT INTO numbers VALUES ({id});\n").as_bytes())
            .await?;
        // The server sends this after the commit.
        ensure!(lines.next_line().await?.as_deref() == Some("INSERT 0 1"));
        rows.send_modify(|rows| {
            rows.push(Row {
                id,
                writer,
                sent,
                acknowledged: Instant::now(),
            })
        });
    }
}
