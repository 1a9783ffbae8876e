//! [`Request`]: the parameters of a function that its caller sends.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::{Error, Ident, Pat, PatType, Path, Result, Type};

use crate::types::{arguments, is_plain, name};
use crate::width;

/// The longest tuple that rkyv archives.
const VALUES_MAX: usize = 13;

pub(super) enum Request {
    Absent,
    /// `View<T>`. The value's type is that `T`.
    Viewed(Value),
    /// One parameter, whose type says how it is received.
    One(Value),
    /// Several parameters, which travel as a tuple.
    Many(Vec<Value>),
}

pub(super) struct Value {
    /// Its name in the client, and in errors.
    name: Ident,
    pub(super) ty: Type,
}

impl Request {
    /// `is_named` says whether the function has `#[method(name = ..)]`.
    pub(super) fn read(inputs: &[&PatType], is_named: bool) -> Result<Self> {
        let viewed = |input: &PatType| {
            if name(&input.ty) != "View" {
                return None;
            }
            arguments(&input.ty).first().map(|&message| message.clone())
        };
        if let Some(unnamed) = inputs.iter().find(|input| !is_named && viewed(input).is_none()) {
            let why = "add `#[method(name = \"..\")]` to take this as the request; a function \
                       without a name takes `View<Message>`, `&Context`, `Incoming<T>` and \
                       `Outgoing<T>`";
            return Err(Error::new_spanned(&unnamed.ty, why));
        }
        match inputs {
            [] => Ok(Self::Absent),
            [one] => Ok(match viewed(one) {
                Some(ty) => Self::Viewed(Value { ty, ..Value::of(0, one) }),
                None => Self::One(Value::of(0, one)),
            }),
            [_, second, ..] if inputs.iter().any(|input| viewed(input).is_some()) => {
                let why = "a `View` is the whole request: put the values into one message, or \
                           take each of them by value";
                Err(Error::new_spanned(&second.ty, why))
            }
            [.., last] if inputs.len() > VALUES_MAX => {
                let why = format!("a call has at most {VALUES_MAX} values: put them in a message");
                Err(Error::new_spanned(&last.ty, why))
            }
            _ => Ok(Self::Many(
                inputs.iter().enumerate().map(|(at, input)| Value::of(at, input)).collect(),
            )),
        }
    }

    /// The variable that holds the function's argument number `at` of the request.
    pub(super) fn variable(at: usize) -> Ident {
        format_ident!("__value_{at}")
    }

    /// The names of the parameters if there are several, without the `_` that marks an unused one.
    pub(super) fn names(&self) -> Vec<String> {
        let Self::Many(values) = self else { return Vec::new() };
        let bare = |value: &Value| value.name.unraw().to_string().trim_start_matches('_').into();
        values.iter().map(bare).collect()
    }

    /// The type of the body.
    pub(super) fn body(&self, root: &Path) -> TokenStream {
        match self {
            Self::Absent => quote!(()),
            Self::Viewed(Value { ty, .. }) => quote!(#ty),
            Self::One(Value { ty, .. }) if is_plain(ty) => quote!(#ty),
            Self::One(Value { ty, .. }) => parameter(root, ty, &quote!(Body)),
            Self::Many(values) => {
                let types = values.iter().map(|Value { ty, .. }| match is_plain(ty) {
                    true => quote!(#ty),
                    false => quote! {
                        #root::__private::Checked<#ty, {
                            #root::__private::is_value::<#ty>();
                            true
                        }>
                    },
                });
                quote!((#(#types,)*))
            }
        }
    }

    /// The statement that turns the handler's `__request` into the [variables](Self::variable).
    pub(super) fn take(&self, root: &Path) -> TokenStream {
        let first = Self::variable(0);
        let (pattern, take) = match self {
            Self::Absent => return quote!(let _ = __request;),
            Self::Viewed(_) => return quote!(let #first = __request;),
            Self::One(Value { ty, .. }) => (quote!(#first), parameter(root, ty, &quote!(take))),
            Self::Many(values) => {
                let variables = (0..values.len()).map(Self::variable);
                let body = self.body(root);
                (
                    quote!((#(#variables,)*)),
                    quote!(<#body as #root::__private::Parameter<false>>::take),
                )
            }
        };
        quote!(let (#pattern, __charge) = #take(__request)?;)
    }

    /// The parameters of the client's function, and the reference to the body that it sends.
    pub(super) fn of_client(&self, root: &Path) -> (TokenStream, TokenStream) {
        match self {
            Self::Absent => (quote!(), quote!(&())),
            Self::Viewed(Value { name, ty }) => (quote!(#name: &#ty), quote!(#name)),
            Self::One(Value { name, ty }) if is_plain(ty) => (quote!(#name: #ty), quote!(&#name)),
            Self::One(Value { name, ty }) => {
                let argument = parameter(root, ty, &quote!(Argument<'_>));
                (quote!(#name: #argument), quote!(&#name))
            }
            Self::Many(values) => {
                let (names, types): (Vec<_>, Vec<_>) =
                    values.iter().map(|value| (&value.name, &value.ty)).unzip();
                (quote!(#(#names: #types),*), quote!(&(#(#names,)*)))
            }
        }
    }

    /// The function of the generated method that searches the request for a wide `usize`.
    pub(super) fn hook(&self, root: &Path) -> Option<TokenStream> {
        let body = self.body(root);
        let named = |value: &Value, ty: &TokenStream, place: TokenStream| {
            let check = width::check(root, ty, &value.ty)?;
            let name = value.name.unraw().to_string().replace("__value_", "value_");
            Some(quote!(#root::__private::check_named(#check, #place, #name)?;))
        };
        let checks: TokenStream = match self {
            Self::Absent => return None,
            Self::Viewed(Value { ty, .. }) => {
                return Some(width::hook("request", root, &body, &width::check(root, &body, ty)?));
            }
            Self::One(value) => named(value, &body, quote!(__request))?,
            Self::Many(values) => {
                let each = values.iter().enumerate().filter_map(|(at, value)| {
                    let at = syn::Index::from(at);
                    named(value, &value.ty.to_token_stream(), quote!(&__request.#at))
                });
                each.collect()
            }
        };
        let check = quote! {
            ::core::option::Option::Some(|__request| {
                #checks
                ::core::result::Result::Ok(())
            })
        };
        (!checks.is_empty()).then(|| width::hook("request", root, &body, &check))
    }
}

impl Value {
    fn of(at: usize, input: &PatType) -> Self {
        let name = match &*input.pat {
            Pat::Ident(it) => it.ident.unraw().to_string(),
            _ => format!("__value_{at}"),
        };
        // In the client the value is used, and lints about the handler's name do not apply.
        let name = Ident::new_raw(&name, proc_macro2::Span::call_site());
        Self { name, ty: (*input.ty).clone() }
    }
}

/// The `item` of the type's `Parameter`.
fn parameter(root: &Path, ty: &Type, item: &TokenStream) -> TokenStream {
    let private = quote!(#root::__private);
    let is_bytes = quote!({
        #[allow(unused_imports)]
        use #private::Otherwise as _;
        #private::is_request::<#ty>();
        #private::Is::<#ty>::BYTES
    });
    quote!(<#ty as #private::Parameter<#is_bytes>>::#item)
}
