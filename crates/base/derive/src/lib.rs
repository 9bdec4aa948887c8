//! The macros `#[derive(Codec)]` and `#[derive(SendSync)]`. Use them through `daybook-types`, which documents and tests them.

mod send_sync;

use proc_macro2::{Literal, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::meta::ParseNestedMeta;
use syn::{Attribute, Data, DataEnum, DeriveInput, Error, Expr, Fields, LitInt, Result, Type, Variant};

/// Implements `daybook_types::codec::Codec`: the fields in the order of their declaration, in an enum after a tag of one byte.
#[proc_macro_derive(Codec, attributes(codec))]
pub fn derive_codec(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    syn::parse(input).and_then(|input| expand(&input)).unwrap_or_else(Error::into_compile_error).into()
}

/// Implements `Send` and `Sync` for a type whose fields have both. The compiler then does not visit those fields again
/// for each async method that holds the type, which took most of the build time of some crates.
#[proc_macro_derive(SendSync)]
pub fn derive_send_sync(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    syn::parse(input).and_then(|input| send_sync::expand(&input)).unwrap_or_else(Error::into_compile_error).into()
}

/// The bodies of the two methods of `Codec`.
struct Methods {
    write: TokenStream,
    read: TokenStream,
}

/// The code for the fields of a struct or of a variant.
struct FieldsCode {
    /// A pattern that binds the fields, without the name before it.
    pattern: TokenStream,
    /// The statements that write the bound fields.
    writes: TokenStream,
    /// An initializer that reads the fields, without the name before it.
    reads: TokenStream,
}

fn expand(input: &DeriveInput) -> Result<TokenStream> {
    let mut version: Option<Expr> = None;
    let mut is_closed = false;
    for_each_option(&input.attrs, |option| {
        if option.path.is_ident("version") {
            version = Some(option.value()?.parse()?);
        } else if option.path.is_ident("closed") {
            is_closed = true;
        } else {
            return Err(option.error("a type accepts `version = CONSTANT` and `closed`"));
        }
        Ok(())
    })?;

    let name = &input.ident;
    let Methods { write, read } = match &input.data {
        Data::Struct(data) => struct_methods(&data.fields)?,
        Data::Enum(data) => enum_methods(data, is_closed)?,
        Data::Union(_) => return Err(Error::new_spanned(name, "a union cannot derive Codec")),
    };
    let stored_value = version.map(|version| stored_value_methods(input, &version));

    Ok(quote! {
        #[automatically_derived]
        impl ::daybook_types::codec::Codec for #name {
            fn write(&self, out: &mut ::daybook_types::codec::Writer) {
                #write
            }

            fn read(from: &mut ::daybook_types::codec::Reader) -> ::core::result::Result<Self, ::daybook_types::codec::DecodeError> {
                ::core::result::Result::Ok(#read)
            }
        }

        #stored_value
    })
}

fn struct_methods(fields: &Fields) -> Result<Methods> {
    let FieldsCode { pattern, writes, reads } = fields_code(fields)?;
    Ok(Methods { write: quote! { let Self #pattern = self; #writes }, read: quote! { Self #reads } })
}

fn enum_methods(data: &DataEnum, is_closed: bool) -> Result<Methods> {
    let mut tags = Vec::new();
    let mut write_arms = TokenStream::new();
    let mut read_arms = TokenStream::new();
    for variant in &data.variants {
        let tag = tag_of(variant)?;
        if tags.contains(&tag) {
            return Err(Error::new_spanned(&variant.ident, format!("the tag {tag} is used twice")));
        }
        tags.push(tag);

        let name = &variant.ident;
        let tag = Literal::u8_suffixed(tag);
        let FieldsCode { pattern, writes, reads } = fields_code(&variant.fields)?;
        write_arms.extend(quote! { Self::#name #pattern => { out.u8(#tag); #writes } });
        read_arms.extend(quote! { #tag => Self::#name #reads, });
    }

    let other_tags = if is_closed {
        quote! { _ => return ::core::result::Result::Err(::daybook_types::codec::DecodeError::Malformed) }
    } else {
        quote! { tag => return ::core::result::Result::Err(::daybook_types::codec::DecodeError::UnknownTag { tag }) }
    };
    Ok(Methods {
        write: quote! { match self { #write_arms } },
        read: quote! { match from.u8()? { #read_arms #other_tags } },
    })
}

/// A tag is never implied by the position of its variant, so a new variant cannot change the tags of others.
fn tag_of(variant: &Variant) -> Result<u8> {
    let mut tag: Option<LitInt> = None;
    for_each_option(&variant.attrs, |option| {
        if !option.path.is_ident("tag") {
            return Err(option.error("a variant accepts only `tag = NUMBER`"));
        }
        tag = Some(option.value()?.parse()?);
        Ok(())
    })?;

    match (tag, &variant.discriminant) {
        (Some(tag), None) => tag.base10_parse(),
        (None, Some((_, number))) => syn::parse2::<LitInt>(number.to_token_stream())?.base10_parse(),
        _ => Err(Error::new_spanned(&variant.ident, "a variant needs either `#[codec(tag = NUMBER)]` or `= NUMBER`")),
    }
}

fn fields_code(fields: &Fields) -> Result<FieldsCode> {
    let mut bindings = TokenStream::new();
    let mut writes = TokenStream::new();
    let mut reads = TokenStream::new();
    for (index, (field, member)) in fields.iter().zip(fields.members()).enumerate() {
        let Some(codec) = codec_of(&field.ty, &field.attrs)? else {
            reads.extend(quote! { #member: ::core::default::Default::default(), });
            continue;
        };

        // The name of the field cannot be the variable, because it may be `out`.
        let variable = format_ident!("field_{}", index);
        bindings.extend(quote! { #member: #variable, });
        writes.extend(quote! { #codec::write(#variable, out); });
        reads.extend(quote! { #member: #codec::read(from)?, });
    }
    Ok(FieldsCode { pattern: quote! { { #bindings .. } }, writes, reads: quote! { { #reads } } })
}

/// The path to the functions `write` and `read` for a field, or `None` if the field is skipped.
fn codec_of(field_type: &Type, attributes: &[Attribute]) -> Result<Option<TokenStream>> {
    let mut codec = Some(quote! { <#field_type as ::daybook_types::codec::Codec> });
    for_each_option(attributes, |option| {
        if option.path.is_ident("with") {
            let layout: Type = option.value()?.parse()?;
            codec = Some(quote! { <#layout as ::daybook_types::codec::Layout<#field_type>> });
        } else if option.path.is_ident("skip") {
            codec = None;
        } else {
            return Err(option.error("a field accepts `with = LAYOUT` and `skip`"));
        }
        Ok(())
    })?;
    Ok(codec)
}

fn stored_value_methods(input: &DeriveInput, version: &Expr) -> TokenStream {
    let DeriveInput { vis, ident, .. } = input;
    quote! {
        impl #ident {
            /// The stored value: the format version, then the fields.
            #vis fn encode(&self) -> ::daybook_types::codec::Bytes {
                ::daybook_types::codec::encode(#version, |out| out.put(self))
            }

            /// Reads what `encode` wrote. Fails if the format version is newer, or if bytes are left.
            #vis fn decode(bytes: ::daybook_types::codec::Bytes) -> ::core::result::Result<Self, ::daybook_types::codec::DecodeError> {
                ::daybook_types::codec::decode(bytes, #version, ::daybook_types::codec::Reader::get)
            }
        }
    }
}

fn for_each_option(attributes: &[Attribute], mut visit: impl FnMut(ParseNestedMeta) -> Result<()>) -> Result<()> {
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("codec")) {
        attribute.parse_nested_meta(&mut visit)?;
    }
    Ok(())
}
