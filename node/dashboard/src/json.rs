//! Messages and errors as JSON.

use fleet_proto::v1::{ErrorAction, ErrorDetail};
use http::StatusCode;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::json;
use tonic::{Code, Status};

/// As in the output of `fleet -o json`.
const OPTIONS: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .skip_default_fields(false)
    .stringify_64_bit_integers(false);

/// Reads the messages of a body. An empty body is one empty message.
pub(crate) fn parse(
    descriptor: &MessageDescriptor,
    text: &[u8],
    limit: usize,
) -> Result<Vec<DynamicMessage>, Status> {
    let (text, is_malformed) = encoding_rs::UTF_8.decode_with_bom_removal(text);
    if is_malformed {
        return Err(Status::invalid_argument("the body is not UTF-8"));
    }
    let mut input = serde_json::Deserializer::from_str(if text.trim_ascii().is_empty() {
        "{}"
    } else {
        &text
    });
    let mut messages = Vec::new();
    while input.end().is_err() {
        if messages.len() == limit {
            return Err(Status::invalid_argument(format!(
                "the body continues after message {limit}"
            )));
        }
        messages.push(
            DynamicMessage::deserialize(descriptor.clone(), &mut input).map_err(|error| {
                let fields =
                    Vec::from_iter(descriptor.fields().map(|it| it.name().to_owned())).join(", ");
                Status::invalid_argument(format!(
                    "{:.300}; the fields of {} are: {fields}",
                    error.to_string(),
                    descriptor.name()
                ))
            })?,
        );
    }
    Ok(messages)
}

pub(crate) fn message(message: &DynamicMessage) -> Result<String, Status> {
    let mut output = serde_json::Serializer::new(Vec::new());
    message
        .serialize_with_options(&mut output, &OPTIONS)
        .map_err(|error| Status::internal(error.to_string()))?;
    String::from_utf8(output.into_inner()).map_err(|error| Status::internal(error.to_string()))
}

/// Returns one line of a stream.
pub(crate) fn line(item: Result<DynamicMessage, Status>) -> String {
    match item.and_then(|it| message(&it)) {
        Ok(text) => format!("{{\"result\":{text}}}\n"),
        Err(status) => error(&status),
    }
}

pub(crate) fn error(status: &Status) -> String {
    let (detail, code) = (
        ErrorDetail::decode(status.details()).unwrap_or_default(),
        code(status).0,
    );
    let action = |ErrorAction {
                      label,
                      command,
                      method,
                      request,
                  }| json!({"label": label, "command": command, "method": method, "request": request});
    let error = json!({"error": {
        "code": code,
        "reason": if detail.reason.is_empty() { code } else { &detail.reason },
        "message": status.message(),
        "hint": detail.hint,
        "actions": Vec::from_iter(detail.actions.into_iter().map(action)),
        "candidates": detail.candidates,
        "field": detail.field,
    }});
    format!("{error}\n")
}

/// The names and HTTP statuses of google/rpc/code.proto.
pub(crate) fn code(status: &Status) -> (&'static str, StatusCode) {
    match status.code() {
        Code::InvalidArgument => ("INVALID_ARGUMENT", StatusCode::BAD_REQUEST),
        Code::FailedPrecondition => ("FAILED_PRECONDITION", StatusCode::BAD_REQUEST),
        Code::OutOfRange => ("OUT_OF_RANGE", StatusCode::BAD_REQUEST),
        Code::Unauthenticated => ("UNAUTHENTICATED", StatusCode::UNAUTHORIZED),
        Code::PermissionDenied => ("PERMISSION_DENIED", StatusCode::FORBIDDEN),
        Code::NotFound => ("NOT_FOUND", StatusCode::NOT_FOUND),
        Code::AlreadyExists => ("ALREADY_EXISTS", StatusCode::CONFLICT),
        Code::Aborted => ("ABORTED", StatusCode::CONFLICT),
        Code::ResourceExhausted => ("RESOURCE_EXHAUSTED", StatusCode::TOO_MANY_REQUESTS),
        Code::Unimplemented => ("UNIMPLEMENTED", StatusCode::NOT_IMPLEMENTED),
        Code::Unavailable => ("UNAVAILABLE", StatusCode::SERVICE_UNAVAILABLE),
        Code::DeadlineExceeded => ("DEADLINE_EXCEEDED", StatusCode::GATEWAY_TIMEOUT),
        _ => ("INTERNAL", StatusCode::INTERNAL_SERVER_ERROR),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn actions_come_from_the_detail_and_never_from_its_hint() {
        let actions = |actions| {
            let detail = ErrorDetail {
                hint: "fleet apps unlock shop".into(),
                actions,
                ..ErrorDetail::default()
            };
            let status = Status::with_details(Code::Aborted, "no", detail.encode_to_vec().into());
            let response: serde_json::Value = serde_json::from_str(&error(&status)).unwrap();
            response["error"]["actions"].clone()
        };
        assert_eq!(actions(Vec::new()), json!([]));
        let action = ErrorAction {
            label: "Create".into(),
            command: "fleet apps create blog".into(),
            method: "Apps/Create".into(),
            request: [("name".into(), "blog".into())].into(),
        };
        let expected = json!([{
            "label": "Create",
            "command": "fleet apps create blog",
            "method": "Apps/Create",
            "request": {"name": "blog"},
        }]);
        assert_eq!(actions(vec![action]), expected);
    }
}
