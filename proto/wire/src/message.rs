//! Messages and `oneof`s.

use std::sync::Arc;

use crate::{Error, Field, Fields, Kind, Raw, Result, Value, Writer};

/// A type that is encoded as a protobuf message.
pub trait Wire: Sized {
    fn write_fields(&self, out: &mut Writer);

    fn read_fields(fields: &Fields<'_>) -> Result<Self>;

    #[must_use]
    fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        self.write_fields(&mut out);
        out.finish()
    }

    /// Encodes the value without its `#[wire(unhashed)]` parts. The result cannot be decoded.
    #[must_use]
    fn encode_for_hash(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.is_for_hash = true;
        self.write_fields(&mut out);
        out.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        Self::read_fields(&Fields::parse(bytes)?)
    }
}

/// An enum whose variants are the fields of a `oneof`.
pub trait OneOf: Sized {
    /// Returns `None` if no variant has this number.
    fn read_variant(number: u32, raw: Raw<'_>) -> Result<Option<Self>>;

    /// Returns the last variant in a message, or `None` if it has no known one.
    fn find(fields: &Fields<'_>) -> Result<Option<Self>> {
        let mut fields = fields.as_slice().iter().rev();
        let found = fields.find_map(|(number, raw)| Self::read_variant(*number, *raw).transpose());
        found.transpose()
    }
}

impl<T: Wire> Value for T {
    const KIND: Kind = Kind::Message;

    fn write(&self, out: &mut Writer) {
        self.write_fields(out);
    }

    fn read(raw: Raw<'_>) -> Result<Self> {
        Self::read_fields(&raw.message()?)
    }
}

macro_rules! pointers {
    ($($pointer:ident),+) => {$(
        impl<T: Wire> Wire for $pointer<T> {
            fn write_fields(&self, out: &mut Writer) {
                T::write_fields(self, out);
            }

            fn read_fields(fields: &Fields<'_>) -> Result<Self> {
                T::read_fields(fields).map(Self::new)
            }
        }
    )+};
}

pointers!(Box, Arc);

impl<A: Field, B: Field> Wire for (A, B) {
    fn write_fields(&self, out: &mut Writer) {
        self.0.write_field(1, out);
        self.1.write_field(2, out);
    }

    fn read_fields(fields: &Fields<'_>) -> Result<Self> {
        Ok((A::read_field(1, fields)?, B::read_field(2, fields)?))
    }
}

impl<T: Value, E: Value> OneOf for Result<T, E> {
    fn read_variant(number: u32, raw: Raw<'_>) -> Result<Option<Self>> {
        Ok(match number {
            1 => Some(Ok(T::read(raw)?)),
            2 => Some(Err(E::read(raw)?)),
            _ => None,
        })
    }
}

impl<T: Value, E: Value> Wire for Result<T, E> {
    fn write_fields(&self, out: &mut Writer) {
        match self {
            Ok(value) => value.write_present(1, out),
            Err(error) => error.write_present(2, out),
        }
    }

    fn read_fields(fields: &Fields<'_>) -> Result<Self> {
        Self::find(fields)?.ok_or_else(Error::missing)
    }
}
