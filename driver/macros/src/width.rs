//! The expressions that search a value for a `usize` which rkyv would cut. The driver's
//! `message/width/plan.rs` explains them.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Path, Type};

use crate::types::{arguments, is_plain};

/// Returns the `Check` for the type `ty`, unless it needs none. The tokens of `shape` only say how
/// far to descend, so a wrong shape still compiles.
pub(crate) fn check(root: &Path, ty: &TokenStream, shape: &Type) -> Option<TokenStream> {
    let plan = (!is_plain(shape)).then(|| plan(root, shape))?;
    Some(quote!({
        let __of = #root::__private::Of::<#ty>::TYPE;
        #plan.check()
    }))
}

/// Returns the `Check` for a field with `#[rkyv(with = ..)]`.
pub(crate) fn check_with(root: &Path, ty: &Type, with: &TokenStream) -> TokenStream {
    quote!(#root::__private::Of::<#ty>::TYPE.with::<#with>().plan().check())
}

fn plan(root: &Path, shape: &Type) -> TokenStream {
    let exact = quote!(#root::__private::Of::exact);
    let inner = arguments(shape).into_iter().map(|argument| match is_plain(argument) {
        true => exact.clone(),
        false => {
            let plan = plan(root, argument);
            quote!(|__of| #plan)
        }
    });
    let mut inner: Vec<_> = inner.collect();
    if inner.is_empty() {
        // It may be an alias of a list or a map.
        inner = vec![exact.clone(), exact];
    }
    let mut plans =
        inner.iter().enumerate().map(|(at, element)| quote!(__of.at::<#at>().plan(#element)));
    let first = plans.next();
    quote!(#first #(.and(#plans))*)
}

/// Returns the hidden function `name` of a method, which has the `Check` of one of its bodies.
pub(crate) fn hook(name: &str, root: &Path, ty: &TokenStream, check: &TokenStream) -> TokenStream {
    let name = quote::format_ident!("__check_{name}");
    quote! {
        #[inline]
        fn #name() -> #root::__private::Check<#ty> { #check }
    }
}
