//! `logs`, `log` and `env logs`.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use fleet_proto::v1::{Instant, PointInTime};
use jiff::{Timestamp, civil::DateTime, fmt::strtime, tz::Offset};

use super::units::{duration, size_or_off};

#[derive(Debug, Subcommand)]
pub enum LogVerb {
    /// List the log groups
    List {
        /// Only those of one environment
        #[arg(value_name = "ENV")]
        environment: Option<String>,
        /// Only those of one release
        release: Option<String>,
    },
    /// Show the lines of one group
    View(ViewArgs),
}

#[derive(Debug, Args)]
pub struct ViewArgs {
    /// ENV RELEASE GROUP; the environment can be given with -e instead
    #[arg(num_args = 2..=3, required = true, value_names = ["ENV", "RELEASE", "GROUP"])]
    pub words: Vec<String>,
    /// Start at this time; default: 24 hours ago
    #[arg(long, value_name = "YYYY-MM-DDTHH:MM:SS+ZZZZ", value_parser = timestamp)]
    pub start_time: Option<Timestamp>,
    /// Stop at this time
    #[arg(long, value_name = "YYYY-MM-DDTHH:MM:SS+ZZZZ", value_parser = timestamp, conflicts_with = "follow")]
    pub end_time: Option<Timestamp>,
    /// Keep printing new lines
    #[arg(short, long)]
    pub follow: bool,
}

#[derive(Debug, Args)]
pub struct LogsArgs {
    /// Only this service, frontend, job or log group
    #[arg(value_name = "SERVICE|FRONTEND")]
    pub target: Option<String>,
    /// Only this service
    #[arg(short, long, conflicts_with = "target")]
    pub service: Option<String>,
    /// Keep printing new lines
    #[arg(short, long)]
    pub follow: bool,
    /// Start at this time: 10m, 2d or 2026-01-31T13:00:00Z
    #[arg(long, value_name = "TIME", value_parser = log_time)]
    pub since: Option<LogTime>,
    /// Stop at this time
    #[arg(long, value_name = "TIME", value_parser = log_time, conflicts_with = "follow")]
    pub until: Option<LogTime>,
    /// Start at the last N matching lines
    #[arg(long, value_name = "N")]
    pub tail: Option<u32>,
    /// Only lines that match this regular expression
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    pub grep: Option<String>,
    /// Only lines that contain this text
    #[arg(
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with = "grep"
    )]
    pub filter: Option<String>,
    /// Only this release
    #[arg(long)]
    pub release: Option<String>,
    // The next two options are accepted for scripts written for Convox, a platform whose commands
    // fleet accepts. Both select the default behaviour of fleet.
    #[arg(long, hide = true, conflicts_with = "follow")]
    pub no_follow: bool,
    #[arg(long, hide = true)]
    pub allow_previous: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("collector").multiple(true))]
pub struct LogSettingsArgs {
    #[arg(value_name = "ENV")]
    pub environment: String,
    /// Delete lines older than this, such as 12h or 7d
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub keep: Option<Duration>,
    /// Limit the compressed size on each node, such as 500M or 1G
    #[arg(long, value_parser = size_or_off)]
    pub size: Option<u64>,
    /// Forward to syslog: tcp://HOST[:PORT], tls://HOST[:PORT] or OFF
    #[arg(long, value_name = "URL", group = "collector")]
    pub syslog: Option<String>,
    /// Forward to an OTLP/HTTP collector: its http or https URL, or OFF
    #[arg(long, value_name = "URL", group = "collector")]
    pub otlp: Option<String>,
    /// Send this header to the OTLP collector; @FILE reads one header per line
    #[arg(long, value_name = "NAME=VALUE", requires = "otlp")]
    pub otlp_header: Vec<String>,
    /// Verify the collector with these CA certificates (PEM)
    #[arg(long, value_name = "FILE", requires = "collector")]
    pub ca_file: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub enum LogTime {
    Ago(Duration),
    At(Timestamp),
}

impl LogTime {
    pub(crate) fn instant(self, now_ms: u64) -> Instant {
        let unix_ms = match self {
            Self::Ago(span) => u128::from(now_ms)
                .saturating_sub(span.as_millis())
                .try_into(),
            Self::At(time) => time.as_millisecond().try_into(),
        };
        Instant {
            unix_ms: unix_ms.unwrap_or(0),
        }
    }
}

pub(super) fn log_time(text: &str) -> Result<LogTime, &'static str> {
    let utc = || {
        Offset::UTC
            .to_timestamp(text.parse::<DateTime>().ok()?)
            .ok()
    };
    let absolute = timestamp(text).ok().or_else(utc).map(LogTime::At);
    let time = absolute.or_else(|| duration(text).ok().map(LogTime::Ago));
    time.ok_or("expected a time such as 10m, 2d or 2026-01-31T13:00:00Z")
}

/// Unlike for logs, a time needs its offset, because a wrong guess would restore the wrong data.
pub(super) fn point_in_time(text: &str) -> Result<PointInTime, &'static str> {
    if text == "latest" {
        return Ok(PointInTime { time: None });
    }
    let time = timestamp(text)
        .ok()
        .map(LogTime::At)
        .or_else(|| duration(text).ok().map(LogTime::Ago));
    let time = time.ok_or("expected a time with its offset such as 2026-01-31T13:00:00Z, an age such as 10m, or latest")?;
    Ok(PointInTime {
        time: Some(time.instant(Timestamp::now().as_millisecond().unsigned_abs())),
    })
}

/// Parses a time with an offset such as `+0000`, or in RFC 3339.
fn timestamp(text: &str) -> Result<Timestamp, String> {
    strtime::parse("%Y-%m-%dT%H:%M:%S%z", text)
        .and_then(|parsed| parsed.to_timestamp())
        .or_else(|_| text.parse())
        .map_err(|_| "expected a time such as 2026-01-31T13:00:00+0000".to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn timestamps_need_an_offset() {
        let noon = timestamp("2026-01-31T12:00:00+0000").unwrap();
        assert_eq!(timestamp("2026-01-31T13:00:00+0100").unwrap(), noon);
        assert_eq!(timestamp("2026-01-31T12:00:00Z").unwrap(), noon);
        assert_eq!(timestamp("2026-01-31T10:30:00-01:30").unwrap(), noon);
        for bad in ["", "yesterday", "2026-01-31", "2026-01-31T12:00:00"] {
            assert!(timestamp(bad).is_err(), "{bad}");
        }
    }
}
