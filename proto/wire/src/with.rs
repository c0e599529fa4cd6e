//! Alternatives to the default protobuf encoding of a field, for `#[wire(N, with = ...)]`.

use crate::{Error, Field, Fields, OneOf, Result, Value, Wire, Writer};

/// A message that is omitted if it equals its default.
///
/// Use it for a new message field: values that do not set the field are then encoded as before.
pub mod omit_default {
    use super::{Value, Writer};

    pub use super::or_default::read;

    pub fn write<T: Value + Default + PartialEq>(value: &T, number: u32, out: &mut Writer) {
        if *value != T::default() {
            value.write_present(number, out);
        }
    }
}

/// A message that is always written, and decodes as its default if it is absent.
pub mod or_default {
    use super::{Field, Fields, Result, Value};

    pub use super::required::write;

    pub fn read<T: Value + Default>(number: u32, fields: &Fields<'_>) -> Result<T> {
        Ok(Option::<T>::read_field(number, fields)?.unwrap_or_default())
    }
}

/// A scalar that is written even if it is zero, and must be present.
pub mod required {
    use super::{Error, Fields, Result, Value, Writer};

    pub fn write<T: Value>(value: &T, number: u32, out: &mut Writer) {
        value.write_present(number, out);
    }

    pub fn read<T: Value>(number: u32, fields: &Fields<'_>) -> Result<T> {
        T::read(fields.last(number).ok_or_else(Error::missing)?)
    }
}

/// An optional scalar for which zero or empty means `None`.
pub mod zero_is_none {
    use super::{Field, Fields, Result, Value, Writer};

    pub fn write<T: Value>(value: &Option<T>, number: u32, out: &mut Writer) {
        if let Some(value) = value {
            value.write_field(number, out);
        }
    }

    pub fn read<T: Value + Default + PartialEq>(
        number: u32,
        fields: &Fields<'_>,
    ) -> Result<Option<T>> {
        Ok(Option::<T>::read_field(number, fields)?.filter(|value| *value != T::default()))
    }
}

/// A flag that is stored negated, so that it is `true` if absent.
pub mod negated {
    use super::{Field, Fields, Result, Writer};

    pub fn write(value: &bool, number: u32, out: &mut Writer) {
        (!value).write_field(number, out);
    }

    pub fn read(number: u32, fields: &Fields<'_>) -> Result<bool> {
        Ok(!bool::read_field(number, fields)?)
    }
}

/// An optional list, map or option, as field 1 of an optional message.
pub mod wrapped {
    use super::{Field, Fields, Result, Writer};

    pub fn write<T: Field>(value: &Option<T>, number: u32, out: &mut Writer) {
        if let Some(value) = value {
            out.message(number, |out| value.write_field(1, out));
        }
    }

    pub fn read<T: Field>(number: u32, fields: &Fields<'_>) -> Result<Option<T>> {
        let wrapper = fields.last(number);
        wrapper
            .map(|raw| T::read_field(1, &raw.message()?))
            .transpose()
    }
}

/// An optional `oneof`, for `#[wire(flatten, with = optional_oneof)]`.
pub mod optional_oneof {
    use super::{Fields, OneOf, Result, Wire, Writer};

    pub fn write<T: Wire>(value: &Option<T>, out: &mut Writer) {
        if let Some(value) = value {
            value.write_fields(out);
        }
    }

    pub fn read<T: OneOf>(fields: &Fields<'_>) -> Result<Option<T>> {
        T::find(fields)
    }
}

/// A map as a list of messages, each with the key as field 1 and the fields of the value.
///
/// The keys must ascend, so that a map has only one encoding.
pub mod keyed {
    use super::{Error, Field, Fields, Result, Wire, Writer};

    pub fn write<'a, K: Field + 'a, V: Wire + 'a>(
        map: impl IntoIterator<Item = (&'a K, &'a V)>,
        number: u32,
        out: &mut Writer,
    ) {
        for (key, value) in map {
            out.message(number, |out| {
                key.write_field(1, out);
                value.write_fields(out);
            });
        }
    }

    pub fn read<K, V, M>(number: u32, fields: &Fields<'_>) -> Result<M>
    where
        K: Field + Ord,
        V: Wire,
        M: FromIterator<(K, V)> + IntoIterator<Item = (K, V)>,
    {
        let mut entries: Vec<(K, V)> = Vec::new();
        for raw in fields.all(number) {
            let entry = raw.message()?;
            let key = K::read_field(1, &entry)?;
            if entries.last().is_some_and(|(last, _)| *last >= key) {
                return Err(Error::new("is not sorted by key"));
            }
            entries.push((key, V::read_fields(&entry)?));
        }
        Ok(entries.into_iter().collect())
    }
}
