//! The code of `#[derive(SendSync)]`, which exists only to make the build faster.
//!
//! The compiler proves `Send` and `Sync` by visiting all fields of a type, and repeats that for each `#[async_trait]`
//! method that holds the type. For large shared types, this took most of the build time of some crates. The macro
//! checks the fields once and implements both traits explicitly, so later proofs end at this type.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Data, DeriveInput, Error, Result};

pub(crate) fn expand(input: &DeriveInput) -> Result<TokenStream> {
    let name = &input.ident;
    let fields = match &input.data {
        Data::Struct(data) => Vec::from_iter(&data.fields),
        Data::Enum(data) => data.variants.iter().flat_map(|variant| &variant.fields).collect(),
        Data::Union(_) => return Err(Error::new_spanned(name, "a union cannot derive SendSync")),
    };
    if !input.generics.params.is_empty() {
        return Err(Error::new_spanned(name, "a generic type cannot derive SendSync"));
    }
    let field_types = fields.iter().map(|field| &field.ty);

    // SAFETY: the constant compiles only if every field is `Send` and `Sync`. That is the condition under which the
    // compiler would implement both traits itself.
    Ok(quote! {
        #[allow(unsafe_code)]
        const _: () = {
            const fn require_send_and_sync<T: ?Sized + Send + Sync>() {}
            #(require_send_and_sync::<#field_types>();)*

            unsafe impl Send for #name {}
            unsafe impl Sync for #name {}
        };
    })
}
