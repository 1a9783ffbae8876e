//! What all attributes share: values that may be given once, and names on the wire.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::meta::ParseNestedMeta;
use syn::parse::Parse;
use syn::{Attribute, Error, Ident, LitStr, Result};

/// Reads `= value` into `slot`.
pub(crate) fn set<T: Parse>(slot: &mut Option<T>, meta: &ParseNestedMeta<'_>) -> Result<()> {
    if slot.is_some() {
        return Err(meta.error("this argument is given twice"));
    }
    *slot = Some(meta.value()?.parse()?);
    Ok(())
}

/// Reads `= "name"` into `slot`.
pub(crate) fn set_name(
    slot: &mut Option<LitStr>,
    meta: &ParseNestedMeta<'_>,
    len_max: usize,
) -> Result<()> {
    set(slot, meta)?;
    match slot {
        Some(name) if !(1..=len_max).contains(&name.value().len()) => {
            Err(Error::new(name.span(), format!("a name has 1 to {len_max} bytes")))
        }
        _ => Ok(()),
    }
}

/// The name of an argument, or nothing if it is a longer path.
pub(crate) fn key(meta: &ParseNestedMeta<'_>) -> String {
    meta.path.get_ident().map(Ident::to_string).unwrap_or_default()
}

/// The attributes called `name`.
pub(crate) fn named<'a>(
    attributes: &'a [Attribute],
    name: &'a str,
) -> impl Iterator<Item = &'a Attribute> {
    attributes.iter().filter(move |attribute| attribute.path().is_ident(name))
}

/// Whether one of the attributes called `name` contains `word`.
pub(crate) fn has(attributes: &[Attribute], name: &str, word: &str) -> bool {
    named(attributes, name).any(|attribute| mentions(attribute, word))
}

/// Whether `word` is among the identifiers of `tokens`.
pub(crate) fn mentions(tokens: &impl ToTokens, word: &str) -> bool {
    fn search(tokens: TokenStream, word: &str) -> bool {
        tokens.into_iter().any(|token| match token {
            TokenTree::Ident(ident) => ident == word,
            TokenTree::Group(group) => search(group.stream(), word),
            _ => false,
        })
    }
    search(tokens.to_token_stream(), word)
}

pub(crate) fn is_deprecated(attributes: &[Attribute]) -> bool {
    named(attributes, "deprecated").next().is_some()
        || named(attributes, "cfg_attr").any(|attribute| mentions(attribute, "deprecated"))
}
