//! The standby and the archive of a PostgreSQL resource.

use fleet_proto::v1::{Archive, Replication};
use serde::Serialize;

use crate::output::{Block, Table, Time};

#[derive(Debug, Serialize)]
pub(super) struct ReplicationView {
    resource: String,
    protected: bool,
    reason: String,
    primary: String,
    pub(super) standby: String,
    standby_process: String,
    in_sync: bool,
    lag_bytes: Option<u64>,
    failovers: Vec<FailoverView>,
}

#[derive(Debug, Serialize)]
struct FailoverView {
    at: Time,
    from: String,
    to: String,
    reason: String,
}

impl From<Replication> for ReplicationView {
    fn from(it: Replication) -> Self {
        let failovers = it.failovers.into_iter().map(|it| FailoverView {
            at: Time(it.at),
            from: it.from,
            to: it.to,
            reason: it.reason,
        });
        Self {
            resource: it.resource,
            protected: it.protected,
            reason: it.reason,
            primary: it.primary,
            standby: it.standby,
            standby_process: it.standby_process,
            in_sync: it.in_sync,
            lag_bytes: it.lag_bytes,
            failovers: failovers.collect(),
        }
    }
}

impl ReplicationView {
    pub(super) fn add_rows(&self, block: &mut Block) {
        block.row(
            "Protected",
            if self.protected {
                "yes".to_owned()
            } else {
                format!("NO: {}", self.reason)
            },
        );
        block.row("Primary", &self.primary);
        block.row("Standby", self.standby());
        block.row("Lag", self.lag());
        for FailoverView {
            at,
            from,
            to,
            reason,
        } in self.failovers.iter().rev()
        {
            block.row(
                "Fail-over",
                format!("{} from {from} to {to}: {reason}", at.to_the_second()),
            );
        }
    }

    /// Lists databases, each with the name of its environment.
    pub(super) fn table(rows: &[(String, &Self)], now_ms: u64) -> String {
        let table = Table::plain(rows)
            .column("DATABASE", |(place, it)| format!("{place}/{}", it.resource))
            .column(
                "PROTECTED",
                |(_, it)| if it.protected { "yes" } else { "NO" },
            )
            .column("PRIMARY", |(_, it)| it.primary.clone())
            .column("STANDBY", |(_, it)| it.standby())
            .column("LAG", |(_, it)| it.lag())
            .column("LAST FAIL-OVER", |(_, it)| {
                it.failovers
                    .last()
                    .map_or("-".to_owned(), |it| it.at.ago(now_ms))
            });
        table.render_below("\n")
    }

    fn standby(&self) -> String {
        match (self.standby.as_str(), self.in_sync) {
            ("", _) => "none".to_owned(),
            (node, true) => format!("{node} (in sync)"),
            (node, false) => format!("{node} (not in sync)"),
        }
    }

    fn lag(&self) -> String {
        self.lag_bytes.map_or("-".to_owned(), |bytes| {
            indicatif::HumanBytes(bytes).to_string()
        })
    }
}

#[derive(Debug, Serialize)]
pub(super) struct ArchiveView {
    periods: Vec<PeriodView>,
    failure: String,
}

#[derive(Debug, Serialize)]
struct PeriodView {
    from: Time,
    until: Time,
}

impl From<Archive> for ArchiveView {
    fn from(it: Archive) -> Self {
        let periods = it.periods.iter().map(|it| PeriodView {
            from: Time(it.from),
            until: Time(it.until),
        });
        Self {
            periods: periods.collect(),
            failure: it.failure,
        }
    }
}

impl ArchiveView {
    pub(super) fn add_rows(&self, block: &mut Block) {
        for PeriodView { from, until } in &self.periods {
            let until = until.0.map_or("now".to_owned(), |_| until.to_the_second());
            block.row(
                "Restorable",
                format!("from {} until {until}", from.to_the_second()),
            );
        }
        if self.periods.is_empty() {
            block.row(
                "Restorable",
                "to no time yet: the first base backup is not complete",
            );
        }
        block.optional_row("Archive error", &self.failure);
    }
}
