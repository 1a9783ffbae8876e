//! Keeps a program's names apart from those that the derives of rkyv and bytecheck declare for an
//! enum.
//!
//! Beside their copies of the fields' types, those derives declare `Tag`, `Discriminant`,
//! `ArchivedTag`, and a `VariantX` and `ArchivedVariantX` for each variant `X`. So a type with such
//! a name gets an alias, and a type parameter gets another name.

use std::collections::BTreeSet;

use proc_macro2::{Group, Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::{Attribute, Data, DeriveInput, Ident, Meta, Result, Type};

use super::shape::Shape;

/// The name of the archived type of an enum `Tag`, in place of `ArchivedTag`.
const ARCHIVED_TAG: &str = "__ArchivedTag";

/// Renames the type parameters of an enum that have a declared name. With a parameter `Tag`,
/// bytecheck's derive would compile, but validate the fields at wrong offsets.
pub(super) fn rename_parameters(input: &mut DeriveInput) -> Result<()> {
    let Data::Enum(data) = &mut input.data else { return Ok(()) };
    let variants: Vec<_> = data.variants.iter().map(|variant| &variant.ident).collect();
    let parameters = input.generics.type_params().map(|parameter| parameter.ident.clone());
    let clashing: Vec<_> = parameters.filter(|name| is_declared(name, &variants)).collect();
    if clashing.is_empty() {
        return Ok(());
    }

    let renamed = |tokens: TokenStream| {
        replace_names(tokens, &mut |name| {
            clashing.contains(name).then(|| format_ident!("__{name}"))
        })
    };
    let rename_within = |attributes: &mut [Attribute]| {
        for attribute in attributes {
            if let Meta::List(list) = &mut attribute.meta {
                list.tokens = renamed(list.tokens.clone());
            }
        }
    };

    let bounds = syn::parse2(renamed(input.generics.where_clause.to_token_stream()))?;
    input.generics = syn::parse2(renamed(input.generics.to_token_stream()))?;
    input.generics.where_clause = bounds;
    rename_within(&mut input.attrs);
    for field in data.variants.iter_mut().flat_map(|variant| &mut variant.fields) {
        field.ty = syn::parse2(renamed(field.ty.to_token_stream()))?;
        rename_within(&mut field.attrs);
    }
    Ok(())
}

/// Gives the archived type of an enum `Tag` a free name, unless the program has chosen one.
pub(super) fn rename_archived_tag(shape: &mut Shape) {
    let is_named = shape.options.has("archived") || shape.options.has("as");
    if shape.is_enum() && shape.ident == "Tag" && !is_named {
        shape.options.set_type("archived", format_ident!("{ARCHIVED_TAG}").into_token_stream());
    }
}

/// Returns the imports that declare the aliases of [`with_aliases`] and [`rename_archived_tag`].
pub(super) fn aliases(shape: &Shape) -> TokenStream {
    let mut pairs = BTreeSet::new();
    for field in shape.fields() {
        replace_names(field.ty.to_token_stream(), &mut |name| {
            pairs.insert((name.clone(), alias(shape, name)?));
            None
        });
    }
    let mut imports: TokenStream =
        pairs.iter().map(|(name, alias)| quote!(use #name as #alias;)).collect();

    let vis = &shape.vis;
    let archived = shape.archived();
    if archived.to_string() == ARCHIVED_TAG {
        imports.extend(quote!(#[allow(unused_imports)] #vis use #archived as ArchivedTag;));
    }
    imports
}

/// Returns `ty` with an alias for each name that the derives would shadow.
pub(super) fn with_aliases(shape: &Shape, ty: &Type) -> TokenStream {
    replace_names(ty.to_token_stream(), &mut |name| alias(shape, name))
}

/// Returns the alias of the type `name`, if it needs one.
fn alias(shape: &Shape, name: &Ident) -> Option<Ident> {
    let variants =
        Vec::from_iter(shape.variants.iter().filter_map(|variant| variant.ident.as_ref()));
    if !shape.is_enum() || !is_declared(name, &variants) {
        return None;
    }

    let mut alias = shape.constant(&name.to_string());
    alias.set_span(name.span());
    Some(alias)
}

/// Returns whether the derives declare `name` for an enum with these `variants`.
fn is_declared(name: &Ident, variants: &[&Ident]) -> bool {
    let name = name.to_string();
    let plain = name.strip_prefix("Archived").unwrap_or(&name);
    let is_variant = variants.iter().any(|variant| plain == format!("Variant{}", variant.unraw()));
    plain == "Tag" || name == "Discriminant" || is_variant
}

/// Replaces each name that begins a path in `tokens`, if `replacement` returns another one.
fn replace_names(
    tokens: TokenStream,
    replacement: &mut impl FnMut(&Ident) -> Option<Ident>,
) -> TokenStream {
    let mut replaced = TokenStream::new();
    let mut is_within_path = false;
    for token in tokens {
        let is_colon = matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':');
        let token = match token {
            TokenTree::Group(group) => {
                let inner = replace_names(group.stream(), replacement);
                let mut inner = Group::new(group.delimiter(), inner);
                inner.set_span(group.span());
                inner.into()
            }
            TokenTree::Ident(name) if !is_within_path => replacement(&name).unwrap_or(name).into(),
            token => token,
        };
        replaced.extend([token]);
        is_within_path = is_colon;
    }
    replaced
}

/// Returns the name of a field for rkyv's copy of the type. rkyv binds the fields of a variant by
/// their names, beside its parameter `deserializer`. Hygiene separates those two variables.
pub(super) fn field_name(name: &Ident) -> Ident {
    let mut name = name.clone();
    if name == "deserializer" {
        name.set_span(name.span().resolved_at(Span::mixed_site()));
    }
    name
}
