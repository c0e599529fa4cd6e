//! Formats of points in time.

use std::fmt;

use fleet_proto::v1::Instant;
use jiff::fmt::friendly::{Designator, Spacing, SpanPrinter};
use jiff::{Span, SpanRound, Timestamp, Unit};
use serde::{Serialize, Serializer};

/// An optional point in time. If it is absent, it is empty in text and `null` in JSON.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Time(pub(crate) Option<Instant>);

/// Formats as `2015-06-09 01:50:25+00:00`, the format of tables.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.format("%Y-%m-%d %H:%M:%S+00:00"))
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0
            .map(|_| self.to_the_millisecond())
            .serialize(serializer)
    }
}

/// Formats a duration as it is typed: `1d`, `12h`, `1m30s`.
pub(crate) fn duration(seconds: u64) -> String {
    let in_days = SpanRound::new().largest(Unit::Day).days_are_24_hours();
    let span = Span::try_from(std::time::Duration::from_secs(seconds));
    let printer = SpanPrinter::new().designator(Designator::Compact);
    match span.and_then(|span| span.round(in_days)) {
        Ok(span) => printer.spacing(Spacing::None).span_to_string(&span),
        Err(_) => format!("{seconds}s"),
    }
}

impl Time {
    /// Formats as `2019-01-01T00:00:49Z`.
    pub(crate) fn to_the_second(self) -> String {
        self.format("%Y-%m-%dT%H:%M:%SZ")
    }

    /// Formats as `2019-01-01T00:00:49.120Z`.
    pub(crate) fn to_the_millisecond(self) -> String {
        self.format("%Y-%m-%dT%H:%M:%S%.3fZ")
    }

    /// By the clock of this machine. An absent time is not.
    pub(crate) fn is_in_the_future(self) -> bool {
        let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
        self.0.is_some_and(|at| at.unix_ms > now)
    }

    /// Formats as `5 minutes ago`. A future time, which clock skew can cause, is shown as `now`.
    pub(crate) fn ago(self, now_ms: u64) -> String {
        let Some(at) = self.0 else {
            return String::new();
        };
        let (count, unit) = match now_ms.saturating_sub(at.unix_ms) / 1_000 {
            0 => return "now".to_owned(),
            s if s < 60 => (s, "second"),
            s if s < 3_600 => (s / 60, "minute"),
            s if s < 86_400 => (s / 3_600, "hour"),
            s if s < 86_400 * 30 => (s / 86_400, "day"),
            s if s < 86_400 * 365 => (s / (86_400 * 30), "month"),
            s => (s / (86_400 * 365), "year"),
        };
        let plural = if count == 1 { "" } else { "s" };
        format!("{count} {unit}{plural} ago")
    }

    /// Returns the duration as `7s`, `1m12s` or `2h3m`, or nothing unless both times are present.
    pub(crate) fn duration_until(self, end: Self) -> String {
        let Some((start, end)) = self.0.zip(end.0) else {
            return String::new();
        };
        let seconds = end.unix_ms.saturating_sub(start.unix_ms) / 1_000;
        match (seconds / 3_600, seconds / 60 % 60, seconds % 60) {
            (0, 0, seconds) => format!("{seconds}s"),
            (0, minutes, seconds) => format!("{minutes}m{seconds}s"),
            (hours, minutes, _) => format!("{hours}h{minutes}m"),
        }
    }

    fn format(self, layout: &str) -> String {
        let millis = self.0.and_then(|at| i64::try_from(at.unix_ms).ok());
        let time = millis.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        time.map_or_else(String::new, |time| time.strftime(layout).to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(unix_ms: u64) -> Time {
        Time(Some(Instant { unix_ms }))
    }

    #[test]
    fn formats_absolute_times() {
        let time = at(1_433_814_625_120);
        assert_eq!(time.to_string(), "2015-06-09 01:50:25+00:00");
        assert_eq!(time.to_the_second(), "2015-06-09T01:50:25Z");
        assert_eq!(serde_json::json!(time), "2015-06-09T01:50:25.120Z");
        assert!(serde_json::json!(Time(None)).is_null());
        assert_eq!(Time(None).to_string(), "");
        assert_eq!(at(u64::MAX).to_string(), "");
    }

    #[test]
    fn formats_durations() {
        let after = |seconds: u64| at(5_000).duration_until(at(5_000 + seconds * 1_000));
        assert_eq!(after(7), "7s");
        assert_eq!(after(72), "1m12s");
        assert_eq!(after(7_390), "2h3m");
        assert_eq!(at(5_000).duration_until(at(4_000)), "0s");
        assert_eq!(Time(None).duration_until(at(4_000)), "");
    }

    #[test]
    fn formats_durations_as_they_are_typed() {
        let seconds = [0, 90, 43_200, 129_600, 86_400_000];
        assert_eq!(
            seconds.map(duration),
            ["0s", "1m30s", "12h", "1d12h", "1000d"]
        );
    }

    #[test]
    fn formats_relative_times() {
        let ago = |seconds: u64| at(0).ago(seconds * 1_000);
        assert_eq!(ago(0), "now");
        assert_eq!(ago(1), "1 second ago");
        assert_eq!(ago(119), "1 minute ago");
        assert_eq!(ago(300), "5 minutes ago");
        assert_eq!(ago(86_400 * 2), "2 days ago");
        assert_eq!(at(5_000).ago(0), "now");
    }
}
