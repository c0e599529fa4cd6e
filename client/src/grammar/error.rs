//! Errors in the words of a command line, which has the form `fleet NOUN VERB ...`.

use crate::failure::Failure;

/// An invalid command line. The exit code is always 2.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    #[error("no command \"{}\"", redact_value(.word))]
    UnknownNoun { word: String },
    #[error("\"{noun}\" has no verb \"{}\"", redact_value(.word))]
    UnknownVerb { noun: String, word: String },
    /// A command of Anchor Fleet or Convox that fleet does not have.
    #[error("fleet has no \"{command}\": {reason}")]
    Unsupported {
        command: &'static str,
        reason: &'static str,
        hint: &'static str,
    },
    #[error("too few arguments for \"fleet {verb}\"")]
    TooFew { verb: String, usage: String },
    #[error("the arguments fit no form of \"fleet {verb}\"")]
    NoForm { verb: String, usage: String },
    #[error("too many arguments for \"fleet {verb}\": \"{}\"", redact_value(.extra))]
    TooMany {
        verb: String,
        extra: String,
        usage: String,
    },
    #[error("\"{}\" cannot be the name of an environment", redact_value(.word))]
    NotAName { word: String, hint: String },
    /// `config set NAME=VALUE`. In fleet, a config is a file that services mount, not a variable.
    #[error("\"{}\" cannot be the id of a config", redact_value(.word))]
    NotAConfig { word: String },
    #[error("two environments: \"{name}\" and -e \"{flag}\"")]
    TwoEnvironments { name: String, flag: String },
    #[error("{flag} needs a value")]
    FlagWithoutValue { flag: &'static str },
    #[error("{flag} is given twice: \"{first}\" and \"{second}\"")]
    FlagTwice {
        flag: &'static str,
        first: String,
        second: String,
    },
}

impl SyntaxError {
    /// Returns the general hint, which is used if the module `hints` suggests no command.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::UnknownNoun { .. } => Some("see: fleet help".to_owned()),
            Self::UnknownVerb { noun, .. } => {
                let noun = noun.split(' ').next().unwrap_or_default();
                Some(format!("see: fleet help {noun}"))
            }
            Self::TooFew { usage, .. }
            | Self::NoForm { usage, .. }
            | Self::TooMany { usage, .. } => Some(format!("usage: fleet {usage}")),
            Self::NotAName { hint, .. } => Some(hint.clone()),
            Self::NotAConfig { .. } => Some("to set a variable: fleet env set NAME=VALUE".into()),
            Self::Unsupported { hint, .. } => Some((*hint).to_owned()),
            Self::TwoEnvironments { .. }
            | Self::FlagWithoutValue { .. }
            | Self::FlagTwice { .. } => None,
        }
    }
}

impl From<SyntaxError> for Failure {
    fn from(error: SyntaxError) -> Self {
        Self {
            hint: error.hint(),
            ..Self::usage(error.to_string())
        }
    }
}

/// Hides the text after `=`, which may be a secret.
pub(super) fn redact_value(word: &str) -> String {
    match word.split_once('=') {
        Some((name, _)) => format!("{name}=..."),
        None => word.to_owned(),
    }
}
