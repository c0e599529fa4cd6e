//! Parses `#[wire(...)]`, the attributes of `#[derive(Wire)]`.

use std::collections::BTreeSet;

use quote::ToTokens;
use syn::{Attribute, Error, Ident, LitInt, Path, Result, Token, parse::ParseStream};

/// The highest field number that protobuf allows.
const MAX_NUMBER: u32 = (1 << 29) - 1;

#[derive(Default)]
pub(crate) struct Attributes {
    /// The protobuf field number.
    pub(crate) number: Option<u32>,
    /// The value's fields or variants are part of the enclosing message.
    pub(crate) flatten: bool,
    /// The field is not encoded, and decodes as its default.
    pub(crate) skip: bool,
    /// The value is left out by `Wire::encode_for_hash`.
    pub(crate) unhashed: bool,
    /// A module with custom `write` and `read` functions.
    pub(crate) with: Option<Path>,
    /// On a type: a function that validates or completes the value after decoding.
    pub(crate) finish: Option<Path>,
}

impl Attributes {
    pub(crate) fn parse(attributes: &[Attribute]) -> Result<Self> {
        let mut parsed = Self::default();
        for attribute in attributes.iter().filter(|attribute| is_wire(attribute)) {
            attribute.parse_args_with(|input: ParseStream<'_>| parsed.parse_list(input))?;
        }
        Ok(parsed)
    }

    /// Parses the attributes of all fields or variants of a type, and rejects duplicate numbers.
    pub(crate) fn parse_all<'a>(items: impl Iterator<Item = &'a [Attribute]>) -> Result<Vec<Self>> {
        let mut used = BTreeSet::new();
        let parse = |attributes: &[Attribute]| {
            let parsed = Self::parse(attributes)?;
            match parsed.number {
                Some(number) if !used.insert(number) => Err(Error::new_spanned(
                    attributes.last(),
                    format!("the number {number} is used twice"),
                )),
                _ => Ok(parsed),
            }
        };
        items.map(parse).collect()
    }

    pub(crate) fn required_number(&self, item: impl ToTokens) -> Result<u32> {
        self.number.ok_or_else(|| {
            Error::new_spanned(item, "add #[wire(N)] with a number that was never used")
        })
    }

    fn parse_list(&mut self, input: ParseStream<'_>) -> Result<()> {
        while !input.is_empty() {
            if let Some(literal) = input.parse::<Option<LitInt>>()? {
                let number = literal.base10_parse()?;
                if number > MAX_NUMBER {
                    return Err(Error::new_spanned(literal, "the number is too large"));
                }
                self.number = Some(number);
            } else {
                let key: Ident = input.parse()?;
                let path = || input.parse::<Token![=]>().and_then(|_| input.parse());
                match key.to_string().as_str() {
                    "flatten" => self.flatten = true,
                    "skip" => self.skip = true,
                    "unhashed" => self.unhashed = true,
                    "with" => self.with = Some(path()?),
                    "finish" => self.finish = Some(path()?),
                    _ => return Err(Error::new_spanned(key, "unknown wire attribute")),
                }
            }
            input.parse::<Option<Token![,]>>()?;
        }
        Ok(())
    }
}

pub(crate) fn is_wire(attribute: &Attribute) -> bool {
    attribute.path().is_ident("wire")
}
