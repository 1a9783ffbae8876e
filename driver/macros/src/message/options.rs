//! [`Options`]: the arguments of the `#[rkyv(..)]` attributes of one item.

use proc_macro2::{Group, TokenStream};
use quote::{ToTokens, quote};
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::punctuated::Punctuated;
use syn::{Attribute, Ident, Result, Token, Type, token};

use crate::arguments::named;

/// The arguments in their order. Unknown ones are kept, for rkyv to accept or refuse.
#[derive(Clone, Default)]
pub(super) struct Options(Vec<Argument>);

#[derive(Clone)]
struct Argument {
    key: Ident,
    value: Value,
}

#[derive(Clone)]
enum Value {
    Flag,
    Type(TokenStream),
    List(TokenStream),
}

impl Options {
    pub(super) fn of(attributes: &[Attribute]) -> Result<Self> {
        let mut all = Vec::new();
        for attribute in named(attributes, "rkyv") {
            all.extend(attribute.parse_args_with(Punctuated::<_, Token![,]>::parse_terminated)?);
        }
        Ok(Self(all))
    }

    /// Returns the type or the list of each argument called `key`.
    pub(super) fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = TokenStream> + 'a {
        self.0.iter().filter(move |option| option.key == key).map(|option| match &option.value {
            Value::Flag => TokenStream::new(),
            Value::Type(tokens) | Value::List(tokens) => tokens.clone(),
        })
    }

    pub(super) fn get(&self, key: &str) -> Option<TokenStream> {
        self.all(key).next()
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// Returns the list called `key` with a comma after each item, so that lists can be joined.
    pub(super) fn list(&self, key: &str) -> TokenStream {
        self.all(key).flat_map(terminated).collect()
    }

    pub(super) fn set_flag(&mut self, key: &str) {
        self.0.push(Argument { key: quote::format_ident!("{key}"), value: Value::Flag });
    }

    pub(super) fn set_type(&mut self, key: &str, ty: TokenStream) {
        self.0.push(Argument { key: quote::format_ident!("{key}"), value: Value::Type(ty) });
    }

    /// Adds `items` to the list called `key`, which rkyv takes only once.
    pub(super) fn append(&mut self, key: &str, items: TokenStream) {
        let list = self.list(key).into_iter().chain(terminated(items)).collect();
        self.remove(key);
        self.0.push(Argument { key: quote::format_ident!("{key}"), value: Value::List(list) });
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.retain(|option| option.key != key);
    }
}

fn terminated(list: TokenStream) -> TokenStream {
    let last = list.clone().into_iter().last();
    match last.is_none_or(|last| last.to_string() == ",") {
        true => list,
        false => quote!(#list,),
    }
}

impl Parse for Argument {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let key = Ident::parse_any(input)?;
        let value = if input.parse::<Option<Token![=]>>()?.is_some() {
            Value::Type(input.parse::<Type>()?.into_token_stream())
        } else if input.peek(token::Paren) {
            Value::List(input.parse::<Group>()?.stream())
        } else {
            Value::Flag
        };
        Ok(Self { key, value })
    }
}

/// As attributes.
impl ToTokens for Options {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        tokens.extend(self.0.iter().map(|Argument { key, value }| match value {
            Value::Flag => quote!(#[rkyv(#key)]),
            Value::Type(ty) => quote!(#[rkyv(#key = #ty)]),
            Value::List(list) => quote!(#[rkyv(#key(#list))]),
        }));
    }
}
