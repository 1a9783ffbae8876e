//! `#[service]`: reads an `impl` block or a trait into [`Call`]s, and writes the service for them.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::parse::Parser;
use syn::{
    Attribute, Error, FnArg, Generics, Ident, ImplItem, Item, ItemImpl, ItemTrait, LitStr, Path,
    Result, ReturnType, Signature, TraitItem, Type, Visibility, parse_quote,
};

use self::call::Call;
use crate::arguments::{key, named, set, set_name, take};
use crate::wire::NAME_LEN_MAX;

mod call;
mod client;

/// A service, however it was written.
struct Service {
    root: Path,
    /// What the names of generated types begin with.
    ident: Ident,
    vis: Visibility,
    calls: Vec<Call>,
    /// The type that implements `Service`, and its generics.
    server: (Type, Generics),
    /// The same as callers name it.
    called: (Type, Generics),
    /// The type that has the functions, and the expression for its value in a handler.
    receiver: (TokenStream, TokenStream),
}

#[derive(Default)]
struct Arguments {
    root: Option<Path>,
    name: Option<LitStr>,
    is_strict: bool,
}

/// After a mistake the item is still declared, so that one error is reported.
pub(crate) fn expand(root: Path, arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut item: Item = match syn::parse2(item) {
        Ok(item) => item,
        Err(error) => return error.into_compile_error(),
    };
    let mut parsed = Arguments::default();
    let checked = parsed.parse(arguments);
    let root = parsed.root.clone().unwrap_or(root);
    let service = match &mut item {
        Item::Impl(item) => Service::of_impl(root, item).map(|it| (it, TokenStream::new())),
        Item::Trait(item) => Service::of_trait(root, item),
        item => Err(Error::new_spanned(item, "`#[service]` belongs on an `impl` block or a trait")),
    };
    let generated = match checked.and(service) {
        Ok((service, wrapper)) => {
            [wrapper, service.server(&parsed), client::expand(&service)].into_iter().collect()
        }
        Err(error) => error.into_compile_error(),
    };
    quote!(#item #generated)
}

impl Arguments {
    fn parse(&mut self, tokens: TokenStream) -> Result<()> {
        let parser = syn::meta::parser(|meta| match &*key(&meta) {
            "crate" => set(&mut self.root, &meta),
            "name" => set_name(&mut self.name, &meta, NAME_LEN_MAX),
            "strict" => {
                self.is_strict = true;
                Ok(())
            }
            _ => Err(meta.error("unknown argument: expected `name`, `strict` or `crate`")),
        });
        parser.parse2(tokens)?;
        let why = "write down the service's name on the wire: `#[service(name = \"..\")]`";
        self.name.as_ref().map(drop).ok_or_else(|| Error::new(Span::call_site(), why))
    }
}

impl Service {
    fn of_impl(root: Path, item: &mut ItemImpl) -> Result<Self> {
        let ident = call::last_segment(&item.self_ty).map(|it| it.ident.clone());
        let owner = ident.clone().unwrap_or_else(|| format_ident!("Service"));
        let calls = all(item.items.iter_mut().filter_map(|item| match item {
            ImplItem::Fn(it) => {
                let options = take(&mut it.attrs, "method");
                Some(Call::parse(&root, &owner, &it.vis, &options, &it.attrs, &it.sig))
            }
            _ => None,
        }));
        if let Some((of, _)) = &item.trait_ {
            let why = "put `#[service]` on the trait itself, and not on its implementation";
            return Err(Error::new_spanned(of, why));
        }
        let ident = ident.ok_or(Error::new_spanned(&item.self_ty, "expected a named type"))?;
        let calls = calls?;
        let widest = calls.iter().map(|call| &call.vis).max_by_key(|vis| match vis {
            Visibility::Public(_) => 3,
            Visibility::Restricted(within) => 1 + u8::from(within.path.is_ident("crate")),
            _ => 0,
        });
        let vis = widest.cloned().unwrap_or(Visibility::Inherited);
        let server = ((*item.self_ty).clone(), item.generics.clone());
        let receiver = (quote!(Self), quote!(self));
        Ok(Self { root, ident, vis, calls, called: server.clone(), server, receiver })
    }

    /// Also returns the wrapper, which the orphan rule requires: `impl<T: Trait> Service for T`
    /// is not allowed.
    fn of_trait(root: Path, item: &mut ItemTrait) -> Result<(Self, TokenStream)> {
        let (ident, vis) = (item.ident.clone(), item.vis.clone());
        let mut unreachable = Vec::new();
        let calls = all(item.items.iter_mut().map(|item| {
            let TraitItem::Fn(it) = item else {
                return Err(Error::new_spanned(item, "the trait of a service has only functions"));
            };
            let options = take(&mut it.attrs, "method");
            let call = Call::parse(&root, &ident, &vis, &options, &it.attrs, &it.sig)?;
            unreachable.push(never_called(&it.attrs, &it.sig));
            let output = match &it.sig.output {
                ReturnType::Default => quote!(()),
                ReturnType::Type(_, output) => output.to_token_stream(),
            };
            it.sig.asyncness = None;
            it.sig.output = parse_quote! {
                -> impl ::core::future::Future<Output = #output> + ::core::marker::Send
            };
            it.default = it.default.take().map(|body| parse_quote!({ async move #body }));
            Ok(call)
        }))?;
        if !item.generics.params.is_empty() {
            let why = "the trait of a service has no generics: its messages are fixed types";
            return Err(Error::new_spanned(&item.generics, why));
        }
        item.colon_token.get_or_insert_default();
        item.supertraits.push(parse_quote!(::core::marker::Send));
        item.supertraits.push(parse_quote!(::core::marker::Sync));
        item.supertraits.push(parse_quote!('static));
        let wrapper = format_ident!("{ident}Service");
        let doc = format!(
            "An implementation of `{ident}` as a service. Without `T` it is the type that callers \
             name."
        );
        let tokens = quote! {
            #[doc = #doc]
            #[derive(Clone, Debug)]
            #[allow(dead_code)]
            #vis struct #wrapper<T = #root::Never>(pub T);
            impl #ident for #root::Never { #(#unreachable)* }
        };
        let server = (parse_quote!(#wrapper<__T>), parse_quote!(<__T: #ident>));
        let called = (parse_quote!(#wrapper), Generics::default());
        let receiver = (quote!(<__T as #ident>), quote!(&self.0));
        Ok((Self { root, ident, vis, calls, server, called, receiver }, tokens))
    }

    /// `impl Service`, and for each call its method and its handler.
    fn server(&self, arguments: &Arguments) -> TokenStream {
        let Self { root, calls, server: (server, generics), .. } = self;
        let Arguments { name, is_strict, .. } = arguments;
        let (parameters, _, bounds) = generics.split_for_impl();
        let enrolments = calls.iter().map(Call::enrolment);
        let methods = calls.iter().map(|call| call.marker(root));
        let handlers = calls.iter().map(|call| call.handler(self));
        quote! {
            impl #parameters #root::Service for #server #bounds {
                const NAME: &'static str = #name;
                const IS_STRICT: bool = #is_strict;
                fn methods(__methods: &mut #root::Methods<Self>) { #(#enrolments)* }
            }
            #(#methods)*
            #(#handlers)*
        }
    }
}

/// The function as the uninhabited `Never` implements it.
fn never_called(attributes: &[Attribute], signature: &Signature) -> TokenStream {
    let mut signature = signature.clone();
    for input in &mut signature.inputs {
        if let FnArg::Typed(input) = input {
            *input.pat = parse_quote!(_);
        }
    }
    let conditions = named(attributes, "cfg");
    quote!(#(#conditions)* #signature { match *self {} })
}

/// All calls, or all mistakes in them.
fn all(parsed: impl Iterator<Item = Result<Call>>) -> Result<Vec<Call>> {
    let (mut calls, mut errors) = (Vec::<Call>::new(), Vec::new());
    for call in parsed {
        match call {
            Ok(call) => {
                errors.extend(calls.iter().find_map(|earlier| call.clash(earlier)));
                calls.push(call);
            }
            Err(error) => errors.push(error),
        }
    }
    let combined = errors.into_iter().reduce(|mut all, error| {
        all.combine(error);
        all
    });
    combined.map_or(Ok(calls), Err)
}
