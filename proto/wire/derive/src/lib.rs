//! `#[derive(Wire)]`, which implements protobuf encoding and decoding for a type. The crate
//! `fleet-wire` documents it.

mod attributes;
mod fields;

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Data, DataEnum, DeriveInput, Error, Fields, Ident, Result};

use self::{attributes::Attributes, fields::Message};

#[proc_macro_derive(Wire, attributes(wire))]
pub fn derive(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let input = syn::parse_macro_input!(input as DeriveInput);
    expand(&input)
        .unwrap_or_else(Error::into_compile_error)
        .into()
}

fn expand(input: &DeriveInput) -> Result<TokenStream> {
    let name = &input.ident;
    // `#[wire(finish = f)]` names a function that validates or completes the decoded value.
    let finish = match Attributes::parse(&input.attrs)?.finish {
        Some(finish) => quote!(#finish),
        None => quote!(Ok),
    };
    match &input.data {
        Data::Struct(data) => match &data.fields {
            Fields::Unnamed(fields) if fields.unnamed.len() == 1 => {
                let inner = &fields.unnamed[0].ty;
                let kind = quote!(<#inner as ::fleet_wire::Value>::KIND);
                let write = quote!(::fleet_wire::Value::write(&self.0, out));
                let read = quote!(#finish(Self(::fleet_wire::Value::read(raw)?)));
                Ok(impl_value(name, &kind, &write, &read))
            }
            fields => {
                let Message {
                    pattern,
                    write,
                    read,
                } = Message::new(fields)?;
                let write = quote!(let Self #pattern = self; #write);
                Ok(impl_wire(name, &write, &quote!(#finish(Self #read))))
            }
        },
        Data::Enum(data)
            if data
                .variants
                .iter()
                .all(|variant| variant.fields.is_empty()) =>
        {
            plain_enum(name, data)
        }
        Data::Enum(data) => one_of(name, data, &finish),
        Data::Union(_) => Err(Error::new_spanned(name, "a union cannot be encoded")),
    }
}

fn plain_enum(name: &Ident, data: &DataEnum) -> Result<TokenStream> {
    let attributes = Attributes::parse_all(data.variants.iter().map(|v| &v.attrs[..]))?;
    let (mut names, mut numbers) = (Vec::new(), Vec::new());
    for (variant, attributes) in data.variants.iter().zip(attributes) {
        names.push(&variant.ident);
        numbers.push(u64::from(attributes.required_number(variant)?));
    }
    let write = quote!(out.varint(match self { #(Self::#names => #numbers,)* }));
    let read = quote! {
        match raw.varint()? {
            #(#numbers => Ok(Self::#names),)*
            other => Err(::fleet_wire::Error::unknown(other)),
        }
    };
    Ok(impl_value(
        name,
        &quote!(::fleet_wire::Kind::Varint),
        &write,
        &read,
    ))
}

fn one_of(name: &Ident, data: &DataEnum, finish: &TokenStream) -> Result<TokenStream> {
    let attributes = Attributes::parse_all(data.variants.iter().map(|v| &v.attrs[..]))?;
    let (mut writes, mut reads, mut nested) = (Vec::new(), Vec::new(), Vec::new());
    for (variant, attributes) in data.variants.iter().zip(attributes) {
        let ident = &variant.ident;
        if attributes.flatten {
            writes
                .push(quote!(Self::#ident(value) => ::fleet_wire::Wire::write_fields(value, out)));
            nested.push(ident);
            continue;
        }
        let number = attributes.required_number(variant)?;
        if attributes.unhashed {
            writes.push(
                quote!(Self::#ident { .. } if out.is_for_hash() => out.message(#number, |_| {})),
            );
        }
        let read = if let Some(member) = fields::only_plain_field(&variant.fields) {
            writes.push(quote! {
                Self::#ident { #member: value } => ::fleet_wire::Value::write_present(value, #number, out)
            });
            quote!(Ok(Self::#ident { #member: ::fleet_wire::Value::read(raw)? }))
        } else {
            let Message {
                pattern,
                write,
                read,
            } = Message::new(&variant.fields)?;
            writes.push(quote!(Self::#ident #pattern => out.message(#number, |out| { #write })));
            quote!({ let fields = &raw.message()?; Ok(Self::#ident #read) })
        };
        let label = ident.to_string();
        reads.push(quote!(#number => (#label, |raw| #read)));
    }
    let wire = impl_wire(
        name,
        &quote!(match self { #(#writes,)* }),
        &quote! {
            let variant = <Self as ::fleet_wire::OneOf>::find(fields)?;
            #finish(variant.ok_or_else(::fleet_wire::Error::missing)?)
        },
    );
    Ok(quote! {
        #wire

        #[automatically_derived]
        #[allow(unused_variables, clippy::needless_question_mark)]
        impl ::fleet_wire::OneOf for #name {
            fn read_variant(number: u32, raw: ::fleet_wire::Raw<'_>) -> ::fleet_wire::Result<Option<Self>> {
                type Read<T> = fn(::fleet_wire::Raw<'_>) -> ::fleet_wire::Result<T>;
                let (label, read): (&str, Read<Self>) = match number {
                    #(#reads,)*
                    _ => {
                        #(if let Some(value) = ::fleet_wire::OneOf::read_variant(number, raw)? {
                            return Ok(Some(Self::#nested(value)));
                        })*
                        return Ok(None);
                    }
                };
                read(raw).map(Some).map_err(|error| error.in_field(label))
            }
        }
    })
}

fn impl_wire(name: &Ident, write: &TokenStream, read: &TokenStream) -> TokenStream {
    quote! {
        #[automatically_derived]
        #[allow(unused_variables, clippy::needless_question_mark)]
        impl ::fleet_wire::Wire for #name {
            fn write_fields(&self, out: &mut ::fleet_wire::Writer) { #write }

            fn read_fields(fields: &::fleet_wire::Fields<'_>) -> ::fleet_wire::Result<Self> { #read }
        }
    }
}

fn impl_value(
    name: &Ident,
    kind: &TokenStream,
    write: &TokenStream,
    read: &TokenStream,
) -> TokenStream {
    quote! {
        #[automatically_derived]
        impl ::fleet_wire::Value for #name {
            const KIND: ::fleet_wire::Kind = #kind;

            fn write(&self, out: &mut ::fleet_wire::Writer) { #write }

            fn read(raw: ::fleet_wire::Raw<'_>) -> ::fleet_wire::Result<Self> { #read }
        }
    }
}
