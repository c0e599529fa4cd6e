//! The request of any method, read through its descriptor before a handler sees it.

use bytes::{BufMut as _, Bytes};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};
use tonic::{Status, body::Body};

/// A flag for compression, and the length.
pub(super) const FRAME_HEADER: usize = 5;

/// The fields that an audit record has. Of a map, it has only the keys.
#[rustfmt::skip]
const AUDITED: &[&str] = &[
    "action", "data", "dry_run", "external_databases", "percent", "public", "seconds", "template",
    "build", "compromised", "count", "force", "id", "ids", "mask", "max", "min", "name", "names",
    "network", "networks", "new_name", "node", "node_id", "now", "on", "release", "replace", "repository", "reveal",
    "role", "scope", "server", "service", "snapshot", "source_environment", "subject", "types",
    "unmask", "unset", "user", "variables", "whitelist", "write_only",
];

/// Empty for a stream of requests.
#[derive(Default)]
pub(super) struct Input {
    frame: Bytes,
    message: Option<DynamicMessage>,
}

impl Input {
    pub(super) async fn read(
        body: Body,
        descriptor: MessageDescriptor,
        limit: usize,
    ) -> Result<Self, Status> {
        let collected = Limited::new(body, FRAME_HEADER + limit).collect().await;
        let frame = collected
            .map_err(|error| match error.is::<LengthLimitError>() {
                true => Status::out_of_range(format!("a request has at most {limit} bytes")),
                false => Status::from_error(error),
            })?
            .to_bytes();
        match frame.split_first_chunk::<FRAME_HEADER>() {
            Some(([0, length @ ..], rest))
                if u32::from_be_bytes(*length) as usize == rest.len() => {}
            Some(([1, ..], _)) => {
                return Err(Status::unimplemented("compression is not supported"));
            }
            _ => return Err(Status::internal("the request must be one message")),
        }
        let message = DynamicMessage::decode(descriptor, frame.slice(FRAME_HEADER..));
        let message = Some(message.map_err(|error| Status::internal(error.to_string()))?);
        Ok(Self { frame, message })
    }

    pub(super) fn body(&self) -> Body {
        Body::new(Full::new(self.frame.clone()))
    }

    /// Returns a field of the request. Clones and events have their scope in a nested message.
    pub(super) fn text(&self, name: &str) -> &str {
        let nested = ["environment", "filter"].into_iter();
        let nested = nested.filter_map(|outer| field(self.message.as_ref()?, outer)?.as_message());
        let mut messages = self.message.iter().chain(nested);
        messages
            .find_map(|message| field(message, name)?.as_str())
            .unwrap_or_default()
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        field(self.message.as_ref()?, name)?.as_bool()
    }

    /// Makes the handler act on the app that was checked.
    pub(super) fn set_app(&mut self, app: &str) {
        if let Some(message) = &mut self.message
            && message
                .try_set_field_by_name("app", Value::String(app.to_owned()))
                .is_ok()
        {
            self.frame = frame(message).into();
        }
    }

    /// Returns the names in the request, as in `service=web count=3`.
    pub(super) fn names(&self) -> String {
        let mut pairs = Vec::new();
        self.message
            .iter()
            .for_each(|message| collect_names(message, &mut pairs));
        pairs.join(" ")
    }
}

fn field<'a>(message: &'a DynamicMessage, name: &str) -> Option<&'a Value> {
    message
        .fields()
        .find(|(field, _)| field.name() == name)
        .map(|(_, value)| value)
}

fn collect_names(message: &DynamicMessage, pairs: &mut Vec<String>) {
    for (field, value) in message.fields() {
        if let Value::Message(nested) = value {
            collect_names(nested, pairs);
        } else if AUDITED.contains(&field.name()) {
            pairs.push(format!("{}={}", field.name(), describe(value)));
        }
    }
}

fn describe(value: &Value) -> String {
    match value {
        // A user may have typed `NAME=VALUE`, or a URL with a password, in place of a name.
        Value::String(text)
            if text.contains(':') && text.contains('@') && !text.starts_with("group:") =>
        {
            "?".to_owned()
        }
        Value::String(text) => text.split('=').next().unwrap_or_default().to_owned(),
        Value::Bool(on) => on.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::List(items) => Vec::from_iter(items.iter().map(describe)).join(","),
        Value::Map(map) => {
            let mut keys: Vec<_> = map
                .keys()
                .map(|key| describe(&key.clone().into()))
                .collect();
            keys.sort();
            keys.join(",")
        }
        _ => "?".to_owned(),
    }
}

/// Encodes the status that ends a response.
pub(crate) fn trailers(status: Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}

/// Encodes a message with the header of gRPC.
pub(crate) fn frame(message: &impl prost::Message) -> Vec<u8> {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(FRAME_HEADER + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    // It fails only without space, and a vector grows.
    let _ = message.encode(&mut frame);
    frame
}
