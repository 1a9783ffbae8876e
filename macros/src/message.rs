//! `#[message]`: rkyv's derives, the layout, and `impl Message` or `impl AppError`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::parse::Parser;
use syn::{Attribute, Data, DeriveInput, Error, Field, LitStr, Path, Result, parse_quote};

use crate::arguments::{has, key, mentions, set, set_name, take};
use crate::wire::Wire;

/// Bytes of the longest name of an error.
const ERROR_NAME_LEN_MAX: usize = 249;

#[derive(Default)]
struct Arguments {
    root: Option<Path>,
    wire: Wire,
    app_error: Option<LitStr>,
}

/// After a mistake in the arguments the type is still declared, so that one error is reported.
pub(crate) fn expand(root: Path, arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut input = match parse_type(&item) {
        Ok(input) => input,
        Err(error) => return error.into_compile_error().into_iter().chain(item).collect(),
    };
    let mut parsed = Arguments::default();
    let checked = parsed.parse(arguments);
    let root = parsed.root.clone().unwrap_or(root);
    let impls = checked.and(pass_layouts_on(&mut input)).map(|()| parsed.impls(&root, &input));
    let impls = impls.unwrap_or_else(Error::into_compile_error);
    let bounds = allow_recursion(&root, &mut input);
    quote! {
        #[derive(#root::rkyv::Archive, #root::rkyv::Serialize, #root::rkyv::Deserialize)]
        #[rkyv(crate = #root::rkyv, derive(#root::Layout), attr(layout(crate = #root)))]
        #(#bounds)*
        #input
        #impls
    }
}

impl Arguments {
    fn parse(&mut self, tokens: TokenStream) -> Result<()> {
        let parser = syn::meta::parser(|meta| match &*key(&meta) {
            "crate" => set(&mut self.root, &meta),
            "app_error" => set_name(&mut self.app_error, &meta, ERROR_NAME_LEN_MAX),
            _ if self.wire.parse(&meta)? => Ok(()),
            _ => Err(meta.error(
                "unknown argument: expected `name`, `reply`, `incoming`, `outgoing`, \
                 `chunk_len_max`, `error`, `idempotent`, `app_error` or `crate`",
            )),
        });
        parser.parse2(tokens)?;
        self.wire.check()
    }

    fn impls(&self, root: &Path, input: &DeriveInput) -> TokenStream {
        let mut generics = input.generics.clone();
        if !generics.params.is_empty() {
            let bound = parse_quote!(Self: #root::Payload + #root::Described);
            generics.make_where_clause().predicates.push(bound);
        }
        let (parameters, arguments, bounds) = generics.split_for_impl();
        let ident = &input.ident;
        let implement = |of: TokenStream, items: TokenStream| {
            quote! {
                impl #parameters #root::#of for #ident #arguments #bounds { #items }
            }
        };
        let mut impls = TokenStream::new();
        if self.wire.name.is_some() {
            impls.extend(implement(quote!(Message), self.wire.items(root)));
            impls.extend(self.wire.stream_items(root).map(|it| implement(quote!(Streaming), it)));
        }
        if let Some(name) = &self.app_error {
            let items = quote! {
                const NAME: &'static str = #name;
                const LAYOUT: ::core::option::Option<#root::TypeLayout> =
                    ::core::option::Option::Some(#root::TypeLayout::of::<Self>());
                fn layout_hash() -> ::core::option::Option<#root::protocol::layout::LayoutHash> {
                    #root::Layouts::error_hash::<Self>()
                }
            };
            impls.extend(implement(quote!(AppError), items));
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

/// Rewrites `#[layout(..)]` so that rkyv puts it on the archived type.
fn pass_layouts_on(input: &mut DeriveInput) -> Result<()> {
    let pass_on = |attributes: &mut Vec<Attribute>| {
        let metas: Vec<_> = take(attributes, "layout").into_iter().map(|it| it.meta).collect();
        if !metas.is_empty() {
            attributes.push(parse_quote!(#[rkyv(attr(#(#metas),*))]));
        }
    };
    pass_on(&mut input.attrs);
    fields(&mut input.data).into_iter().for_each(|field| pass_on(&mut field.attrs));
    let Data::Enum(data) = &mut input.data else { return Ok(()) };
    let mut result = Ok(());
    for variant in &mut data.variants {
        for attribute in take(&mut variant.attrs, "layout") {
            result = result.and(attribute.parse_nested_meta(|meta| {
                if key(&meta) != "rename" {
                    return Err(meta.error("a variant takes `rename = \"..\"`"));
                }
                let (new, old) = (&variant.ident, meta.value()?.parse::<LitStr>()?);
                input.attrs.push(parse_quote!(#[rkyv(attr(layout(variant(#new = #old))))]));
                Ok(())
            }));
        }
    }
    result
}

/// rkyv's derives bound the type of every field, which is a cycle if the type contains itself.
/// Removes those bounds, and returns the attributes that replace them.
fn allow_recursion(root: &Path, input: &mut DeriveInput) -> Vec<TokenStream> {
    let (name, mut is_recursive) = (input.ident.to_string(), false);
    for field in fields(&mut input.data) {
        if mentions(&field.ty, &name) && !has(&field.attrs, "rkyv", "omit_bounds") {
            field.attrs.push(parse_quote!(#[rkyv(omit_bounds)]));
        }
        is_recursive |= has(&field.attrs, "rkyv", "omit_bounds");
    }
    let rkyv = quote!(#root::rkyv);
    let bounds = [
        (
            "serialize_bounds",
            quote!(serialize_bounds(
                __S: #rkyv::ser::Writer + #rkyv::ser::Allocator + #rkyv::ser::Sharing,
                __S::Error: #rkyv::rancor::Source,
            )),
        ),
        (
            "deserialize_bounds",
            quote!(deserialize_bounds(
                __D: #rkyv::de::Pooling,
                __D::Error: #rkyv::rancor::Source,
            )),
        ),
        (
            "bytecheck",
            quote!(bytecheck(bounds(
                __C: #rkyv::validation::ArchiveContext + #rkyv::validation::SharedContext,
                __C::Error: #rkyv::rancor::Source,
            ))),
        ),
    ];
    let missing = bounds.into_iter().filter(|(word, _)| !has(&input.attrs, "rkyv", word));
    missing.filter(|_| is_recursive).map(|(_, bound)| quote!(#[rkyv(#bound)])).collect()
}

fn fields(data: &mut Data) -> Vec<&mut Field> {
    match data {
        Data::Struct(data) => data.fields.iter_mut().collect(),
        Data::Enum(data) => data.variants.iter_mut().flat_map(|it| &mut it.fields).collect(),
        Data::Union(_) => Vec::new(),
    }
}
