//! The values of options that are durations or sizes.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Parses a duration such as `90s`, `1h30m` or `7d`.
pub(super) fn duration(text: &str) -> Result<Duration, &'static str> {
    text.parse::<Span>()
        .and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()))
        .and_then(Duration::try_from)
        .map_err(|_| "expected a duration such as 90s, 1h30m or 7d")
}

/// Also takes a number as seconds. Not for ages and lifetimes, where `7` could mean days.
pub(super) fn duration_or_seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().map(Duration::from_secs);
    seconds.or_else(|_| duration(text))
}

/// Parses a timeout or an interval.
pub(super) fn timeout(text: &str) -> Result<Duration, &'static str> {
    let timeout = duration_or_seconds(text)?;
    let range = Duration::from_millis(1)..=Duration::from_hours(168);
    Some(timeout)
        .filter(|it| range.contains(it))
        .ok_or("must be between 1ms and 168h")
}

pub(super) fn mute(text: &str) -> Result<Duration, &'static str> {
    let range = Duration::from_millis(1)..=Duration::from_hours(30 * 24);
    Some(duration_or_seconds(text)?)
        .filter(|it| range.contains(it))
        .ok_or("must be between 1ms and 30d")
}

/// Parses a limit in bytes. The API represents OFF as 0.
pub(super) fn size_or_off(text: &str) -> Result<u64, &'static str> {
    if text.eq_ignore_ascii_case("OFF") {
        return Ok(0);
    }
    fleet_manifest::size::parse(text)
        .filter(|bytes| *bytes > 0)
        .ok_or("expected a size such as 500K, 10M or 2G")
}

/// A unit is required, because `options.storage` counts in GiB and other sizes in bytes.
pub(super) fn size_with_unit(text: &str) -> Result<u64, &'static str> {
    fleet_manifest::size::parse(text)
        .filter(|_| text.ends_with(char::is_alphabetic))
        .ok_or("expected a size with a unit, such as 512Mi or 20Gi")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_option_takes_the_same_durations() {
        for parse in [duration, duration_or_seconds, timeout] {
            for (text, millis) in [("500ms", 500), ("1h30m", 5_400_000), ("1d", 86_400_000)] {
                assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
            }
            for bad in ["", "s", "-1", "-1s", "1x", "99999999999999999999"] {
                assert!(parse(bad).is_err(), "{bad}");
            }
        }
        assert_eq!(timeout("90"), Ok(Duration::from_secs(90)));
        assert!(duration("90").is_err() && timeout("0").is_err() && timeout("200h").is_err());
    }

    #[test]
    fn every_option_takes_the_same_sizes() {
        for parse in [size_or_off, size_with_unit] {
            assert_eq!(["200Mi", "200M", "200mb"].map(parse), [Ok(200 << 20); 3]);
        }
        assert_eq!(["off", "512"].map(size_or_off), [Ok(0), Ok(512)]);
        assert!(size_or_off("0").is_err() && size_with_unit("512").is_err());
    }
}
