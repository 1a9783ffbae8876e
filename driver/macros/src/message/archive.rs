//! Runs rkyv's `Archive` and `Deserialize` on a copy of the type, which is then discarded. The copy
//! differs where rkyv would fail on the original: in `Self`, discriminants and unknown field types.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::spanned::Spanned;
use syn::{Expr, ExprLit, GenericParam, Lit, Member, Visibility};

use super::options::Options;
use super::shadowed;
use super::shape::{Field, Shape, Style, Variant};
use crate::types::placed;

/// `serialize` is placed where it can name rkyv's resolver.
pub(super) fn expand(shape: &Shape, serialize: &TokenStream) -> TokenStream {
    let fields = check_fields(shape);
    let tags = Tags::of(shape);
    let constants = [fields, tags.constant(shape), shadowed::aliases(shape)];
    if !has_undocumented_resolver(shape) {
        let copy = copy(shape, &tags, &shape.options, &quote!());
        return quote!(#(#constants)* #copy #serialize);
    }
    let mut options = shape.options.clone();
    ["derive", "attr", "bytecheck"].into_iter().for_each(|key| options.remove(key));
    let archived = shape.archived();
    let (_, arguments, _) = shape.generics.split_for_impl();
    let copy = copy(shape, &tags, &options, &quote!(#[rkyv(as = #archived #arguments)]));
    let archived = archived_enum(shape, &tags);
    let resolver = resolver_alias(shape);
    quote!(#(#constants)* #archived #resolver const _: () = { #copy #serialize };)
}

/// rkyv's resolver of a public enum has public fields without documentation, which
/// `deny(missing_docs)` refuses. Then rkyv runs in a block, and the archived type is declared here.
/// rkyv implements the options below only for an archived type of its own.
fn has_undocumented_resolver(shape: &Shape) -> bool {
    shape.is_enum()
        && matches!(shape.vis, Visibility::Public(_))
        && shape.variants.iter().any(|variant| variant.style == Style::Named)
        && !["archived", "remote"].iter().any(|key| shape.options.has(key))
        && !shape.fields().any(|field| field.options.has("niche"))
}

/// The constant that reports each field whose type rkyv does not know.
fn check_fields(shape: &Shape) -> TokenStream {
    let root = &shape.root;
    let name = shape.constant("FIELDS");
    let checked = shape.fields().filter(|field| shape.is_checked(field));
    let checks = checked.map(|field @ Field { ty, .. }| match field.with() {
        Some(with) => quote!(#root::__private::is_field_with::<#ty, #with>();),
        None => quote!(#root::__private::is_field::<#ty>();),
    });
    let checks: TokenStream = checks.collect();
    if checks.is_empty() { checks } else { quote!(const #name: bool = { #checks true };) }
}

fn copy(shape: &Shape, tags: &Tags, options: &Options, more: &TokenStream) -> TokenStream {
    let Shape { root, vis, ident, generics, .. } = shape;
    let rkyv = shape.rkyv();
    let bounds = &generics.where_clause;
    let mut bodies = shape.variants.iter().map(|variant| {
        body(variant, |field @ Field { options, .. }| {
            // Without a wrapper, rkyv names each field in an `offset_of!`, where it would warn.
            let warns = shape.has_deprecated_field && generics.params.is_empty();
            let wrapper = (warns && field.with().is_none())
                .then(|| quote!(#[rkyv(with = #rkyv::with::Identity)]));
            (quote!(#options #wrapper), shape.checked_type(field))
        })
    });
    let item = match &shape.variants[..] {
        [Variant { ident: None, style, .. }] => match (style, bodies.next()) {
            (Style::Named, body) => quote!(struct #ident #generics #bounds #body),
            (_, body) => quote!(struct #ident #generics #body #bounds;),
        },
        variants => {
            let heads =
                variants.iter().map(|Variant { options, ident, .. }| quote!(#options #ident));
            let tags = tags.each(shape);
            quote!(enum #ident #generics #bounds { #(#heads #bodies #tags,)* })
        }
    };
    quote! {
        #[derive(#rkyv::Archive, #rkyv::Deserialize)]
        #[#root::__private::discard]
        #[rkyv(crate = #rkyv)]
        #options
        #more
        #vis #item
    }
}

/// The fields in their brackets. `declare` returns the attributes and the type of one.
fn body(variant: &Variant, declare: impl Fn(&Field) -> (TokenStream, TokenStream)) -> TokenStream {
    let fields = variant.fields.iter().map(|field @ Field { vis, .. }| {
        let (attributes, ty) = declare(field);
        match &field.member {
            Member::Named(name) => {
                let name = shadowed::field_name(name);
                quote!(#attributes #vis #name: #ty)
            }
            Member::Unnamed(_) => quote!(#attributes #vis #ty),
        }
    });
    match variant.style {
        Style::Named => quote!({ #(#fields,)* }),
        Style::Tuple => quote!((#(#fields,)*)),
        Style::Unit => quote!(),
    }
}

/// The enum that rkyv would declare.
fn archived_enum(shape: &Shape, tags: &Tags) -> TokenStream {
    let Shape { vis, ident, generics, options, .. } = shape;
    let rkyv = shape.rkyv();
    let archived = shape.archived();
    let bounds = shape.archive_bounds();
    let variants = shape.variants.iter().map(|variant| {
        let body = body(variant, |field| {
            let doc = format!("The archived `{}`.", field.path);
            let omitted = (!field.is_bounded()).then(|| quote!(#[bytecheck(omit_bounds)]));
            let attributes = as_attributes(&field.options.list("attr"));
            let ty = placed(shape.archived_type(field), field.ty.span());
            (quote!(#[doc = #doc] #omitted #attributes), ty)
        });
        let name = &variant.ident;
        let doc = format!("The archived `{ident}::{}`.", name.to_token_stream());
        quote!(#[doc = #doc] #[allow(dead_code)] #name #body)
    });
    let doc = format!("An archived [`{ident}`].");
    let tags = tags.each(shape);
    let derives = options.list("derive");
    let attributes = as_attributes(&options.list("attr"));
    let validation = options.all("bytecheck");
    quote! {
        #[doc = #doc]
        #[derive(#derives #rkyv::Portable, #rkyv::bytecheck::CheckBytes)]
        #attributes
        #[rkyv(crate = #rkyv)]
        #[bytecheck(crate = #rkyv::bytecheck)]
        #(#[bytecheck(#validation)])*
        #[repr(u8)]
        #vis enum #archived #generics where #bounds { #(#variants #tags,)* }
    }
}

fn as_attributes(list: &TokenStream) -> TokenStream {
    quote!(#[cfg_attr(all(), #list)])
}

/// Keeps the resolver's name beside the type.
fn resolver_alias(shape: &Shape) -> TokenStream {
    let Shape { vis, ident, generics, .. } = shape;
    let rkyv = shape.rkyv();
    let resolver = shape.resolver();
    let (_, arguments, _) = generics.split_for_impl();
    let parameters = generics.params.iter().map(|parameter| match parameter {
        GenericParam::Type(it) => it.ident.to_token_stream(),
        other => other.to_token_stream(),
    });
    quote! {
        #[doc(hidden)]
        #vis type #resolver<#(#parameters),*> = <#ident #arguments as #rkyv::Archive>::Resolver;
    }
}

/// Where the one-byte tags of an archived enum come from.
#[derive(PartialEq, Eq)]
enum Tags {
    /// The discriminants fit as they are written.
    Written,
    /// A constant has them, because only the compiler knows whether they fit.
    Computed,
}

impl Tags {
    fn of(shape: &Shape) -> Self {
        let mut next = 0;
        for variant in &shape.variants {
            let value = match &variant.discriminant {
                None => u8::try_from(next).ok(),
                Some(Expr::Lit(ExprLit { lit: Lit::Int(it), .. })) => it.base10_parse().ok(),
                // `!0` has always been the tag 255, whatever the enum's own type makes of it.
                Some(Expr::Unary(it)) if matches!(it.op, syn::UnOp::Not(_)) => {
                    return Self::Written;
                }
                Some(_) => None,
            };
            let Some(value) = value else { return Self::Computed };
            next = u16::from(value) + 1;
        }
        Self::Written
    }

    fn constant(&self, shape: &Shape) -> TokenStream {
        let Shape { root, repr, variants, .. } = shape;
        if *self == Self::Written {
            return quote!();
        }
        let name = shape.constant("TAGS");
        let len = variants.len();
        let written = variants.iter().map(|variant| match &variant.discriminant {
            Some(value) => quote! {
                ::core::option::Option::Some({ let __value: #repr = #value; __value as i128 })
            },
            None => quote!(::core::option::Option::None),
        });
        quote!(const #name: [u8; #len] = #root::__private::tags([#(#written),*]);)
    }

    /// Returns what follows each variant.
    fn each(&self, shape: &Shape) -> Vec<Option<TokenStream>> {
        let name = shape.constant("TAGS");
        let tags = shape.variants.iter().enumerate().map(|(at, variant)| match self {
            Self::Written => variant.discriminant.as_ref().map(|value| quote!(= #value)),
            Self::Computed => Some(quote!(= #name[#at])),
        });
        tags.collect()
    }
}
