//! `#[message]`: its arguments, and `impl Message` or `impl AppError`. [`mod@derive`] does the rest.

use proc_macro2::TokenStream;
use quote::quote;
use syn::parse::Parser;
use syn::{Attribute, Data, DeriveInput, Error, LitStr, Path, Result, parse_quote};

use crate::arguments::{is_deprecated, key, mentions, named, set, set_name};
use crate::wire::Wire;

mod archive;
mod compare;
pub(crate) mod derive;
mod options;
mod serialize;
mod shadowed;
mod shape;

/// Bytes of the longest name of an error.
const ERROR_NAME_LEN_MAX: usize = 249;

#[derive(Default)]
struct Arguments {
    root: Option<Path>,
    wire: Wire,
    app_error: Option<LitStr>,
    /// The traits to derive for the type and for its archived type.
    derives: Vec<Path>,
}

/// After a mistake in the arguments the type is still declared, so that one error is reported.
pub(crate) fn expand(root: Path, arguments: TokenStream, item: TokenStream) -> TokenStream {
    let input = match parse_type(&item) {
        Ok(input) => input,
        Err(error) => return error.into_compile_error().into_iter().chain(item).collect(),
    };
    let mut parsed = Arguments::default();
    let checked = parsed.parse(arguments);
    let root = parsed.root.clone().unwrap_or(root);
    let impls = checked.map_or_else(Error::into_compile_error, |()| parsed.impls(&root, &input));
    let derives = &parsed.derives;
    let missing = derives.iter().filter(|wanted| !is_derived(&input.attrs, wanted));
    quote! {
        #[derive(#root::__private::Archives, #(#missing),*)]
        #[__message(#root, #(#derives),*)]
        #input
        #impls
    }
}

impl Arguments {
    fn parse(&mut self, tokens: TokenStream) -> Result<()> {
        let parser = syn::meta::parser(|meta| match &*key(&meta) {
            "crate" => set(&mut self.root, &meta),
            "app_error" => set_name(&mut self.app_error, &meta, ERROR_NAME_LEN_MAX),
            "derive" => meta.parse_nested_meta(|meta| {
                self.derives.push(meta.path);
                Ok(())
            }),
            _ if self.wire.parse(&meta)? => Ok(()),
            _ => Err(meta.error(
                "unknown argument: expected `name`, `reply`, `incoming`, `outgoing`, \
                 `chunk_len_max`, `subscription`, `error`, `idempotent`, `app_error`, `derive` or \
                 `crate`",
            )),
        });
        parser.parse2(tokens)?;
        self.wire.check()
    }

    fn impls(&self, root: &Path, input: &DeriveInput) -> TokenStream {
        let mut generics = input.generics.clone();
        if !generics.params.is_empty() {
            let bound = parse_quote!(Self: #root::messages::Payload + #root::messages::Described);
            generics.make_where_clause().predicates.push(bound);
        }
        let (parameters, arguments, bounds) = generics.split_for_impl();
        let ident = &input.ident;
        let deprecated = is_deprecated(&input.attrs).then(|| quote!(#[allow(deprecated)]));
        let implement = |of: TokenStream, items: TokenStream| {
            quote! {
                #deprecated
                impl #parameters #root::#of for #ident #arguments #bounds { #items }
            }
        };
        let mut impls = TokenStream::new();
        if self.wire.name.is_some() {
            impls.extend(implement(
                quote!(messages::Message),
                self.wire.items(root, &quote!(messages::Message)),
            ));
            impls.extend(
                self.wire
                    .stream_items(root)
                    .map(|items| implement(quote!(messages::Streaming), items)),
            );
        }
        if let Some(name) = &self.app_error {
            let items = quote! {
                const NAME: &'static str = #name;
                const LAYOUT: ::core::option::Option<#root::messages::TypeLayout> =
                    ::core::option::Option::Some(#root::messages::TypeLayout::of::<Self>());
                fn layout_hash() -> ::core::option::Option<#root::protocol::layout::LayoutHash> {
                    #root::__private::error_hash::<Self>()
                }
                fn __to_bytes(
                    &self,
                ) -> ::core::result::Result<#root::Bytes, #root::rkyv::rancor::Error> {
                    #root::__private::payload_to_bytes(self)
                }
                fn __explain(
                    &self,
                    __error: &#root::rkyv::rancor::Error,
                ) -> #root::__private::String {
                    #root::__private::explain_payload(self, __error)
                }
            };
            impls.extend(implement(quote!(messages::AppError), items));
        }
        impls
    }
}

fn parse_type(item: &TokenStream) -> Result<DeriveInput> {
    let input = syn::parse2::<DeriveInput>(item.clone()).ok();
    let Some(input) = input.filter(|input| !matches!(input.data, Data::Union(_))) else {
        return Err(Error::new_spanned(item, "`#[message]` belongs on a struct or an enum"));
    };
    if let Some(lifetime) = input.generics.lifetimes().next() {
        let why = "a message owns its data: use `String` for `&str`, and `Vec<T>` for `&[T]`";
        return Err(Error::new_spanned(lifetime, why));
    }
    Ok(input)
}

/// Whether the type's own attributes derive `wanted`.
fn is_derived(attributes: &[Attribute], wanted: &Path) -> bool {
    let name = wanted.segments.last().map(|segment| segment.ident.to_string()).unwrap_or_default();
    let conditional =
        named(attributes, "cfg_attr").filter(|attribute| !mentions(attribute, "rkyv"));
    named(attributes, "derive").chain(conditional).any(|attribute| mentions(attribute, &name))
}
