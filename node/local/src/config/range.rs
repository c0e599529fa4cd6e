//! A range `first-last` of ports or user ids.

use std::fmt;
use std::str::FromStr;

/// An inclusive, non-empty range of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    first: u32,
    last: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    #[error("{0:?} is not of the form first-last")]
    Malformed(String),
    #[error("{0:?} is empty: its first number is greater than its last")]
    Empty(String),
}

impl Range {
    pub const fn new(first: u32, last: u32) -> Self {
        assert!(first <= last, "a range holds at least one number");
        Self { first, last }
    }

    pub fn first(self) -> u32 {
        self.first
    }

    pub fn last(self) -> u32 {
        self.last
    }

    pub fn count(self) -> u64 {
        u64::from(self.last - self.first) + 1
    }

    /// Returns every value once, starting at the offset `key` modulo the count and wrapping around.
    /// A caller that takes the first free value and uses increasing keys thus does not immediately
    /// reuse a value that was just freed.
    pub fn rotated_by_key(self, key: u64) -> impl Iterator<Item = u32> {
        let len = self.count();
        (0..len).map(move |step| {
            let offset = (key % len + step) % len;
            // The offset is below `len`, which is at most 2^32.
            self.first + u32::try_from(offset).unwrap_or_default()
        })
    }
}

impl FromStr for Range {
    type Err = RangeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let malformed = || RangeError::Malformed(text.to_owned());
        let (first, last) = text.split_once('-').ok_or_else(malformed)?;
        let first: u32 = first.trim().parse().map_err(|_| malformed())?;
        let last: u32 = last.trim().parse().map_err(|_| malformed())?;
        if first > last {
            return Err(RangeError::Empty(text.to_owned()));
        }
        Ok(Self { first, last })
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}
