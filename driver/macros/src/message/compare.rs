//! The comparisons that `#[message(derive(..))]` adds to the derived ones: of two `View`s, and of
//! a received value with an owned one.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};

use super::shape::{Field, Shape};
use crate::arguments::mentions;

pub(super) fn expand(shape: &Shape) -> TokenStream {
    let Shape { root, ident, generics, .. } = shape;
    if !shape.derives("PartialEq") || shape.options.has("remote") {
        return quote!();
    }
    let (parameters, arguments, _) = generics.split_for_impl();
    let archived = shape.archived();
    let bounds = shape.archive_bounds();
    let view = quote!(#root::View<#ident #arguments>);
    // A `View` compares like its archived value, so these two compare a `View` with another.
    let equal = quote! {
        impl #parameters ::core::cmp::PartialEq<#view> for #archived #arguments
        where #bounds Self: ::core::cmp::PartialEq,
        {
            fn eq(&self, __other: &#view) -> bool {
                <Self as ::core::cmp::PartialEq>::eq(self, __other)
            }
        }
    };
    let order = shape.derives("PartialOrd").then(|| {
        quote! {
            impl #parameters ::core::cmp::PartialOrd<#view> for #archived #arguments
            where #bounds Self: ::core::cmp::PartialOrd,
            {
                fn partial_cmp(&self, __other: &#view)
                    -> ::core::option::Option<::core::cmp::Ordering>
                {
                    <Self as ::core::cmp::PartialOrd>::partial_cmp(self, __other)
                }
            }
        }
    });
    let has_own = mentions(&shape.options.list("compare"), "PartialEq");
    let owned = (!has_own && !shape.is_recursive()).then(|| with_owned(shape));
    quote!(#equal #order #owned)
}

/// rkyv's `compare(PartialEq)` does not compile if it cannot compare one field. Here `for<'__a>`
/// defers that bound until the comparison is used.
fn with_owned(shape: &Shape) -> TokenStream {
    let Shape { ident, generics, .. } = shape;
    let (parameters, arguments, _) = generics.split_for_impl();
    let archived = shape.archived();
    let bounds = shape.archive_bounds();
    let comparer = |field: &Field| {
        let ty = shape.checked_type(field);
        (shape.archived_type(field), quote!(::core::cmp::PartialEq<#ty>))
    };
    let (types, traits): (Vec<_>, Vec<_>) = shape.fields().map(comparer).unzip();
    let arms = shape.variants.iter().map(|variant| {
        let members: Vec<_> = variant.fields.iter().map(|field| &field.member).collect();
        let ours: Vec<_> = variant.fields.iter().map(|field| &field.binding).collect();
        let theirs: Vec<_> = ours.iter().map(|binding| format_ident!("{binding}_owned")).collect();
        let (types, traits): (Vec<_>, Vec<_>) = variant.fields.iter().map(comparer).unzip();
        let left = variant.of(&archived);
        let right = variant.of(ident);
        quote! {
            (#left { #(#members: #ours,)* }, #right { #(#members: #theirs,)* }) => {
                true #(&& <#types as #traits>::eq(#ours, #theirs))*
            }
        }
    });
    let others = (shape.variants.len() > 1).then(|| quote!(_ => false,));
    quote! {
        #[automatically_derived]
        impl #parameters ::core::cmp::PartialEq<#ident #arguments> for #archived #arguments
        where #bounds #(for<'__a> #types: #traits,)*
        {
            fn eq(&self, __other: &#ident #arguments) -> bool {
                match (self, __other) { #(#arms)* #others }
            }
        }
    }
}
