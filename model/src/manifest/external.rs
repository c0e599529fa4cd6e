//! `scale.targets.external`: a number that the app provides for autoscaling, such as the length of
//! a queue.

use fleet_wire::Wire;

use super::Run;
use crate::ids::ResourceName;

/// Where the number comes from. [`super::Targets::external`] is its target.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ExternalMetric {
    #[wire(flatten)]
    pub source: MetricSource,
    /// The target applies to the number itself (`value`) instead of its share per frontend
    /// (`averageValue`).
    #[wire(3)]
    pub is_absolute: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum MetricSource {
    /// Runs in a frontend of the service and prints the number.
    #[wire(1)]
    Command(Run),
    /// An absolute URL, or a path on a frontend of the service. The response body is the number.
    #[wire(2)]
    Url(String),
    /// Redis commands or SQL, which run in a resource. The numbers that they return are added up.
    #[wire(4)]
    Query {
        #[wire(1)]
        resource: ResourceName,
        #[wire(2)]
        query: String,
    },
}

/// The largest value or target. Larger values could overflow when the autoscaler sums them over
/// time.
pub const MAX_EXTERNAL_VALUE: u64 = 1_000_000_000;

/// Parses a decimal number whose whole part is 0 to [`MAX_EXTERNAL_VALUE`] into thousandths.
/// Further decimal places are dropped.
#[must_use]
pub fn parse_thousandths(text: &str) -> Option<u64> {
    let text = text.trim();
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut digits = whole.bytes().chain(fraction.bytes());
    if !digits.all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let whole: u64 = whole.parse().ok().filter(|n| *n <= MAX_EXTERNAL_VALUE)?;
    let fraction: u64 = format!("{fraction:0<3.3}").parse().ok()?;
    Some(whole * 1000 + fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_decimal_numbers_are_accepted() {
        for (text, expected) in [
            ("0", 0),
            ("42\n", 42_000),
            (" 1.5\r\n", 1_500),
            ("0.0019", 1),
            ("7.", 7_000),
            ("1000000000", 1_000_000_000_000),
        ] {
            assert_eq!(parse_thousandths(text), Some(expected), "{text:?}");
        }
        for text in [
            "",
            ".",
            "-1",
            "+1",
            "1e3",
            "NaN",
            "1 2",
            "1.2.3",
            "1000000001",
        ] {
            assert_eq!(parse_thousandths(text), None, "{text:?}");
        }
    }
}
