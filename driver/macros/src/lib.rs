#![doc = include_str!("../README.md")]
//!
//! A procedural macro cannot know through which crate it was imported. So each macro exists once
//! for each crate that exports it, and the copies differ only in the path that their code names.
#![forbid(unsafe_code)]

use proc_macro::TokenStream;
use syn::parse_quote;

mod arguments;
mod layout;
mod message;
mod service;
mod types;
mod width;
mod wire;

macro_rules! macros_of {
    ($root:ident: $message:ident, $service:ident, $layout:ident) => {
        #[doc = include_str!("message.md")]
        #[proc_macro_attribute]
        pub fn $message(arguments: TokenStream, item: TokenStream) -> TokenStream {
            message::expand(parse_quote!(::$root), arguments.into(), item.into()).into()
        }

        #[doc = include_str!("service.md")]
        #[proc_macro_attribute]
        pub fn $service(arguments: TokenStream, item: TokenStream) -> TokenStream {
            service::expand(parse_quote!(::$root), arguments.into(), item.into()).into()
        }

        #[doc = include_str!("layout.md")]
        #[proc_macro_derive($layout, attributes(layout))]
        #[allow(non_snake_case)]
        pub fn $layout(item: TokenStream) -> TokenStream {
            let expanded = layout::expand(parse_quote!(::$root), item.into());
            expanded.unwrap_or_else(syn::Error::into_compile_error).into()
        }
    };
}

/// The part of `#[message]` that needs the type without the fields that `#[cfg]` removes.
#[proc_macro_derive(Archives, attributes(__message, layout, rkyv))]
pub fn archives(item: TokenStream) -> TokenStream {
    message::derive::expand(item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Removes an item, once the derives above this attribute have read it.
#[proc_macro_attribute]
pub fn discard(_: TokenStream, _: TokenStream) -> TokenStream {
    TokenStream::new()
}

macros_of!(chinwag: message, service, Layout);
macros_of!(chinwag_tokio: tokio_message, tokio_service, TokioLayout);
macros_of!(chinwag_smol: smol_message, smol_service, SmolLayout);
macros_of!(chinwag_async_std: async_std_message, async_std_service, AsyncStdLayout);
macros_of!(chinwag_compio: compio_message, compio_service, CompioLayout);
