//! `logs`, `log` and `env logs`.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use fleet_proto::v1::{Instant, PointInTime};
use jiff::{
    Timestamp, ZonedDateTime,
    civil::{DateTime, Time},
    fmt::strtime,
    tz::Offset,
};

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
    /// Start at this time: 10m, 2d or 2026-01-31T13:00:00Z; default: 24 hours ago
    #[arg(long, value_name = "TIME", value_parser = log_time)]
    pub start_time: Option<LogTime>,
    /// Stop at this time
    #[arg(long, value_name = "TIME", value_parser = log_time, conflicts_with = "follow")]
    pub end_time: Option<LogTime>,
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
    /// Forward to syslog: tcp://HOST[:PORT], tls://HOST[:PORT] or off
    #[arg(long, value_name = "URL|off", group = "collector")]
    pub syslog: Option<String>,
    /// Forward to an OTLP/HTTP collector: its http or https URL, or off
    #[arg(long, value_name = "URL|off", group = "collector")]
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
    /// An age that is written like a time of day, such as `14:30:00`.
    AmbiguousAgo(Duration),
    At(Timestamp),
}

impl LogTime {
    pub(crate) fn instant(self, now_ms: u64) -> Instant {
        let unix_ms = match self {
            Self::Ago(span) | Self::AmbiguousAgo(span) => u128::from(now_ms)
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
    let ago = if text.contains(':') {
        LogTime::AmbiguousAgo
    } else {
        LogTime::Ago
    };
    let time = absolute.or_else(|| duration(text).ok().map(ago));
    time.ok_or("expected a time such as 10m, 2d or 2026-01-31T13:00:00Z")
}

/// Unlike for logs, a time needs its offset, because a wrong guess would restore the wrong data.
pub(super) fn point_in_time(text: &str) -> Result<PointInTime, String> {
    if text == "latest" {
        return Ok(PointInTime { time: None });
    }
    let now = ZonedDateTime::now();
    let age = duration(text).ok().filter(|_| !text.contains(':'));
    let time = timestamp(text)
        .ok()
        .map(LogTime::At)
        .or(age.map(LogTime::Ago));
    let time = time.ok_or_else(|| match full_form(text, &now) {
        Some(full) => format!("a time needs its date and offset; in this machine's time zone, it is {full}"),
        None => "expected a time with its offset such as 2026-01-31T13:00:00Z, an age such as 10m, or latest".to_owned(),
    })?;
    Ok(PointInTime {
        time: Some(time.instant(now.timestamp().as_millisecond().unsigned_abs())),
    })
}

/// Completes a local time. A time of day is the last one before `now`.
fn full_form(text: &str, now: &ZonedDateTime) -> Option<String> {
    let local = text.parse::<DateTime>().ok().or_else(|| {
        // `9:30` lacks the zero.
        let time: Time = text
            .parse()
            .or_else(|_| format!("0{text}").parse())
            .ok()
            .filter(|_| text.contains(':'))?;
        let day = if time <= now.time() {
            now.date()
        } else {
            now.date().yesterday().ok()?
        };
        Some(day.to_datetime(time))
    })?;
    Some(
        local
            .to_zoned_datetime(now.time_zone().clone())
            .ok()?
            .strftime("%FT%T%.f%:z")
            .to_string(),
    )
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
    fn a_restore_refuses_a_local_time_and_suggests_its_full_form() {
        let now: ZonedDateTime = "2026-01-31T15:00:00+01:00[+01:00]".parse().unwrap();
        for (text, full) in [
            ("14:30:00", "2026-01-31T14:30:00+01:00"),
            ("9:30", "2026-01-31T09:30:00+01:00"),
            ("23:59", "2026-01-30T23:59:00+01:00"),
            ("2026-01-02 03:04:05.6", "2026-01-02T03:04:05.6+01:00"),
            ("2026-01-02", "2026-01-02T00:00:00+01:00"),
        ] {
            assert!(
                point_in_time(text).unwrap_err().contains("it is 20"),
                "{text}"
            );
            assert_eq!(full_form(text, &now).unwrap(), full);
            assert!(point_in_time(full).is_ok(), "{full}");
        }
        for bad in ["1d 14:30:00", "48:00:00", "2:30pm", "1430", "14h30", ""] {
            assert!(point_in_time(bad).is_err(), "{bad}");
        }
        for good in [
            "10m",
            "1h30m",
            "2026-01-31 13:00:00+01",
            "2026-01-31T13:00Z",
            "latest",
        ] {
            assert!(point_in_time(good).is_ok(), "{good}");
        }
    }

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
