//! A distinct type for each kind of name and id.

use std::{fmt, sync::Arc};

use derive_more::Display;
pub use fleet_storage::Digest;
use fleet_wire::{Wire, text_value};

/// An invalid name. The message is meant for users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} name {name:?} {problem}")]
pub struct InvalidName {
    pub kind: &'static str,
    pub name: String,
    pub problem: &'static str,
}

/// Implements `as_str` and `Display` for a type that wraps validated text.
macro_rules! display_as_str {
    ($type:ident) => {
        impl $type {
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}
pub(crate) use display_as_str;

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $kind:literal, $max_len:literal $(, $check:ident)?) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(Arc<str>);

        text_value!($type, |name| name.0, |text| Self::parse(text).ok());

        impl $type {
            /// Validates a name.
            pub fn parse(name: &str) -> Result<Self, InvalidName> {
                match problem(name, $max_len)$(.and_then(|_| $check(name, $max_len)))? {
                    None => Ok(Self(name.into())),
                    Some(problem) => Err(InvalidName { kind: $kind, name: name.to_owned(), problem }),
                }
            }
        }

        display_as_str!($type);

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
    };
}

name!(
    /// An app: a lowercase DNS label, because it becomes part of host names.
    AppName, "app", 63
);
name!(
    /// An environment of an app. [`crate::app::environment::check_name`] has further rules for new
    /// names.
    EnvironmentName, "environment", 31
);
name!(
    /// A service of a manifest.
    ServiceName, "service", 31
);
name!(
    /// A resource of a manifest. It can have an underscore in place of a dash.
    ResourceName, "resource", 48, problem_with_underscores
);
name!(
    /// A timer of a manifest or a crontab.
    TimerName, "timer", 63
);
name!(
    /// A balancer of a manifest: TCP or UDP ports on which the ingresses pass connections to a
    /// service.
    BalancerName, "balancer", 63
);
name!(
    /// A snapshot of an app's data (resources and volumes).
    SnapshotName, "snapshot", 63
);

fn problem(name: &str, max_len: usize) -> Option<&'static str> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    match name.chars().next() {
        None => Some("is empty"),
        Some(first) if !first.is_ascii_lowercase() => Some("must begin with a lowercase letter"),
        Some(_) if !name.chars().all(is_allowed) => {
            Some("may hold only lowercase letters, digits and dashes")
        }
        Some(_) if name.ends_with('-') => Some("must not end with a dash"),
        Some(_) if name.len() > max_len => Some("is too long"),
        Some(_) => None,
    }
}

fn problem_with_underscores(name: &str, max_len: usize) -> Option<&'static str> {
    match name.ends_with('_') {
        true => Some("must not end with an underscore"),
        false => problem(&name.replace('_', "-"), max_len),
    }
}

macro_rules! letter_id {
    ($(#[$doc:meta])* $type:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(Arc<str>);

        text_value!($type, |id| id.0, |text| Self::parse(text));

        impl $type {
            /// Returns the id of the object that the command at log index `index` creates. Indexes
            /// are unique, so ids are too.
            #[must_use]
            pub fn from_index(index: u64) -> Self {
                Self(encode($prefix, index).into())
            }

            /// The inverse of [`Self::from_index`]. It gives the order of creation without a clock.
            #[must_use]
            pub fn index(&self) -> u64 {
                let digits = self.0.bytes().skip(1).map(|letter| u128::from(letter - b'A'));
                let number = digits.fold(0, |number, digit| number * 26 + digit);
                (number * INVERSE_MULTIPLIER % ID_COUNT) as u64
            }

            /// Returns a value that sorts before every id, for range queries.
            #[must_use]
            pub fn lowest() -> Self {
                Self($prefix.to_string().into())
            }

            /// Parses an id: the prefix and 6 to 16 uppercase letters.
            #[must_use]
            pub fn parse(id: &str) -> Option<Self> {
                let letters = id.strip_prefix($prefix)?;
                let valid = (6..=16).contains(&letters.len())
                    && letters.bytes().all(|b| b.is_ascii_uppercase());
                valid.then(|| Self(id.into()))
            }
        }

        display_as_str!($type);

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

letter_id!(
    /// A release: `R` and 10 letters.
    ReleaseId, 'R'
);
letter_id!(
    /// A build: `B` and 10 letters.
    BuildId, 'B'
);

/// 26^10, the number of ids of ten letters.
const ID_COUNT: u128 = 141_167_095_653_376;
/// Odd and not a multiple of 13, hence coprime to 26^10. Multiplication by it is a bijection, so
/// indexes below 26^10 have distinct ids, and adjacent indexes have dissimilar ones.
const MULTIPLIER: u128 = 87_244_560_871_353;

/// The multiplicative inverse of [`MULTIPLIER`] modulo [`ID_COUNT`].
const INVERSE_MULTIPLIER: u128 = 41_917_120_787_081;

fn encode(prefix: char, index: u64) -> String {
    let mut rest = u128::from(index) * MULTIPLIER % ID_COUNT;
    let mut letters = ['A'; 10];
    for letter in letters.iter_mut().rev() {
        *letter = char::from(b'A' + (rest % 26) as u8);
        rest /= 26;
    }
    std::iter::once(prefix).chain(letters).collect()
}

macro_rules! number {
    ($(#[$doc:meta])* $type:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Wire, Display)]
        pub struct $type(pub u64);
    };
}

number!(
    /// A node: the log index of its registration. Ids are never reused, because that could split
    /// the Raft cluster.
    NodeId
);
number!(
    /// A frontend, a job or the process of a resource. Ids are never reused: the replacement of a
    /// frontend has a new one.
    FrontendId
);
number!(
    /// A rollout: the log index of the command that began it.
    RolloutId
);
number!(
    /// A volume. Ids are never reused, because a worker deletes a volume by its id.
    VolumeId
);
number!(
    /// A snapshot of resources and volumes. A later one has a higher id.
    SnapshotId
);
number!(
    /// A restore or verification of snapshots.
    RestoreId
);
number!(
    /// A move of data to another node.
    MoveId
);

/// The idempotency key of a client request, so that a retry takes effect once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Wire)]
pub struct RequestId(pub Arc<str>);

/// An environment of an app.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Wire, Display)]
#[display("{app}/{name}")]
pub struct EnvironmentKey {
    #[wire(1)]
    pub app: AppName,
    #[wire(2)]
    pub name: EnvironmentName,
}

impl EnvironmentKey {
    /// Returns the flags with which a suggested command acts on this environment.
    #[must_use]
    pub fn flags(&self) -> String {
        format!("-e {} -a {}", self.name, self.app)
    }
}

impl fmt::Debug for EnvironmentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A release loaded into an environment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Wire)]
pub struct LoadedKey {
    #[wire(1)]
    pub environment: EnvironmentKey,
    #[wire(2)]
    pub release: ReleaseId,
}

impl EnvironmentName {
    /// Returns a value that sorts before every name, for range queries.
    pub(crate) fn lowest() -> Self {
        Self(Arc::default())
    }
}

impl ServiceName {
    /// Returns a value that sorts before every name, for range queries.
    pub(crate) fn lowest() -> Self {
        Self(Arc::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_unique_and_have_ten_letters() {
        let ids: std::collections::BTreeSet<_> = (0..50_000).map(ReleaseId::from_index).collect();
        assert_eq!(ids.len(), 50_000);
        assert!(ids.iter().all(|id| ReleaseId::parse(id.as_str()).is_some()));
        assert!(ids.iter().all(|id| id.as_str().len() == 11));
        // The multiplier must be coprime to 26^10.
        const { assert!(!MULTIPLIER.is_multiple_of(2) && !MULTIPLIER.is_multiple_of(13)) };
        assert_eq!(ID_COUNT, 26_u128.pow(10));
    }

    #[test]
    fn invalid_app_names_are_refused() {
        for bad in ["", "Shop", "1shop", "sh op", "shop-", "../x", "shöp", "a.b"] {
            assert!(AppName::parse(bad).is_err(), "{bad:?} was accepted");
        }
        assert!(AppName::parse(&"a".repeat(64)).is_err());
        assert_eq!(AppName::parse("shop-2").unwrap().as_str(), "shop-2");
    }
}
