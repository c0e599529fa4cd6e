//! The setting `access_log`: which requests are logged.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

/// `off`, `all` or `1/N`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessLogMode {
    #[default]
    Off,
    All,
    /// A random sample of one in N requests, and all failed requests.
    OneIn(NonZeroU32),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not `off`, `all` or a ratio such as `1/100`")]
pub struct AccessLogModeError(String);

impl FromStr for AccessLogMode {
    type Err = AccessLogModeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "off" => Ok(Self::Off),
            "all" => Ok(Self::All),
            ratio => {
                let n = ratio.strip_prefix("1/").and_then(|n| n.parse().ok());
                let invalid = || AccessLogModeError(text.to_owned());
                n.map(Self::OneIn).ok_or_else(invalid)
            }
        }
    }
}

impl fmt::Display for AccessLogMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::All => f.write_str("all"),
            Self::OneIn(n) => write!(f, "1/{n}"),
        }
    }
}
