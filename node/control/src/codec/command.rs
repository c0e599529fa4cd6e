//! Commands as the log holds them.

use bytes::Bytes;
use fleet_model::{Command, Entry, Time, ids::RequestId, state::RequestFingerprint};
use fleet_proto::stored::CommandEnvelope;
use prost::Message as _;

use super::{DecodeError, format_level};
use crate::convert::Stored;

/// The bytes to propose.
#[must_use]
pub fn encode_command(request: Option<&RequestId>, actor: &str, command: &Command) -> Bytes {
    encode_request(request, None, actor, command)
}

/// [`encode_command`] with the fingerprint of the API request.
#[must_use]
pub fn encode_request(
    request: Option<&RequestId>,
    fingerprint: Option<RequestFingerprint>,
    actor: &str,
    command: &Command,
) -> Bytes {
    let envelope = CommandEnvelope {
        version: command.format_level().0,
        request: request.map(RequestId::to_stored),
        actor: actor.to_owned(),
        fingerprint: fingerprint.map(|fingerprint| fingerprint.0),
        command: Some(command.to_stored()),
    };
    envelope.encode_to_vec().into()
}

/// The command that was proposed, with what the log knows of it: where it stands, and the time in
/// milliseconds that the leader stamped it with. The second value is the fingerprint of its API request.
///
/// # Errors
/// [`DecodeError`] where this version does not understand the bytes.
pub fn decode_command(
    payload: &[u8],
    index: u64,
    time_ms: u64,
) -> Result<(Entry, Option<RequestFingerprint>), DecodeError> {
    let malformed = |source| DecodeError::Malformed {
        what: "a command",
        source,
    };
    let CommandEnvelope {
        version,
        request,
        actor,
        fingerprint,
        command,
    } = CommandEnvelope::decode(payload).map_err(malformed)?;
    format_level("a command", version)?;
    let command = command.ok_or(DecodeError::Missing { field: "command" })?;
    let entry = Entry {
        index,
        time: Time(time_ms),
        request: request.map(RequestId::from_stored).transpose()?,
        actor: actor.into(),
        command: Command::from_stored(command)?,
    };
    Ok((entry, fingerprint.map(RequestFingerprint)))
}
