//! Rejections: why a command had no effect.

mod remedy;
mod suggest;

use std::fmt;

use fleet_wire::Wire;
use strum::{IntoStaticStr, VariantArray};

pub use self::remedy::Remedy;
use self::suggest::nearest;

/// The reason why a command had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Wire)]
#[error("{message}")]
pub struct Rejection {
    #[wire(1)]
    pub code: Code,
    /// One sentence without a full stop.
    #[wire(2, unhashed)]
    pub message: String,
    /// The remedy, usually a command to type.
    #[wire(3, unhashed)]
    pub hint: Option<String>,
    /// Similar names, or all matches of an ambiguous reference.
    #[wire(4, unhashed)]
    pub candidates: Vec<String>,
    /// The commands in the hint that a program can offer. No program reads the hint.
    #[wire(5, unhashed)]
    pub remedies: Vec<Remedy>,
}

impl Rejection {
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            hint: None,
            candidates: Vec::new(),
            remedies: Vec::new(),
        }
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self.remedies.clear();
        self
    }

    /// Sets the hint to `advice`, which may be empty, followed by the command of the remedy.
    #[must_use]
    pub fn remedy(mut self, advice: &str, remedy: Remedy) -> Self {
        let separator = if advice.is_empty() { "" } else { ": " };
        self.hint = Some(format!("{advice}{separator}{remedy}"));
        self.remedies = vec![remedy];
        self
    }

    #[must_use]
    pub fn candidates(mut self, candidates: Vec<String>) -> Self {
        self.candidates = candidates;
        self
    }

    pub(crate) fn hint_if_none(mut self, hint: String) -> Self {
        self.hint.get_or_insert(hint);
        self
    }

    /// Rejects an unknown name and suggests similar ones. For example, with `release of shop` as
    /// `kind`, the message is `there is no release "8ef9d2f" of shop`.
    pub fn unknown<'a>(
        code: Code,
        kind: &str,
        requested: &str,
        existing: impl Iterator<Item = &'a str>,
    ) -> Self {
        let candidates = nearest(requested, existing);
        let message = match kind.split_once(" of ") {
            Some((kind, whole)) => format!("there is no {kind} {requested:?} of {whole}"),
            None => format!("there is no {kind} {requested:?}"),
        };
        let rejection = Self::new(code, message);
        match candidates.first() {
            Some(name) => rejection.hint(format!("did you mean {name:?}?")),
            None => rejection,
        }
        .candidates(candidates)
    }

    /// Rejects a command that the leader planned from an earlier state, and whose assumptions no
    /// longer hold. The leader then plans again from the new state.
    #[must_use]
    pub fn stale(what: impl fmt::Display) -> Self {
        Self::new(
            Code::Stale,
            format!("{what} changed since this was planned"),
        )
    }
}

/// Machine-readable reason of a rejection. Stable: scripts match on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum Code {
    #[wire(1)]
    InvalidName,
    #[wire(2)]
    InvalidValue,
    /// The request id was used before for a different request.
    #[wire(1800)]
    RequestIdReused,
    #[wire(3)]
    UnknownApp,
    #[wire(4)]
    UnknownEnvironment,
    #[wire(5)]
    UnknownRelease,
    #[wire(6)]
    UnknownNode,
    #[wire(7)]
    UnknownVariable,
    #[wire(24)]
    UnknownService,
    #[wire(1100)]
    UnknownTimer,
    #[wire(2000)]
    UnknownResource,
    #[wire(2300)]
    UnknownSnapshot,
    /// The data for a snapshot, restore or copy does not exist or is not reachable.
    #[wire(2301)]
    NoData,
    #[wire(40)]
    UnknownToken,
    /// An SSH key.
    #[wire(1120)]
    UnknownKey,
    #[wire(400)]
    UnknownCertificate,
    #[wire(500)]
    UnknownWhitelist,
    #[wire(600)]
    UnknownRegistry,
    /// A stored SQL script.
    #[wire(2350)]
    UnknownScript,
    #[wire(2100)]
    UnknownVolume,
    /// A file from the key `configs` of the manifest.
    #[wire(2101)]
    UnknownConfig,
    /// A rule of a whitelist.
    #[wire(501)]
    UnknownRule,
    #[wire(41)]
    TokenRefused,
    #[wire(8)]
    AlreadyExists,
    #[wire(9)]
    Ambiguous,
    #[wire(10)]
    NotInitialised,
    #[wire(11)]
    AlreadyInitialised,
    #[wire(12)]
    BuildNotAvailable,
    #[wire(13)]
    NotLoaded,
    #[wire(14)]
    AlreadyLoaded,
    #[wire(15)]
    AlreadyActive,
    #[wire(16)]
    NotReady,
    #[wire(17)]
    NothingActive,
    /// The environment is protected against destructive commands.
    #[wire(18)]
    Protected,
    #[wire(19)]
    InUse,
    #[wire(20)]
    RolloutInProgress,
    #[wire(25)]
    NoRollout,
    /// The environment or app is being deleted.
    #[wire(21)]
    Destroying,
    /// The app is locked against deletion.
    #[wire(26)]
    Locked,
    #[wire(27)]
    MissingVariables,
    /// A release would start on an empty resource or volume, and leave one with data unused.
    #[wire(2500)]
    EmptyStart,
    #[wire(28)]
    Unsupported,
    #[wire(22)]
    LimitReached,
    /// See [`Rejection::stale`].
    #[wire(23)]
    Stale,
    #[wire(3400)]
    UnknownUser,
    #[wire(3401)]
    Unauthenticated,
    #[wire(3402)]
    PermissionDenied,
}

/// The category of a rejection. It determines the API status and the CLI's exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The request is invalid in any state.
    Invalid,
    NotFound,
    /// The current state does not allow the request.
    Refused,
}

impl Code {
    #[must_use]
    pub fn class(self) -> Class {
        match self {
            Self::InvalidName | Self::InvalidValue | Self::RequestIdReused => Class::Invalid,
            Self::UnknownApp
            | Self::UnknownEnvironment
            | Self::UnknownRelease
            | Self::UnknownNode
            | Self::UnknownVariable
            | Self::UnknownService
            | Self::UnknownTimer
            | Self::UnknownResource
            | Self::UnknownSnapshot
            | Self::UnknownToken
            | Self::UnknownKey
            | Self::UnknownScript
            | Self::UnknownCertificate
            | Self::UnknownWhitelist
            | Self::UnknownVolume
            | Self::UnknownConfig
            | Self::UnknownRegistry
            | Self::UnknownUser
            | Self::UnknownRule => Class::NotFound,
            _ => Class::Refused,
        }
    }

    /// Returns the name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub const ALL: &[Self] = Self::VARIANTS;
}
