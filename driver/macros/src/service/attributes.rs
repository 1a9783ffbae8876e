//! The attributes of a service's function. An attribute macro sees `#[cfg_attr(..)]` before the
//! compiler decides it, so a function has one [`Case`] for each way in which it can be decided.

use proc_macro2::{TokenStream, TokenTree};
use quote::quote;
use syn::{Attribute, Meta, parse_quote};

/// The `#[method(..)]` attributes that a function has under some conditions.
pub(super) struct Case {
    /// `#[cfg]` attributes, for all that is generated from the function.
    pub(super) conditions: TokenStream,
    pub(super) options: Vec<Attribute>,
}

/// Removes the `method` attributes, and returns the cases.
pub(super) fn take_cases(attributes: &mut Vec<Attribute>) -> Vec<Case> {
    *attributes = std::mem::take(attributes).into_iter().flat_map(flatten).collect();

    let mut cases = vec![Case { conditions: conditions(attributes), options: Vec::new() }];
    for attribute in
        attributes.extract_if(.., |attribute| split(attribute).1.path().is_ident("method"))
    {
        let (predicate, method) = split(&attribute);
        let method: Attribute = parse_quote!(#[#method]);
        let Some(predicate) = predicate else {
            cases.iter_mut().for_each(|case| case.options.push(method.clone()));
            continue;
        };
        let both = cases.into_iter().flat_map(|Case { conditions, options }| {
            let with = options.iter().chain([&method]).cloned().collect();
            [
                Case { conditions: quote!(#conditions #[cfg(#predicate)]), options: with },
                Case { conditions: quote!(#conditions #[cfg(not(#predicate))]), options },
            ]
        });
        cases = both.collect();
    }
    cases
}

/// The function's `#[cfg]` attributes, after [`take_cases`].
pub(super) fn conditions(attributes: &[Attribute]) -> TokenStream {
    let conditions =
        attributes.iter().filter(|attribute| split(attribute).1.path().is_ident("cfg"));
    quote!(#(#conditions)*)
}

/// Turns a `cfg_attr` into one for each attribute in it, at any depth.
fn flatten(attribute: Attribute) -> Vec<Attribute> {
    let Some((predicate, metas)) = parse(&attribute) else { return vec![attribute] };
    let inner = metas.into_iter().flat_map(|meta| flatten(parse_quote!(#[#meta])));
    let flat = inner.map(|inner| {
        let (inner, meta) = split(&inner);
        parse_quote!(#[cfg_attr(all(#predicate, #inner), #meta)])
    });
    flat.collect()
}

/// The condition of a flat attribute, and what it adds.
fn split(attribute: &Attribute) -> (Option<TokenStream>, Meta) {
    match parse(attribute).and_then(|(predicate, mut metas)| Some((predicate, metas.pop()?))) {
        Some((predicate, meta)) => (Some(predicate), meta),
        None => (None, attribute.meta.clone()),
    }
}

/// The parts of a well-formed `cfg_attr`. The compiler reports any other.
fn parse(attribute: &Attribute) -> Option<(TokenStream, Vec<Meta>)> {
    let list = attribute.meta.require_list().ok().filter(|list| list.path.is_ident("cfg_attr"))?;
    let tokens: Vec<_> = list.tokens.clone().into_iter().collect();
    let is_comma = |token: &TokenTree| matches!(token, TokenTree::Punct(it) if it.as_char() == ',');
    let parts = tokens.split(is_comma).filter(|part| !part.is_empty());
    let mut parts = parts.map(|part| part.iter().cloned().collect::<TokenStream>());
    let predicate = parts.next()?;
    Some((predicate, parts.map(|part| syn::parse2(part).ok()).collect::<Option<_>>()?))
}
