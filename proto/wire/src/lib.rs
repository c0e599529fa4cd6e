//! Protobuf encoding for domain types, without generated structs and conversions (docs/adr/0017).
//!
//! ```
//! use fleet_wire::Wire;
//!
//! #[derive(Debug, PartialEq, Wire)]
//! struct Exit {
//!     #[wire(1)]
//!     code: Option<i32>,
//!     #[wire(4)]
//!     output: Vec<String>,
//! }
//!
//! let exit = Exit { code: Some(3), output: Vec::new() };
//! assert_eq!(exit.encode(), [8, 3]);
//! assert_eq!(Exit::decode(&[8, 3]), Ok(exit));
//! ```
//!
//! Equal values have equal bytes, and these are the bytes that prost writes: fields ascend by
//! number, maps ascend by key, and scalars that are zero or empty are omitted. Decoding skips
//! unknown fields. It rejects a missing message field (unless it is an `Option`), an unknown
//! variant, a number that is out of range and a value that its type does not accept. If a single
//! field occurs twice, the last one counts.
//!
//! | Rust | Protobuf |
//! |---|---|
//! | struct with named fields | message |
//! | struct with one unnamed field | the type of that field |
//! | enum whose variants have no fields | enum |
//! | other enum | message with one `oneof` |
//! | - variant without fields | empty message |
//! | - variant with one field that has no attribute | the type of that field |
//! | - variant whose fields have attributes | message |
//! | `(A, B)`, `Result<A, B>` | message with the fields 1 and 2 |
//! | `Option`; lists and sets; maps | `optional`; `repeated`; `map` |
//!
//! | Attribute | Meaning |
//! |---|---|
//! | `#[wire(3)]` | The number of a field or variant. Never change or reuse one. |
//! | `#[wire(3, with = m)]` | Uses `m::write` and `m::read`, which have the signatures of [`Field`]. See [`with`]. |
//! | `#[wire(flatten)]` | The fields or variants of the value are part of the enclosing message. |
//! | `#[wire(flatten, with = m)]` | Uses `m::write` and `m::read`, which have the signatures of [`Wire`]. |
//! | `#[wire(skip)]` | Not encoded. Decodes as the default. |
//! | `#[wire(3, unhashed)]` | [`Wire::encode_for_hash`] leaves out this field, or the content of this variant. |
//! | `#[wire(finish = f)]` on a type | Calls `f(value) -> Result<Self>` after decoding, to validate the value or to compute skipped fields. |

mod error;
mod field;
mod message;
mod reader;
mod value;
pub mod with;
mod writer;

pub use fleet_wire_derive::Wire;

pub use self::{
    error::{Error, Result},
    field::Field,
    message::{OneOf, Wire},
    reader::{Fields, Raw},
    value::Value,
    writer::{Kind, Writer},
};
