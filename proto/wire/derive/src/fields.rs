//! Generates the code for the fields of a struct or variant.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Error, Fields, Member, Result};

use crate::attributes::{Attributes, is_wire};

/// The code for one message.
pub(crate) struct Message {
    /// Binds all fields: `{ name: field_0, ... }`.
    pub(crate) pattern: TokenStream,
    /// Writes the bound fields to `out`, the writer in the generated function.
    pub(crate) write: TokenStream,
    /// Initialises all fields from `fields`, the encoded input of the generated function: `{ name:
    /// ..., ... }`.
    pub(crate) read: TokenStream,
}

impl Message {
    pub(crate) fn new(fields: &Fields) -> Result<Self> {
        let attributes = Attributes::parse_all(fields.iter().map(|field| &field.attrs[..]))?;
        let (mut bindings, mut writes, mut reads) = (Vec::new(), Vec::new(), Vec::new());
        let members = fields.members().zip(fields).zip(attributes);
        for (index, ((member, field), attributes)) in members.enumerate() {
            let binding = format_ident!("field_{index}");
            bindings.push(quote!(#member: #binding));
            if attributes.skip {
                reads.push(quote!(#member: Default::default()));
                continue;
            }
            let number = match attributes.flatten {
                true => None,
                false => Some(attributes.required_number(field)?),
            };
            if number == Some(0) {
                return Err(Error::new_spanned(field, "field numbers start at 1"));
            }
            let (write, read) = functions(&attributes);
            let argument = number.map(|number| quote!(#number,));
            let label = quote!(#member).to_string();
            let order = number.unwrap_or(u32::MAX);
            let mut write = quote!(#write(#binding, #argument out););
            if attributes.unhashed {
                write = quote!(if !out.is_for_hash() { #write });
            }
            writes.push((order, write));
            reads.push(quote! {
                #member: #read(#argument fields).map_err(|error| error.in_field(#label))?
            });
        }
        // Write the fields in ascending order, so that only messages with flattened fields (whose
        // own fields join this message) need sorting at run time.
        writes.sort_by_key(|(order, _)| *order);
        Ok(Self {
            pattern: quote!({ #(#bindings),* }),
            write: writes.into_iter().map(|(_, write)| write).collect(),
            read: quote!({ #(#reads),* }),
        })
    }
}

/// Returns the functions that write and read a field.
fn functions(attributes: &Attributes) -> (TokenStream, TokenStream) {
    match &attributes.with {
        Some(module) => (quote!(#module::write), quote!(#module::read)),
        None if attributes.flatten => (
            quote!(::fleet_wire::Wire::write_fields),
            quote!(::fleet_wire::Wire::read_fields),
        ),
        None => (
            quote!(::fleet_wire::Field::write_field),
            quote!(::fleet_wire::Field::read_field),
        ),
    }
}

/// Returns the field of a variant if it is the only one and has no `wire` attribute.
pub(crate) fn only_plain_field(fields: &Fields) -> Option<Member> {
    let is_plain = fields.len() == 1 && !fields.iter().flat_map(|field| &field.attrs).any(is_wire);
    fields.members().next().filter(|_| is_plain)
}
