//! The values of options that are durations or sizes.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

use super::off::is_off;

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

/// Parses a duration for a setting that counts seconds.
pub(super) fn seconds(text: &str) -> Result<u32, &'static str> {
    let span = duration_or_seconds(text)?;
    let seconds = u32::try_from(span.as_secs()).or(Err("is too long"))?;
    Some(seconds)
        .filter(|_| span.subsec_nanos() == 0)
        .ok_or("must be a whole number of seconds")
}

/// The API represents off as 0.
pub(super) fn seconds_or_off(text: &str) -> Result<u32, &'static str> {
    if is_off(text) { Ok(0) } else { seconds(text) }
}

/// Parses a retention. A number alone counts days.
pub(super) fn days(text: &str) -> Result<u32, &'static str> {
    const DAY: u32 = 24 * 60 * 60;
    let whole_days = || seconds(text).ok().filter(|it| it % DAY == 0);
    let days = text.parse().ok().or_else(|| Some(whole_days()? / DAY));
    days.filter(|it| (1..=1_000).contains(it))
        .ok_or("expected whole days, from 1d to 1000d")
}

/// Parses an amount of memory into MiB, which is also what a number alone counts.
pub(super) fn mebibytes<T: TryFrom<u64>>(text: &str) -> Result<T, &'static str> {
    let with_unit = || size_with_unit(text).map(|bytes| bytes.div_ceil(1 << 20));
    let mebibytes = text.parse().or_else(|_| with_unit())?;
    T::try_from(mebibytes).or(Err("is too large"))
}

/// Parses a count, for which the API represents off as 0.
pub(super) fn count_or_off(text: &str) -> Result<u32, &'static str> {
    let count = if is_off(text) { Ok(0) } else { text.parse() };
    count.or(Err("expected a number, or off"))
}

/// Parses a limit. The API represents off as 0.
pub(super) fn positive_or_off(text: &str) -> Result<u32, &'static str> {
    if is_off(text) {
        return Ok(0);
    }
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or("expected a positive number, or off")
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

/// Parses a limit in bytes. The API represents off as 0.
pub(super) fn size_or_off(text: &str) -> Result<u64, &'static str> {
    if is_off(text) {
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
    fn a_number_alone_keeps_the_unit_of_its_option() {
        assert_eq!(["300", "5m", "0"].map(seconds), [Ok(300), Ok(300), Ok(0)]);
        assert_eq!(["Off", "2m"].map(seconds_or_off), [Ok(0), Ok(120)]);
        assert_eq!(["14", "14d", "336h"].map(days), [Ok(14); 3]);
        assert_eq!(["2048", "2G", "2048Mi"].map(mebibytes), [Ok(2048_u32); 3]);
        for bad in ["500ms", "1500ms", "off", "4294967296", "-1"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
        for bad in ["0", "0d", "36h", "1001", "1001d", "86400"] {
            assert!(days(bad).is_err(), "{bad}");
        }
        for bad in ["", "1.5", "2X", "4096T"] {
            assert!(mebibytes::<u32>(bad).is_err(), "{bad}");
        }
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
