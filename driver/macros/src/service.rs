//! `#[service]`: reads an `impl` block or a trait into [`Call`]s, and writes the service for them.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::parse::Parser;
use syn::{
    Attribute, Error, Expr, ExprArray, FnArg, Generics, Ident, ImplItem, ImplItemFn, Item,
    ItemImpl, ItemTrait, LitStr, Path, ReceiverKind, Result, ReturnType, Signature, TraitItem,
    TraitItemFn, Type, Visibility, parse_quote,
};

use self::block::Block;
use self::call::Call;
use crate::arguments::{key, set, set_name};
use crate::types::last_segment;
use crate::wire::NAME_LEN_MAX;

mod attributes;
mod block;
mod by_view;
mod call;
mod client;
mod reply;
mod request;

/// A service, however it was written.
struct Service {
    root: Path,
    /// What the names of generated types begin with.
    ident: Ident,
    vis: Visibility,
    calls: Vec<Call>,
    /// Mistakes that are reported only under their `#[cfg]`.
    deferred: TokenStream,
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
    is_open_to_guests: bool,
    has_own_mailbox: bool,
    handlers_max: Option<Expr>,
    needs: Option<ExprArray>,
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
        Item::Impl(item) => {
            Service::of_impl(root, item).map(|service| (service, TokenStream::new()))
        }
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
            "handlers_max" => set(&mut self.handlers_max, &meta),
            "needs" => set(&mut self.needs, &meta),
            "strict" => {
                self.is_strict = true;
                Ok(())
            }
            "guests" => {
                self.is_open_to_guests = true;
                Ok(())
            }
            "own_mailbox" => {
                self.has_own_mailbox = true;
                Ok(())
            }
            _ => Err(meta.error(
                "unknown argument: expected `name`, `strict`, `own_mailbox`, `handlers_max`, \
                 `needs`, `guests` or `crate`",
            )),
        });
        parser.parse2(tokens)?;
        let why = "write down the service's name on the wire: `#[service(name = \"..\")]`";
        self.name.as_ref().map(drop).ok_or_else(|| Error::new(Span::call_site(), why))
    }
}

impl Service {
    fn of_impl(root: Path, item: &mut ItemImpl) -> Result<Self> {
        let ident = last_segment(&item.self_ty).map(|segment| segment.ident.clone());
        let owner = ident.clone().unwrap_or_else(|| format_ident!("Service"));
        let mut functions: Vec<_> = item.items.iter_mut().filter_map(as_function).collect();
        let signatures = functions.iter().map(|function| &function.sig);
        let mut block = Block::new(&root, &owner, &item.generics, &["Client"], signatures);
        for function in &mut functions {
            block.add(&function.vis, &mut function.attrs, &function.sig);
        }
        if let Some((of, _)) = &item.trait_ {
            let why = "put `#[service]` on the trait itself, and not on its implementation";
            return Err(Error::new_spanned(of, why));
        }
        let ident = ident.ok_or(Error::new_spanned(&item.self_ty, "expected a named type"))?;
        let (calls, deferred) = block.finish()?;
        let widest = calls.iter().map(|call| &call.vis).max_by_key(|vis| match vis {
            Visibility::Public(_) => 3,
            Visibility::Restricted(within) => 1 + u8::from(within.path.is_ident("crate")),
            _ => 0,
        });
        let vis = widest.cloned().unwrap_or(Visibility::Inherited);
        let server = ((*item.self_ty).clone(), item.generics.clone());
        let receiver = (quote!(Self), quote!(self));
        Ok(Self { root, ident, vis, calls, deferred, called: server.clone(), server, receiver })
    }

    /// Also returns the wrapper, which the orphan rule requires: `impl<T: Trait> Service for T`
    /// is not allowed.
    fn of_trait(root: Path, item: &mut ItemTrait) -> Result<(Self, TokenStream)> {
        let ident = item.ident.clone();
        let vis = item.vis.clone();
        let signatures = item.items.iter().filter_map(|item| match item {
            TraitItem::Fn(it) => Some(&it.sig),
            _ => None,
        });
        let mut block =
            Block::new(&root, &ident, &item.generics, &["Client", "Service"], signatures);
        let mut unreachable = Vec::new();
        for item in &mut item.items {
            let TraitItem::Fn(function) = item else {
                block.refuse(Error::new_spanned(item, "the trait of a service has only functions"));
                continue;
            };
            let is_call = block.add(&vis, &mut function.attrs, &function.sig);
            if is_call || function.default.is_none() {
                unreachable.push(never_called(&function.attrs, &function.sig));
            }
            if is_call {
                make_send(function);
            } else if function.default.is_none() && function.sig.receiver().is_none() {
                let why = "give this function a body or `self`, or move it to another trait";
                block.refuse(Error::new_spanned(&function.sig.ident, why));
            }
        }
        if !item.generics.params.is_empty() {
            let why = "the trait of a service has no generics: its messages are fixed types";
            return Err(Error::new_spanned(&item.generics, why));
        }
        let (calls, deferred) = block.finish()?;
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
            #vis struct #wrapper<T = #root::messages::Never>(pub T);
            impl #ident for #root::messages::Never { #(#unreachable)* }
        };
        let server = (parse_quote!(#wrapper<__T>), parse_quote!(<__T: #ident>));
        let called = (parse_quote!(#wrapper), Generics::default());
        let receiver = (quote!(<__T as #ident>), quote!(&self.0));
        Ok((Self { root, ident, vis, calls, deferred, server, called, receiver }, tokens))
    }

    /// `impl Service`, and for each call its method and its handler.
    fn server(&self, arguments: &Arguments) -> TokenStream {
        let Self { root, calls, deferred, server: (server, generics), .. } = self;
        let Arguments { name, is_strict, has_own_mailbox, handlers_max, .. } = arguments;
        let has_own_mailbox = *has_own_mailbox || handlers_max.is_some();
        let limit = handlers_max.as_ref().map(|max| {
            quote! {
                const IS_ISOLATED: bool = true;
                fn handlers_max(&self) -> ::core::option::Option<usize> {
                    ::core::option::Option::Some(#max)
                }
            }
        });
        let needs = arguments.needs.as_ref().map(needs_constant);
        let guests = arguments.is_open_to_guests.then(guests_constant);
        let (parameters, _, bounds) = generics.split_for_impl();
        let enrolments = calls.iter().map(Call::enrolment);
        let methods = calls.iter().map(|call| call.marker(root));
        let handlers = calls.iter().map(|call| call.handler(self));
        quote! {
            impl #parameters #root::Service for #server #bounds {
                const NAME: &'static str = #name;
                const IS_STRICT: bool = #is_strict;
                const HAS_OWN_MAILBOX: bool = #has_own_mailbox;
                #limit
                #needs
                #guests
                fn methods(__methods: &mut #root::server::Methods<Self>) { #(#enrolments)* }
            }
            #(#methods)*
            #(#handlers)*
            #deferred
        }
    }

    /// Returns the generics of the called type, and `__C` for any `Route` to it.
    fn routed_generics(&self) -> Generics {
        self.generics_with(&quote!(Route))
    }

    /// Returns the generics of the called type, and `__C` for any client with the trait `route`.
    fn generics_with(&self, route: &TokenStream) -> Generics {
        let Self { root, called: (called, generics), .. } = self;
        let mut routed = generics.clone();
        routed.params.push(parse_quote!(__C: #root::client::#route<Service = #called>));
        routed
    }
}

/// The constant `NEEDS` of a service or a handler.
fn needs_constant(names: &ExprArray) -> TokenStream {
    quote! { const NEEDS: &'static [&'static ::core::primitive::str] = &#names; }
}

/// The constant that opens a service or a handler to guests.
fn guests_constant() -> TokenStream {
    quote! { const IS_OPEN_TO_GUESTS: bool = true; }
}

/// The function as the uninhabited `Never` implements it.
fn never_called(attributes: &[Attribute], signature: &Signature) -> TokenStream {
    let mut signature = signature.clone();
    for input in &mut signature.inputs {
        if let FnArg::Typed(input) = input {
            *input.pat = parse_quote!(_);
        }
    }
    let conditions = attributes::conditions(attributes);
    let this = match signature.receiver().map(|receiver| &receiver.kind) {
        Some(ReceiverKind::Value) => quote!(self),
        _ => quote!(*self),
    };
    quote!(#conditions #signature { match #this {} })
}

fn as_function(item: &mut ImplItem) -> Option<&mut ImplItemFn> {
    match item {
        ImplItem::Fn(function) => Some(function),
        _ => None,
    }
}

/// Rewrites an `async fn` of a trait so that its future is `Send`.
fn make_send(function: &mut TraitItemFn) {
    let output = match &function.sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => output.to_token_stream(),
    };
    if function.sig.asyncness.take().is_some() {
        function.sig.output = parse_quote! {
            -> impl ::core::future::Future<Output = #output> + ::core::marker::Send
        };
        function.default = function.default.take().map(|body| parse_quote!({ async move #body }));
    }
}
