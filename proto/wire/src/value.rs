//! The protobuf encoding of scalar values.

use std::{path::PathBuf, sync::Arc, time::Duration};

use crate::{Error, Kind, Raw, Result, Writer};

/// A scalar, an enum or a message: the content of one occurrence of a field.
pub trait Value: Sized {
    const KIND: Kind;

    /// Writes the payload, without the key (field number and wire type) and the length.
    fn write(&self, out: &mut Writer);

    fn read(raw: Raw<'_>) -> Result<Self>;

    /// Writes the value as a field, even if it is zero or empty.
    fn write_present(&self, number: u32, out: &mut Writer) {
        out.field(number, Self::KIND, |out| self.write(out));
    }
}

/// Implements [`Value`] for a type that is encoded as a string.
///
/// The first expression returns the text. The second returns `None` if the text is invalid.
#[macro_export]
macro_rules! text_value {
    ($type:ty, |$value:ident| $format:expr, |$text:ident| $parse:expr) => {
        impl $crate::Value for $type {
            const KIND: $crate::Kind = $crate::Kind::Bytes;

            fn write(&self, out: &mut $crate::Writer) {
                let $value = self;
                out.bytes($format.as_bytes());
            }

            fn read(raw: $crate::Raw<'_>) -> $crate::Result<Self> {
                let $text = raw.text()?;
                $parse.ok_or_else(|| $crate::Error::invalid($text))
            }
        }
    };
}

text_value!(String, |value| value, |text| Some(text.to_owned()));
text_value!(Arc<str>, |value| value, |text| Some(text.into()));

text_value!(PathBuf, |path| path.to_string_lossy(), |text| Some(
    text.into()
));

macro_rules! integers {
    ($($type:ty as $wide:ty),+) => {$(
        impl Value for $type {
            const KIND: Kind = Kind::Varint;

            fn write(&self, out: &mut Writer) {
                out.varint(<$wide>::from(*self) as u64);
            }

            fn read(raw: Raw<'_>) -> Result<Self> {
                let value = raw.varint()? as $wide;
                Self::try_from(value).map_err(|_| Error::invalid(value))
            }
        }
    )+};
}

integers!(u16 as u64, u32 as u64, u64 as u64, i32 as i64, i64 as i64);

impl Value for bool {
    const KIND: Kind = Kind::Varint;

    fn write(&self, out: &mut Writer) {
        out.varint(u64::from(*self));
    }

    fn read(raw: Raw<'_>) -> Result<Self> {
        Ok(raw.varint()? != 0)
    }
}

/// Encoded in whole milliseconds.
impl Value for Duration {
    const KIND: Kind = Kind::Varint;

    fn write(&self, out: &mut Writer) {
        out.varint(u64::try_from(self.as_millis()).unwrap_or(u64::MAX));
    }

    fn read(raw: Raw<'_>) -> Result<Self> {
        raw.varint().map(Self::from_millis)
    }
}

macro_rules! byte_strings {
    ($($type:ty),+) => {$(
        impl Value for $type {
            const KIND: Kind = Kind::Bytes;

            fn write(&self, out: &mut Writer) {
                out.bytes(self);
            }

            fn read(raw: Raw<'_>) -> Result<Self> {
                Ok(raw.bytes()?.into())
            }
        }
    )+};
}

byte_strings!(Vec<u8>, Arc<[u8]>);
