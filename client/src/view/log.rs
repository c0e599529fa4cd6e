mod output;
mod settings;

use fleet_proto::v1::{LogGroup, LogLine};
use serde::Serialize;

use super::List;
use crate::output::{Table, Time, escape};

pub(crate) use output::OutputLine;
pub(crate) use settings::LogSettingsView;

/// `log list`.
pub(crate) type LogList = List<LogGroupView>;

/// A log group: the lines of one service or of another origin, such as `build` or `timer-NAME`.
/// `environment` and `release` are empty for a group of the whole app.
#[derive(Debug, Serialize)]
pub(crate) struct LogGroupView {
    environment: String,
    release: String,
    group: String,
    /// The times of the first and the last retained line.
    first: Time,
    last: Time,
}

/// One line of `log view`.
#[derive(Debug, Serialize)]
pub(crate) struct LogLineView {
    at: Time,
    /// The log group and the frontend (`web/web-12`), or `autoscaling/SERVICE`.
    source: String,
    text: String,
}

impl From<&LogGroup> for LogGroupView {
    fn from(group: &LogGroup) -> Self {
        Self {
            environment: group.environment.clone(),
            release: group.release.clone(),
            group: group.group.clone(),
            first: Time(group.first),
            last: Time(group.last),
        }
    }
}

impl LogList {
    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("environment", |group| &group.environment)
            .column("release", |group| &group.release)
            .column("group", |group| &group.group)
            .column("first", |group| group.first)
            .column("last", |group| group.last)
            .render()
    }
}

impl From<&LogLine> for LogLineView {
    fn from(line: &LogLine) -> Self {
        Self {
            at: Time(line.at),
            source: line.source.clone(),
            text: line.text.clone(),
        }
    }
}

impl LogLineView {
    /// `2019-01-01T00:00:49Z autoscaling/web text`.
    pub(crate) fn line(&self) -> String {
        let at = self.at.to_the_second();
        escape(&format!("{at} {} {}", self.source, self.text)) + "\n"
    }
}
