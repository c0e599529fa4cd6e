//! What a command answers.

use std::fmt;

use fleet_wire::Wire;

use crate::{
    ids::{BuildId, FrontendId, NodeId, ReleaseId, RolloutId},
    reference::nearest,
};

/// A command took effect.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Outcome {
    /// Log index at which it did.
    #[wire(1)]
    pub index: u64,
    #[wire(flatten)]
    pub detail: Detail,
}

/// What there is to say beside "done".
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Detail {
    #[wire(2)]
    Done,
    #[wire(3)]
    Node(#[wire(1)] NodeId),
    #[wire(4)]
    Build {
        #[wire(1)]
        id: BuildId,
        #[wire(2)]
        name: String,
        /// The release made of it, where one was asked for.
        #[wire(3)]
        release: Option<ReleaseId>,
    },
    /// A release was made; nothing runs it yet.
    #[wire(10)]
    Release {
        #[wire(1)]
        release: ReleaseId,
        #[wire(2)]
        description: String,
    },
    /// A copy of an earlier release is being promoted.
    #[wire(11)]
    RolledBack {
        #[wire(1)]
        source: ReleaseId,
        #[wire(2)]
        copy: ReleaseId,
        #[wire(3)]
        rollout: RolloutId,
    },
    /// A loaded release and what it is called in its environment.
    #[wire(5)]
    Loaded {
        #[wire(1)]
        release: ReleaseId,
        #[wire(2)]
        name: String,
    },
    /// A rollout began, and with `complete` already ended (nothing had to be switched).
    #[wire(6)]
    Rollout {
        #[wire(1)]
        id: RolloutId,
        #[wire(2)]
        release: Option<ReleaseId>,
        #[wire(3)]
        name: String,
    },
    /// Variables changed; `release` is what the next load runs.
    #[wire(7)]
    Variables {
        #[wire(1)]
        release: ReleaseId,
        #[wire(2)]
        description: String,
        #[wire(3)]
        forked_inactive: Option<ReleaseId>,
    },
    #[wire(8)]
    Placed(#[wire(1)] Vec<FrontendId>),
    /// The frontend or job of a session.
    #[wire(1060)]
    Session(FrontendId),
    /// Of a batch, how many items still fitted the state and how many had become stale.
    #[wire(9)]
    Batch {
        #[wire(1)]
        applied: u32,
        #[wire(2)]
        stale: u32,
    },
}

/// A command that had no effect, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Wire)]
#[error("{message}")]
pub struct Rejection {
    #[wire(1)]
    pub code: Code,
    /// What is wrong and where, one sentence without a full stop.
    #[wire(2)]
    pub message: String,
    /// What to do about it: usually a command to type.
    #[wire(3)]
    pub hint: Option<String>,
    /// Nearest names, or all objects an ambiguous reference could mean.
    #[wire(4)]
    pub candidates: Vec<String>,
}

impl Rejection {
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            hint: None,
            candidates: Vec::new(),
        }
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    #[must_use]
    pub fn candidates(mut self, candidates: Vec<String>) -> Self {
        self.candidates = candidates;
        self
    }

    /// "There is no such thing", with the nearest names that exist. A `kind` like `release of shop`
    /// reads `there is no release "8ef9d2f" of shop`.
    pub fn unknown<'a>(
        code: Code,
        kind: &str,
        asked: &str,
        existing: impl Iterator<Item = &'a str>,
    ) -> Self {
        let candidates = nearest(asked, existing);
        let message = match kind.split_once(" of ") {
            Some((kind, whole)) => format!("there is no {kind} {asked:?} of {whole}"),
            None => format!("there is no {kind} {asked:?}"),
        };
        let rejection = Self::new(code, message);
        match candidates.first() {
            Some(name) => rejection.hint(format!("did you mean {name:?}?")),
            None => rejection,
        }
        .candidates(candidates)
    }

    /// A planned command whose assumption no longer holds; the next plan sees why.
    #[must_use]
    pub fn stale(what: impl fmt::Display) -> Self {
        Self::new(
            Code::Stale,
            format!("{what} changed since this was planned"),
        )
    }
}

/// Machine-readable reason of a rejection. Stable: scripts match on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Code {
    #[wire(1)]
    InvalidName,
    #[wire(2)]
    InvalidValue,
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
    #[wire(40)]
    UnknownToken,
    #[wire(1120)]
    UnknownKey,
    #[wire(400)]
    UnknownCertificate,
    #[wire(500)]
    UnknownWhitelist,
    #[wire(600)]
    UnknownRegistry,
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
    #[wire(18)]
    Protected,
    #[wire(19)]
    InUse,
    #[wire(20)]
    RolloutInProgress,
    #[wire(25)]
    NoRollout,
    #[wire(21)]
    Destroying,
    #[wire(26)]
    Locked,
    #[wire(27)]
    MissingVariables,
    #[wire(28)]
    Unsupported,
    #[wire(22)]
    LimitReached,
    #[wire(23)]
    Stale,
}

/// What kind of "no" it is; the API and the CLI's exit codes follow from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The request makes no sense whatever the state.
    Invalid,
    NotFound,
    /// A rule forbids it as things stand.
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
            | Self::UnknownToken
            | Self::UnknownKey
            | Self::UnknownCertificate
            | Self::UnknownWhitelist
            | Self::UnknownRegistry
            | Self::UnknownRule => Class::NotFound,
            _ => Class::Refused,
        }
    }

    /// As the API spells it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InvalidName => "INVALID_NAME",
            Self::InvalidValue => "INVALID_VALUE",
            Self::RequestIdReused => "REQUEST_ID_REUSED",
            Self::UnknownApp => "UNKNOWN_APP",
            Self::UnknownEnvironment => "UNKNOWN_ENVIRONMENT",
            Self::UnknownRelease => "UNKNOWN_RELEASE",
            Self::UnknownNode => "UNKNOWN_NODE",
            Self::UnknownVariable => "UNKNOWN_VARIABLE",
            Self::UnknownService => "UNKNOWN_SERVICE",
            Self::UnknownTimer => "UNKNOWN_TIMER",
            Self::UnknownToken => "UNKNOWN_TOKEN",
            Self::UnknownKey => "UNKNOWN_KEY",
            Self::UnknownCertificate => "UNKNOWN_CERTIFICATE",
            Self::UnknownWhitelist => "UNKNOWN_WHITELIST",
            Self::UnknownRegistry => "UNKNOWN_REGISTRY",
            Self::UnknownRule => "UNKNOWN_RULE",
            Self::TokenRefused => "TOKEN_REFUSED",
            Self::AlreadyExists => "ALREADY_EXISTS",
            Self::Ambiguous => "AMBIGUOUS",
            Self::NotInitialised => "NOT_INITIALISED",
            Self::AlreadyInitialised => "ALREADY_INITIALISED",
            Self::BuildNotAvailable => "BUILD_NOT_AVAILABLE",
            Self::NotLoaded => "NOT_LOADED",
            Self::AlreadyLoaded => "ALREADY_LOADED",
            Self::AlreadyActive => "ALREADY_ACTIVE",
            Self::NotReady => "NOT_READY",
            Self::NothingActive => "NOTHING_ACTIVE",
            Self::Protected => "PROTECTED",
            Self::InUse => "IN_USE",
            Self::RolloutInProgress => "ROLLOUT_IN_PROGRESS",
            Self::NoRollout => "NO_ROLLOUT",
            Self::Destroying => "DESTROYING",
            Self::Locked => "LOCKED",
            Self::MissingVariables => "MISSING_VARIABLES",
            Self::Unsupported => "UNSUPPORTED",
            Self::LimitReached => "LIMIT_REACHED",
            Self::Stale => "STALE",
        }
    }

    pub const ALL: [Self; 37] = [
        Self::InvalidName,
        Self::InvalidValue,
        Self::RequestIdReused,
        Self::UnknownApp,
        Self::UnknownEnvironment,
        Self::UnknownRelease,
        Self::UnknownNode,
        Self::UnknownVariable,
        Self::UnknownService,
        Self::UnknownTimer,
        Self::UnknownToken,
        Self::UnknownKey,
        Self::UnknownCertificate,
        Self::UnknownWhitelist,
        Self::UnknownRegistry,
        Self::UnknownRule,
        Self::TokenRefused,
        Self::AlreadyExists,
        Self::Ambiguous,
        Self::NotInitialised,
        Self::AlreadyInitialised,
        Self::BuildNotAvailable,
        Self::NotLoaded,
        Self::AlreadyLoaded,
        Self::AlreadyActive,
        Self::NotReady,
        Self::NothingActive,
        Self::Protected,
        Self::InUse,
        Self::RolloutInProgress,
        Self::NoRollout,
        Self::Destroying,
        Self::Locked,
        Self::MissingVariables,
        Self::Unsupported,
        Self::LimitReached,
        Self::Stale,
    ];

    /// The inverse of [`Code::as_str`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.as_str() == text)
    }
}
