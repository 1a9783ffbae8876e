//! `impl Serialize`. It has the bounds and writes the bytes of rkyv's derive, but first refuses a
//! `usize` that rkyv would cut. A wrapper on each field could do the same, but then rkyv would no
//! longer copy a list of plain structs in one piece. A recursive type also counts its depth.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{Path, PathArguments, parse_quote};

use super::shape::{Field, Shape, Variant};
use crate::width;

pub(super) fn expand(shape: &Shape) -> TokenStream {
    let Shape { root, ident, generics, options, .. } = shape;
    let rkyv = shape.rkyv();
    let mut with_serializer = generics.clone();
    with_serializer.params.insert(0, parse_quote!(__S: #rkyv::rancor::Fallible + ?Sized));
    let (parameters, _, _) = with_serializer.split_for_impl();
    let (_, arguments, written) = generics.split_for_impl();
    let written = written.iter().flat_map(|clause| &clause.predicates);
    let added = [options.list("archive_bounds"), options.list("serialize_bounds")];
    let (types, traits): (Vec<_>, Vec<_>) = shape
        .fields()
        .filter(|field| field.is_bounded())
        .map(|field| serializer(shape, field))
        .unzip();
    let (serialize, archive, function) = match options.get("remote") {
        Some(remote) => (
            quote!(with::SerializeWith<#remote, __S>),
            quote!(with::ArchiveWith<#remote>),
            quote!(serialize_with(__this: &#remote, __serializer: &mut __S)),
        ),
        None => (
            quote!(Serialize<__S>),
            quote!(Archive),
            quote!(serialize(&self, __serializer: &mut __S)),
        ),
    };
    let this = (!options.has("remote")).then(|| quote!(let __this = self;));
    let level = shape.is_recursive().then(
        || quote!(let __level = #root::__private::Level::to_serialize::<Self, __S>(__serializer)?;),
    );
    let arms = shape.variants.iter().map(|variant| arm(shape, variant));
    quote! {
        #[automatically_derived]
        impl #parameters #rkyv::#serialize for #ident #arguments
        where #(#written,)* #(#added)* #(#types: #traits,)*
        {
            fn #function -> ::core::result::Result<
                <Self as #rkyv::#archive>::Resolver,
                <__S as #rkyv::rancor::Fallible>::Error,
            > {
                #this
                #level
                ::core::result::Result::Ok(match __this { #(#arms)* })
            }
        }
    }
}

fn arm(shape: &Shape, variant: &Variant) -> TokenStream {
    let root = &shape.root;
    let resolver = variant.of(&shape.resolver());
    if variant.options.has("other") {
        return quote!(_ => #resolver,);
    }
    let pattern = pattern(shape, variant);
    let fields = variant.fields.iter().map(|field @ Field { member, binding, path, .. }| {
        let value = match field.options.get("getter") {
            Some(getter) => quote!(::core::borrow::Borrow::borrow(&#getter(__this))),
            None => quote!(#binding),
        };
        let check = check(shape, field).map(
            |check| quote!(#root::__private::check_field::<_, __S::Error>(#check, #value, #path)?;),
        );
        let (ty, serialize) = serializer(shape, field);
        let serialized = match field.with() {
            Some(_) => quote! {
                <#ty as #serialize>::serialize_with(#value, __serializer)
                    .inspect_err(|_| #root::__private::in_wrapped_field::<#ty>(#path))
            },
            None => quote!(<#ty as #serialize>::serialize(#value, __serializer)),
        };
        quote!(#member: { #check #serialized? })
    });
    quote!(#pattern => #resolver { #(#fields,)* },)
}

/// Matches the variant, and binds its fields.
fn pattern(shape: &Shape, variant: &Variant) -> TokenStream {
    let remote = shape.options.get("remote").and_then(|tokens| syn::parse2::<Path>(tokens).ok());
    let mut owner = remote.unwrap_or_else(|| shape.ident.clone().into());
    owner.segments.iter_mut().for_each(|segment| segment.arguments = PathArguments::None);
    let path = variant.of(&owner);
    let reachable = variant.fields.iter().filter(|field| !field.options.has("getter"));
    let fields = reachable.map(|Field { member, binding, .. }| quote!(#member: #binding));
    quote!(#path { #(#fields,)* .. })
}

/// `Type as Serialize<__S>`, or `Wrapper as SerializeWith<Type, __S>`, as its two halves.
fn serializer(shape: &Shape, field: &Field) -> (TokenStream, TokenStream) {
    let rkyv = shape.rkyv();
    let ty = shape.checked_type(field);
    match field.with() {
        Some(with) => (with, quote!(#rkyv::with::SerializeWith<#ty, __S>)),
        None => (ty, quote!(#rkyv::Serialize<__S>)),
    }
}

fn check(shape: &Shape, field: &Field) -> Option<TokenStream> {
    match field.with() {
        Some(with) => Some(width::check_with(&shape.root, &field.ty, &with)),
        None => width::check(&shape.root, &field.ty.to_token_stream(), &field.ty),
    }
}

/// `impl Widths`, which searches the generic fields. `Serialize` cannot see into a type parameter,
/// but the place that names the parameter's type can.
pub(super) fn widths(shape: &Shape) -> TokenStream {
    let Shape { root, ident, generics, .. } = shape;
    let (parameters, arguments, written) = generics.split_for_impl();
    let written = written.iter().flat_map(|clause| &clause.predicates);
    let widths = quote!(#root::__private::Widths);
    let types: Vec<_> = generics.type_params().map(|parameter| &parameter.ident).collect();
    let arms = shape.variants.iter().map(|variant| {
        let generic = variant.fields.iter().filter(|field| shape.is_generic(field));
        let checks = generic.filter_map(|field @ Field { binding, path, .. }| {
            let check = check(shape, field)?;
            Some(quote!(#root::__private::check_named(#check, #binding, #path)?;))
        });
        let pattern = pattern(shape, variant);
        quote!(#pattern => { #(#checks)* })
    });
    let level = shape.is_recursive().then(|| {
        quote! {
            let __level = #root::__private::Level::to_search::<Self>();
            if __level.is_none() {
                return ::core::result::Result::Ok(());
            }
        }
    });
    let items = (!types.is_empty() && !shape.options.has("remote")).then(|| {
        quote! {
            const HAS_ANY: bool = #(<#types as #widths>::HAS_ANY)||*;

            fn check(&self) -> ::core::result::Result<(), #root::__private::TooWide> {
                #level
                match self { #(#arms)* }
                ::core::result::Result::Ok(())
            }
        }
    });
    quote! {
        #[automatically_derived]
        impl #parameters #widths for #ident #arguments where #(#written,)* #(#types: #widths,)* {
            #items
        }
    }
}
