//! Encodes a `google.rpc.Status`, optionally in a combined form that also parses as an
//! [`ErrorDetail`], which clients written for fleet 0.1.0 expect. `grpc_status` below is the Python
//! library.
//!
//! | Field | `Status` | `ErrorDetail` | In the combined form |
//! |---|---|---|---|
//! | 1 | `int32 code` | `string reason` | both; a parser skips the one with the other wire type |
//! | 2 | `string message` | `string hint` | the message, which `grpc_status` compares with `grpc-message` |
//! | 3 | `repeated Any details` | `repeated string candidates` | the details, as valid UTF-8 |
//!
//! A proto3 parser rejects a string that is not UTF-8, and the usual varint encoding of a length
//! above 127 is not valid UTF-8. No protobuf library lets its caller choose the encoding of a
//! length, so this module writes the bytes.

use std::ops::RangeInclusive;

use fleet_proto::v1::ErrorDetail;
use prost::encoding::{self, WireType};
use tonic::Code;

/// `ErrorInfo.domain`.
const DOMAIN: &str = "fleet";

/// The delay in `RetryInfo`, which is about the duration of a Raft election.
const RETRY_SECONDS: i64 = 1;

/// Keeps `BadRequest` short. The whole text is in the message.
const MAX_DESCRIPTION_BYTES: usize = 100;

/// With the continuation bit, these low seven bits of a length start a two-byte UTF-8 character.
const UTF8_LEAD: RangeInclusive<usize> = 0x42..=0x5f;

/// Field 15 with the value 0. None of these messages defines it.
const UNKNOWN_FIELD: [u8; 2] = [15 << 3, 0];

/// With `combined`, `detail` must be shorter than 8 KiB.
pub(super) fn status(code: Code, message: &str, detail: &ErrorDetail, combined: bool) -> Vec<u8> {
    let new = || Writer {
        bytes: Vec::new(),
        utf8: combined,
    };
    let info = new().string(1, &detail.reason).string(2, DOMAIN);
    let mut details = vec![("google.rpc.ErrorInfo", info)];
    if code == Code::InvalidArgument {
        let description = super::shorten(message, MAX_DESCRIPTION_BYTES);
        let violation = new().string(1, &detail.field).string(2, &description);
        details.push(("google.rpc.BadRequest", new().message(1, violation)));
    }
    if code == Code::Unavailable || detail.reason == "OUTCOME_UNKNOWN" {
        let mut delay = new();
        encoding::int64::encode(1, &RETRY_SECONDS, &mut delay.bytes);
        details.push(("google.rpc.RetryInfo", new().message(1, delay)));
    }
    let fleet_detail = new().string(1, &detail.reason).string(2, &detail.hint);
    let candidates = detail.candidates.iter();
    let fleet_detail = candidates.fold(fleet_detail, |fleet_detail, candidate| {
        fleet_detail.string(3, candidate)
    });
    let mut fleet_detail = fleet_detail.string(4, &detail.field);
    for action in &detail.actions {
        let texts = new().string(1, &action.label).string(2, &action.command);
        let mut encoded = texts.string(3, &action.method);
        for (field, value) in &action.request {
            encoded = encoded.message(4, new().string(1, field).string(2, value));
        }
        fleet_detail = fleet_detail.message(5, encoded);
    }
    details.push(("fleet.v1.ErrorDetail", fleet_detail));

    let mut status = Vec::new();
    if combined {
        encoding::string::encode(1, &detail.reason, &mut status);
    }
    encoding::int32::encode(1, &i32::from(code), &mut status);
    encoding::string::encode(2, &message.to_owned(), &mut status);
    for (name, value) in details {
        let url = format!("type.googleapis.com/{name}");
        let any = new().string(1, &url).message(2, value);
        encoding::bytes::encode(3, &any.bytes, &mut status);
    }
    status
}

/// A message under construction.
struct Writer {
    bytes: Vec<u8>,
    /// Keep `bytes` valid UTF-8, by padding values of more than 127 bytes.
    utf8: bool,
}

impl Writer {
    fn string(self, number: u32, text: &str) -> Self {
        match text {
            "" => self,
            text => self.field(number, text.into(), b" "),
        }
    }

    fn message(self, number: u32, message: Self) -> Self {
        self.field(number, message.bytes, &UNKNOWN_FIELD)
    }

    fn field(mut self, number: u32, mut value: Vec<u8>, padding: &[u8]) -> Self {
        encoding::encode_key(number, WireType::LengthDelimited, &mut self.bytes);
        if self.utf8 && value.len() > 0x7f {
            while !UTF8_LEAD.contains(&(value.len() & 0x7f)) {
                value.extend(padding);
            }
            // A varint may end with a zero byte. The two bytes before it form one character.
            let (low, high) = (value.len() & 0x7f, value.len() >> 7);
            self.bytes.extend([0x80 | low as u8, 0x80 | high as u8, 0]);
        } else {
            encoding::encode_varint(value.len() as u64, &mut self.bytes);
        }
        self.bytes.extend(value);
        self
    }
}
