//! Errors of commands and reads, and their gRPC statuses with a [`v1::ErrorDetail`].

mod actions;

use fleet_model::{
    Rejection,
    command::{Class, Code},
};
use fleet_proto::v1;
use fleet_raft::{ProposeError, ReadError};
use prost::Message as _;
use tonic::Status;

use crate::store::codec;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    /// The Raft state machine rejected the command.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The command was not committed, or its outcome is unknown.
    #[error(transparent)]
    NotProposed(#[from] ProposeError),
    #[error("failed decoding the result of a command")]
    Decode(#[from] codec::DecodeError),
}

impl From<CommandError> for Status {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Rejected(rejection) => rejected(rejection),
            CommandError::NotProposed(error) => not_proposed(&error),
            CommandError::Decode(error) => {
                tracing::error!(%error, "cannot decode the result of a command");
                Self::internal("the result of the command could not be decoded")
            }
        }
    }
}

/// A read failed because no quorum confirmed that the state is current.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct NoQuorum(#[from] ReadError);

impl From<NoQuorum> for Status {
    fn from(error: NoQuorum) -> Self {
        no_quorum(&error.to_string())
    }
}

pub(super) fn rejected(rejection: Rejection) -> Status {
    let detail = v1::ErrorDetail {
        reason: rejection.code.as_str().to_owned(),
        hint: rejection.hint.unwrap_or_default(),
        candidates: rejection.candidates,
        actions: rejection.remedies.iter().map(actions::of).collect(),
        field: match rejection.code {
            Code::RequestIdReused => "request_id".to_owned(),
            _ => String::new(),
        },
    };
    with_detail(status_code(rejection.code), rejection.message, &detail)
}

fn status_code(code: Code) -> tonic::Code {
    match code {
        Code::AlreadyExists => tonic::Code::AlreadyExists,
        Code::RolloutInProgress | Code::Stale => tonic::Code::Aborted,
        Code::Unauthenticated => tonic::Code::Unauthenticated,
        Code::PermissionDenied => tonic::Code::PermissionDenied,
        Code::LimitReached => tonic::Code::ResourceExhausted,
        other => match other.class() {
            Class::Invalid => tonic::Code::InvalidArgument,
            Class::NotFound => tonic::Code::NotFound,
            Class::Refused => tonic::Code::FailedPrecondition,
        },
    }
}

fn not_proposed(error: &ProposeError) -> Status {
    let message = error.to_string();
    match error {
        ProposeError::Unavailable { .. } => no_quorum(&message),
        ProposeError::Unknown { .. } => {
            let hint = "the command may still take effect; repeat it with the same request id, or check its result";
            with_reason(
                tonic::Code::DeadlineExceeded,
                "OUTCOME_UNKNOWN",
                message,
                hint,
            )
        }
        ProposeError::TooLarge { .. } => {
            // The artefact is stored outside the Raft log, so the size limit of commands does not
            // apply to it.
            let hint = "put large data into the artefact";
            with_reason(tonic::Code::InvalidArgument, "TOO_LARGE", message, hint)
        }
    }
}

/// The call had no effect and can be retried, on this or another node.
pub(super) fn unavailable(message: &str) -> Status {
    with_reason(tonic::Code::Unavailable, "UNAVAILABLE", message, "")
}

/// Like [`unavailable`], where the cause is that no leader with a quorum was reached.
pub(super) fn no_quorum(message: &str) -> Status {
    let hint = "a majority of the control nodes must be up; running frontends are not affected; use --stale to read without a quorum";
    with_reason(tonic::Code::Unavailable, "NO_QUORUM", message, hint)
}

pub(super) fn leader_changed() -> Status {
    no_quorum("the leader changed; try again")
}

/// Rejects a request that is invalid in any state.
pub(super) fn invalid(message: impl Into<String>, hint: &str) -> Status {
    invalid_field("", message, hint)
}

/// Like [`invalid`], and names the field of the request.
pub(super) fn invalid_field(field: &str, message: impl Into<String>, hint: &str) -> Status {
    let mut detail = detail("INVALID_VALUE", hint);
    detail.field = field.to_owned();
    with_detail(tonic::Code::InvalidArgument, message, &detail)
}

pub(super) fn not_found(reason: &str, message: impl Into<String>, hint: &str) -> Status {
    with_reason(tonic::Code::NotFound, reason, message, hint)
}

pub(super) fn failed_precondition(reason: &str, message: impl Into<String>, hint: &str) -> Status {
    with_reason(tonic::Code::FailedPrecondition, reason, message, hint)
}

/// Returns a status with a machine-readable `reason` and a `hint` for the user.
pub(super) fn with_reason(
    code: tonic::Code,
    reason: &str,
    message: impl Into<String>,
    hint: &str,
) -> Status {
    with_detail(code, message, &detail(reason, hint))
}

/// Formats a status and its hint for Git and SSH clients, which cannot decode the details.
pub(super) fn describe(status: &Status) -> String {
    let detail = v1::ErrorDetail::decode(status.details()).unwrap_or_default();
    with_hint(status.message(), &detail.hint)
}

pub(super) fn with_hint(message: &str, hint: &str) -> String {
    match hint {
        "" => message.to_owned(),
        hint => format!("{message}\nhint: {hint}"),
    }
}

/// Formats an error followed by its causes, separated by colons.
pub(super) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = anyhow::Chain::new(error).map(ToString::to_string);
    causes.collect::<Vec<_>>().join(": ")
}

fn detail(reason: &str, hint: &str) -> v1::ErrorDetail {
    v1::ErrorDetail {
        reason: reason.to_owned(),
        hint: hint.to_owned(),
        ..v1::ErrorDetail::default()
    }
}

fn with_detail(code: tonic::Code, message: impl Into<String>, detail: &v1::ErrorDetail) -> Status {
    Status::with_details(code, message, detail.encode_to_vec().into())
}
