//! Keeps a program's names apart from those that the derives of rkyv and bytecheck declare for an
//! enum.
//!
//! Beside their copies of the fields' types, those derives declare `Tag`, `Discriminant`,
//! `ArchivedTag`, and a `VariantX` and `ArchivedVariantX` for each variant `X`. So a field gets an
//! alias for each of these names in its type.

use std::collections::BTreeSet;

use proc_macro2::{Group, Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::{Ident, Type};

use super::shape::Shape;

/// The name of the archived type of an enum `Tag`, in place of `ArchivedTag`.
const ARCHIVED_TAG: &str = "__ArchivedTag";

/// Gives the archived type of an enum `Tag` a free name, unless the program has chosen one.
pub(super) fn rename_archived_tag(shape: &mut Shape) {
    let is_named = shape.options.has("archived") || shape.options.has("as");
    if shape.is_enum() && shape.ident == "Tag" && !is_named {
        shape.options.set_type("archived", format_ident!("{ARCHIVED_TAG}").into_token_stream());
    }
}

/// Returns the imports that declare the aliases of [`with_aliases`] and [`rename_archived_tag`].
pub(super) fn aliases(shape: &Shape) -> TokenStream {
    let mut names = BTreeSet::new();
    for field in shape.fields() {
        replace_names(shape, field.ty.to_token_stream(), &mut names);
    }
    let aliases = names.iter().map(|name| alias(shape, name));
    let mut imports = quote!(#(use #names as #aliases;)*);

    let vis = &shape.vis;
    let archived = shape.archived();
    if archived.to_string() == ARCHIVED_TAG {
        imports.extend(quote!(#[allow(unused_imports)] #vis use #archived as ArchivedTag;));
    }
    imports
}

/// Returns `ty` with an alias for each name that the derives would shadow.
pub(super) fn with_aliases(shape: &Shape, ty: &Type) -> TokenStream {
    replace_names(shape, ty.to_token_stream(), &mut BTreeSet::new())
}

/// Replaces the shadowed names that begin a path in `tokens`, and adds them to `names`.
fn replace_names(shape: &Shape, tokens: TokenStream, names: &mut BTreeSet<Ident>) -> TokenStream {
    let mut replaced = TokenStream::new();
    let mut is_within_path = false;
    for token in tokens {
        let is_colon = matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':');
        let token = match token {
            TokenTree::Group(group) => {
                let inner = replace_names(shape, group.stream(), names);
                let mut inner = Group::new(group.delimiter(), inner);
                inner.set_span(group.span());
                inner.into()
            }
            TokenTree::Ident(name) if !is_within_path && is_shadowed(shape, &name) => {
                let alias = alias(shape, &name);
                names.insert(name);
                alias.into()
            }
            token => token,
        };
        replaced.extend([token]);
        is_within_path = is_colon;
    }
    replaced
}

fn is_shadowed(shape: &Shape, name: &Ident) -> bool {
    // A type parameter cannot be imported.
    if !shape.is_enum() || shape.generics.type_params().any(|parameter| parameter.ident == *name) {
        return false;
    }

    let name = name.to_string();
    let variants = shape.variants.iter().filter_map(|variant| variant.ident.as_ref());
    let mut variants = variants.map(|variant| format!("Variant{}", variant.unraw()));
    let plain = name.strip_prefix("Archived").unwrap_or(&name);
    plain == "Tag" || name == "Discriminant" || variants.any(|variant| variant == plain)
}

fn alias(shape: &Shape, name: &Ident) -> Ident {
    let mut alias = shape.constant(&name.to_string());
    alias.set_span(name.span());
    alias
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
