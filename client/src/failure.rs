//! The error type of all commands.

use std::fmt::Display;
use std::path::Path;

use fleet_proto::v1::{ErrorAction, ErrorDetail};
use prost::Message as _;
use tonic::{Code, Status};

use crate::exit::Exit;
use crate::nearest::nearest;

pub(crate) type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// The maximum number of problems that one failure lists.
const MAX_PROBLEMS: usize = 50;

/// Fails with all `problems` in one error, unless there are none.
pub(crate) fn fail_if_any(problems: &[Failure]) -> Result {
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::combine(problems))
}

/// Returns the flags with which a suggested command acts on the same environment. An empty name
/// stands for the default.
pub(crate) fn target_flags(environment: &str, app: &str) -> String {
    let flags = [("-e", environment), ("-a", app)].into_iter();
    let named = flags.filter(|(_, name)| !name.is_empty());
    named
        .map(|(flag, name)| format!(" {flag} {name}"))
        .collect()
}

/// An error with its message, hint and exit code.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub exit: Exit,
    /// Machine-readable, upper snake case.
    pub reason: String,
    /// In lowercase, without a full stop.
    pub message: String,
    pub hint: Option<String>,
    /// Similar names, or the matches of an ambiguous reference.
    pub candidates: Vec<String>,
    /// The calls that follow the hint. A cluster of version 0.5.0 sends none.
    pub actions: Box<[ErrorAction]>,
}

impl Failure {
    pub(crate) fn new(exit: Exit, reason: &str, message: impl Into<String>) -> Self {
        Self {
            exit,
            reason: reason.to_owned(),
            message: message.into(),
            hint: None,
            candidates: Vec::new(),
            actions: Box::default(),
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, "USAGE", message)
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, "FAILED", message)
    }

    pub(crate) fn timed_out(message: impl Into<String>) -> Self {
        Self::new(Exit::TimedOut, "TIMED_OUT", message)
    }

    /// Returns the error for Ctrl-C while the client waits for the cluster.
    pub(crate) fn interrupted(message: &str) -> Self {
        Self::new(Exit::TimedOut, "INTERRUPTED", message)
    }

    pub(crate) fn not_found(reason: &str, message: impl Into<String>) -> Self {
        Self::new(Exit::NotFound, reason, message)
    }

    /// Returns the error for invalid input that the client detects itself, with the exit code and
    /// reason that the cluster would use.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, "INVALID_VALUE", message)
    }

    pub(crate) fn unreadable(path: &Path, error: &impl Display) -> Self {
        Self::failed(format!("cannot read {}: {error}", path.display()))
    }

    pub(crate) fn unwritable(path: &Path, error: &impl Display) -> Self {
        Self::failed(format!("cannot write {}: {error}", path.display()))
    }

    /// Lists problems with their hints. The first one sets the exit code and the reason.
    pub(crate) fn combine(problems: &[Self]) -> Self {
        let mut message = format!("found {} problems", problems.len());
        for problem in problems.iter().take(MAX_PROBLEMS) {
            message += &format!("\n- {}", problem.message.replace('\n', "\n    "));
            if let Some(hint) = problem.printed_hint() {
                message += &format!("\n  hint: {hint}");
            }
        }
        if problems.len() > MAX_PROBLEMS {
            message += &format!("\nand {} more", problems.len() - MAX_PROBLEMS);
        }
        match problems {
            [] => Self::failed(message),
            [only] => only.clone(),
            [first, ..] => Self::new(first.exit, &first.reason, message),
        }
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Sets the hint of a failure that ends with `exit`, and leaves any other unchanged.
    pub(crate) fn hint_for(self, exit: Exit, hint: impl Into<String>) -> Self {
        if self.exit == exit {
            self.hint(hint)
        } else {
            self
        }
    }

    /// Suggests the one of `names` that is most similar to `misspelt`.
    pub(crate) fn suggest<'a>(
        mut self,
        misspelt: &str,
        names: impl Iterator<Item = &'a String>,
    ) -> Self {
        let similar = nearest(misspelt, names.map(String::as_str));
        self.candidates.extend(similar.map(str::to_owned));
        self
    }

    /// Returns whether the cluster did not respond, as during an election or a restart.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self.exit, Exit::Unreachable | Exit::TimedOut)
    }

    /// Returns the hint together with the candidates.
    #[must_use]
    pub fn printed_hint(&self) -> Option<String> {
        let names = self.candidates.join(", ");
        let mentions_all_candidates =
            |hint: &str| self.candidates.iter().all(|name| hint.contains(name));
        match &self.hint {
            Some(hint) if mentions_all_candidates(hint) => Some(hint.clone()),
            Some(hint) => Some(format!("{hint} ({names})")),
            None if self.candidates.is_empty() => None,
            None if self.exit == Exit::NotFound => Some(format!("did you mean: {names}")),
            None => Some(format!("it could be: {names}")),
        }
    }
}

impl From<fleet_package::Error> for Failure {
    fn from(error: fleet_package::Error) -> Self {
        use fleet_package::{Error, ErrorKind};
        let Error {
            kind,
            message,
            hint,
        } = error;
        let failure = match kind {
            ErrorKind::Usage => Self::usage(message),
            ErrorKind::NotFound => Self::new(Exit::NotFound, "UNKNOWN_SOURCE", message),
            ErrorKind::Invalid => Self::invalid(message),
            ErrorKind::Failed => Self::failed(message),
        };
        Self { hint, ..failure }
    }
}

impl From<&clap::Error> for Failure {
    /// Takes the first paragraph of clap's text as the message, and its usage line as the hint.
    fn from(error: &clap::Error) -> Self {
        let page = error.render().to_string();
        let message = page.split("\n\n").next().unwrap_or_default().trim_end();
        let message = message.strip_prefix("error: ");
        let failure = Self::usage(message.unwrap_or("the command is not complete"));
        match page.lines().find_map(|line| line.strip_prefix("Usage: ")) {
            Some(usage) => failure.hint(format!("usage: {usage}")),
            None => failure,
        }
    }
}

impl From<&Status> for Failure {
    /// Converts the final error status of a call. The module `connection` handles
    /// UNAVAILABLE and broken connections, because it knows whether the request may have been
    /// delivered.
    fn from(status: &Status) -> Self {
        let detail = ErrorDetail::decode(status.details()).unwrap_or_default();
        let exit = match status.code() {
            Code::InvalidArgument | Code::OutOfRange => Exit::Usage,
            Code::NotFound => Exit::NotFound,
            Code::FailedPrecondition
            | Code::Aborted
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::ResourceExhausted => Exit::Refused,
            Code::Unavailable => Exit::Unreachable,
            Code::DeadlineExceeded => Exit::TimedOut,
            _ => Exit::Failed,
        };
        let reason = if detail.reason.is_empty() {
            code_name(status.code()).to_owned()
        } else {
            detail.reason
        };
        let message = match status.message() {
            "" => status.code().description().to_lowercase(),
            message => message.to_owned(),
        };
        let hint = match status.code() {
            Code::Unauthenticated if detail.hint.is_empty() => Some(
                "the operator token is missing or wrong: FLEET_TOKEN, or fleet context add"
                    .to_owned(),
            ),
            Code::Unimplemented if detail.hint.is_empty() => {
                Some("the version of the cluster does not support this command".to_owned())
            }
            _ => (!detail.hint.is_empty()).then_some(detail.hint),
        };
        Self {
            exit,
            reason,
            message,
            hint,
            candidates: detail.candidates,
            actions: detail.actions.into(),
        }
    }
}

/// Returns the gRPC name of a code, which is the reason if the server or a proxy sent none.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(code: Code, hint: &str, candidates: &[&str]) -> Status {
        let detail = ErrorDetail {
            reason: "SOME_REASON".to_owned(),
            hint: hint.to_owned(),
            candidates: candidates.iter().map(|&name| name.to_owned()).collect(),
            ..ErrorDetail::default()
        };
        Status::with_details(code, "the request failed", detail.encode_to_vec().into())
    }

    #[test]
    fn codes_become_exit_codes() {
        let table = [
            (Code::InvalidArgument, Exit::Usage),
            (Code::NotFound, Exit::NotFound),
            (Code::FailedPrecondition, Exit::Refused),
            (Code::Aborted, Exit::Refused),
            (Code::AlreadyExists, Exit::Refused),
            (Code::PermissionDenied, Exit::Refused),
            (Code::Unauthenticated, Exit::Refused),
            (Code::ResourceExhausted, Exit::Refused),
            (Code::Unavailable, Exit::Unreachable),
            (Code::DeadlineExceeded, Exit::TimedOut),
            (Code::Internal, Exit::Failed),
            (Code::Unimplemented, Exit::Failed),
        ];
        for (code, exit) in table {
            assert_eq!(Failure::from(&status(code, "", &[])).exit, exit, "{code:?}");
        }
    }

    #[test]
    fn details_become_hints() {
        let with_candidates = Failure::from(&status(Code::NotFound, "", &["prod", "preprod"]));
        assert_eq!(with_candidates.reason, "SOME_REASON");
        assert_eq!(
            with_candidates.printed_hint().as_deref(),
            Some("did you mean: prod, preprod")
        );
        let both = Failure::from(&status(Code::FailedPrecondition, "be precise", &["a", "b"]));
        assert_eq!(both.printed_hint().as_deref(), Some("be precise (a, b)"));
        let plain = Failure::from(&Status::internal("broken"));
        assert_eq!(
            (plain.reason.as_str(), plain.printed_hint()),
            ("INTERNAL", None)
        );
    }

    #[test]
    fn undecodable_details_are_ignored() {
        let status = Status::with_details(Code::NotFound, "gone", vec![0xff, 0xff].into());
        assert_eq!(Failure::from(&status).message, "gone");
    }
}
