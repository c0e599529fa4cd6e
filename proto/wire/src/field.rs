//! Single, optional and repeated fields, and maps.

use std::collections::{BTreeMap, BTreeSet};

use imbl::{OrdMap, OrdSet, Vector};

use crate::{Error, Fields, Kind, Raw, Result, Value, Writer, reader};

/// The type of a struct field: zero or more values with the same protobuf field number.
pub trait Field: Sized {
    fn write_field(&self, number: u32, out: &mut Writer);

    fn read_field(number: u32, fields: &Fields<'_>) -> Result<Self>;
}

/// A message is required. A scalar is omitted if it is zero or empty.
impl<T: Value> Field for T {
    fn write_field(&self, number: u32, out: &mut Writer) {
        match T::KIND {
            Kind::Message => self.write_present(number, out),
            _ => write_nonzero(self, number, out),
        }
    }

    fn read_field(number: u32, fields: &Fields<'_>) -> Result<Self> {
        match T::KIND {
            Kind::Message => T::read(fields.last(number).ok_or_else(Error::missing)?),
            _ => read_or_zero(number, fields),
        }
    }
}

fn write_nonzero<T: Value>(value: &T, number: u32, out: &mut Writer) {
    out.nonzero_field(number, T::KIND, |out| value.write(out));
}

fn read_or_zero<T: Value>(number: u32, fields: &Fields<'_>) -> Result<T> {
    T::read(fields.last(number).unwrap_or(match T::KIND {
        Kind::Varint => Raw::Varint(0),
        Kind::Fixed64 => Raw::Fixed64(0),
        Kind::Bytes | Kind::Message => Raw::Bytes(&[]),
    }))
}

impl<T: Value> Field for Option<T> {
    fn write_field(&self, number: u32, out: &mut Writer) {
        if let Some(value) = self {
            value.write_present(number, out);
        }
    }

    fn read_field(number: u32, fields: &Fields<'_>) -> Result<Self> {
        fields.last(number).map(T::read).transpose()
    }
}

/// Numeric values are packed into one field, as proto3 does.
fn write_repeated<'a, T: Value + 'a>(
    values: impl Iterator<Item = &'a T>,
    number: u32,
    out: &mut Writer,
) {
    match T::KIND {
        Kind::Varint | Kind::Fixed64 => {
            out.nonzero_field(number, Kind::Bytes, |out| values.for_each(|v| v.write(out)));
        }
        Kind::Bytes | Kind::Message => values.for_each(|value| value.write_present(number, out)),
    }
}

fn read_repeated<T: Value>(number: u32, fields: &Fields<'_>) -> Result<Vec<T>> {
    let mut values = Vec::new();
    for raw in fields.all(number) {
        match (T::KIND, raw) {
            (Kind::Varint | Kind::Fixed64, Raw::Bytes(mut packed)) => {
                while !packed.is_empty() {
                    values.push(T::read(match T::KIND {
                        Kind::Varint => Raw::Varint(reader::varint(&mut packed)?),
                        _ => Raw::Fixed64(u64::from_le_bytes(reader::array(&mut packed)?)),
                    })?);
                }
            }
            _ => values.push(T::read(raw)?),
        }
    }
    Ok(values)
}

macro_rules! repeated {
    ($($collection:ident<T $(: $($bound:ident),+)?>),+) => {$(
        impl<T: Value $($(+ $bound)+)?> Field for $collection<T> {
            fn write_field(&self, number: u32, out: &mut Writer) {
                write_repeated(self.iter(), number, out);
            }

            fn read_field(number: u32, fields: &Fields<'_>) -> Result<Self> {
                Ok(read_repeated::<T>(number, fields)?.into_iter().collect())
            }
        }
    )+};
}

repeated!(Vec<T>, Vector<T: Clone>, BTreeSet<T: Ord>, OrdSet<T: Ord, Clone>);

macro_rules! maps {
    ($($map:ident),+) => {$(
        /// An entry omits its value if that is an empty message, to match prost. Outside maps, an
        /// empty message is written.
        impl<K: Value + Ord + Clone, V: Value + Clone> Field for $map<K, V> {
            fn write_field(&self, number: u32, out: &mut Writer) {
                for (key, value) in self {
                    out.message(number, |out| {
                        write_nonzero(key, 1, out);
                        write_nonzero(value, 2, out);
                    });
                }
            }

            fn read_field(number: u32, fields: &Fields<'_>) -> Result<Self> {
                let entry = |raw: Raw<'_>| {
                    let entry = raw.message()?;
                    Ok((read_or_zero::<K>(1, &entry)?, read_or_zero::<V>(2, &entry)?))
                };
                fields.all(number).map(entry).collect()
            }
        }
    )+};
}

maps!(BTreeMap, OrdMap);
