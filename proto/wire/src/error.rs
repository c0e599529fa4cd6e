//! Decoding errors.

use std::fmt;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A decoding error, with the path of the field in which it occurred.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// Innermost name first.
    path: Vec<&'static str>,
    problem: String,
    is_invalid_value: bool,
}

impl Error {
    /// `problem` completes a sentence whose subject is the field, such as "must not be empty".
    #[cold]
    pub fn new(problem: impl Into<String>) -> Self {
        Self {
            path: Vec::new(),
            problem: problem.into(),
            is_invalid_value: false,
        }
    }

    /// A required field is absent, or a `oneof` has no known variant.
    #[must_use]
    pub fn missing() -> Self {
        Self::new("is missing")
    }

    /// The type of the field does not accept `value`.
    pub fn invalid(value: impl fmt::Debug) -> Self {
        Self {
            is_invalid_value: true,
            ..Self::new(format!("cannot be {value:?}"))
        }
    }

    /// Whether this is [`Self::invalid`]. Other errors, such as a missing field or an unknown
    /// variant, can mean that a newer version wrote the message.
    #[must_use]
    pub fn is_invalid_value(&self) -> bool {
        self.is_invalid_value
    }

    /// An enum has no variant with this number.
    #[must_use]
    pub fn unknown(number: u64) -> Self {
        Self::new(format!("has the unknown value {number}"))
    }

    pub(crate) fn malformed(reason: &str) -> Self {
        Self::new(format!("is malformed: {reason}"))
    }

    /// Adds the name of the enclosing field to the path.
    #[cold]
    #[must_use]
    pub fn in_field(mut self, name: &'static str) -> Self {
        self.path.push(name);
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path: Vec<_> = self.path.iter().rev().copied().collect();
        match path.is_empty() {
            true => write!(f, "the message {}", self.problem),
            false => write!(f, "{} {}", path.join("."), self.problem),
        }
    }
}

impl std::error::Error for Error {}
