//! [`Call`]: one function of a service, and the handler that calls it.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, FnArg, GenericArgument, Ident, LitStr, Path, PathArguments, PathSegment,
    ReceiverKind, Result, ReturnType, Signature, Type, Visibility, parse_quote,
};

use super::Service;
use crate::arguments::{key, named};
use crate::wire::Wire;

pub(super) struct Call {
    pub(super) ident: Ident,
    pub(super) vis: Visibility,
    pub(super) docs: Vec<Attribute>,
    /// The function's `#[cfg]` attributes, for all that is generated from it.
    pub(super) conditions: TokenStream,
    /// The type that implements `Method`: the message, or a generated marker.
    pub(super) method: Type,
    pub(super) request: Option<Type>,
    pub(super) wire: Wire,
    pub(super) is_one_way: bool,
    is_long: bool,
    is_serial: bool,
    /// The handler's variables, in the order of the function's parameters.
    arguments: Vec<Ident>,
    returns_result: bool,
    output: Span,
}

impl Call {
    pub(super) fn parse(
        root: &Path,
        owner: &Ident,
        vis: &Visibility,
        options: &[Attribute],
        attributes: &[Attribute],
        signature: &Signature,
    ) -> Result<Self> {
        check(signature)?;
        let conditions = named(attributes, "cfg");
        let mut call = Self {
            ident: signature.ident.clone(),
            vis: vis.clone(),
            docs: named(attributes, "doc").cloned().collect(),
            conditions: quote!(#(#conditions)*),
            method: marker_type(owner, &signature.ident),
            request: None,
            wire: Wire::default(),
            is_one_way: false,
            is_long: false,
            is_serial: false,
            arguments: Vec::new(),
            returns_result: false,
            output: signature.ident.span(),
        };
        options.iter().try_for_each(|attribute| call.read_options(attribute))?;
        for input in &signature.inputs {
            if let FnArg::Typed(input) = input {
                call.read_parameter(root, &input.ty)?;
            }
        }
        if let ReturnType::Type(_, output) = &signature.output {
            let result = last_segment(output).filter(|it| it.ident.to_string().ends_with("Result"));
            (call.returns_result, call.output) = (result.is_some(), output.span());
            call.wire.reply = Some(result.and_then(first_argument).unwrap_or(output).clone());
        }
        call.wire.check()?;
        if call.wire.name.is_none() && call.request.is_none() {
            let why = "a call without a message needs a name: add `#[method(name = \"..\")]`";
            return Err(Error::new_spanned(&call.ident, why));
        }
        let is_unit = |reply: &Type| matches!(reply, Type::Tuple(it) if it.elems.is_empty());
        if call.is_one_way && (call.wire.is_streaming() || !call.wire.reply.iter().all(is_unit)) {
            return Err(Error::new(call.output, "a one-way message has no reply and no streams"));
        }
        if call.is_serial && !call.is_one_way {
            let why = "only one-way messages take turns: write `#[method(one_way, serial)]`";
            return Err(Error::new_spanned(&call.ident, why));
        }
        Ok(call)
    }

    fn read_options(&mut self, attribute: &Attribute) -> Result<()> {
        attribute.parse_nested_meta(|meta| {
            match &*key(&meta) {
                "one_way" => self.is_one_way = true,
                "long" => self.is_long = true,
                "serial" => self.is_serial = true,
                "reply" | "incoming" | "outgoing" => {
                    return Err(meta.error("the function's signature gives this type"));
                }
                _ if self.wire.parse(&meta)? => {}
                _ => {
                    return Err(meta.error(
                        "unknown argument: expected `name`, `idempotent`, `error`, \
                         `chunk_len_max`, `one_way`, `serial` or `long`",
                    ));
                }
            }
            Ok(())
        })
    }

    fn read_parameter(&mut self, root: &Path, ty: &Type) -> Result<()> {
        let segment = last_segment(ty);
        let name = segment.map(|it| it.ident.to_string()).unwrap_or_default();
        let is_context = matches!(ty, Type::Reference(it)
            if last_segment(&it.elem).is_some_and(|it| it.ident == "Context"));
        let (variable, slot, body) = match (&*name, segment.and_then(first_argument)) {
            _ if is_context => {
                self.arguments.push(Ident::new("__cx", ty.span()));
                return Ok(());
            }
            ("Incoming", Some(chunk)) => ("__incoming", &mut self.wire.incoming, chunk.clone()),
            ("Outgoing", Some(chunk)) => ("__outgoing", &mut self.wire.outgoing, chunk.clone()),
            ("View", Some(message)) => {
                if self.wire.name.is_none() {
                    self.method = message.clone();
                }
                ("__request", &mut self.request, message.clone())
            }
            _ if self.wire.name.is_none() || matches!(ty, Type::Reference(_)) => {
                let why = "expected `View<Message>`, `&Context`, `Incoming<T>` or `Outgoing<T>`; \
                           for a request such as `Json<T>` or `Bytes`, add \
                           `#[method(name = \"..\")]`";
                return Err(Error::new_spanned(ty, why));
            }
            ("Bytes", None) => ("__request", &mut self.request, parse_quote!(#root::Raw)),
            _ => ("__request", &mut self.request, ty.clone()),
        };
        if slot.replace(body).is_some() {
            let why = "a call has one request, and one stream in each direction: put the values \
                       into one message";
            return Err(Error::new_spanned(ty, why));
        }
        self.arguments.push(Ident::new(variable, ty.span()));
        Ok(())
    }

    /// The error if this call and an `earlier` one are the same method.
    pub(super) fn clash(&self, earlier: &Self) -> Option<Error> {
        let identity = |call: &Self| match call.wire.name.as_ref().map(LitStr::value) {
            Some(name) => format!("the name {name:?}"),
            None => format!("the message `{}`", call.method.to_token_stream()),
        };
        let is_certain = self.conditions.is_empty() || earlier.conditions.is_empty();
        let why = format!("`{}` already has {}", earlier.ident, identity(self));
        (is_certain && identity(self) == identity(earlier))
            .then(|| Error::new_spanned(&self.ident, why))
    }

    /// The marker type that is the `Method`, unless the message is.
    pub(super) fn marker(&self, root: &Path) -> Option<TokenStream> {
        let Self { vis, conditions, method, wire, .. } = self;
        let doc = format!("The method `{}`.", wire.name.as_ref()?.value());
        let request = self.request.as_ref().map_or_else(|| quote!(()), |it| quote!(#it));
        let (items, stream_items) = (wire.items(root), wire.stream_items(root).into_iter());
        Some(quote! {
            #conditions
            #[doc = #doc]
            #[derive(Clone, Copy, Debug)]
            #vis struct #method;
            #conditions
            impl #root::Method for #method {
                type Request = #request;
                #items
            }
            #(#conditions impl #root::Streaming for #method { #stream_items })*
        })
    }

    /// The call's statement in `Service::methods`.
    pub(super) fn enrolment(&self) -> TokenStream {
        let Self { conditions, method, .. } = self;
        let add = if self.wire.is_streaming() { quote!(add_stream) } else { quote!(add) };
        quote!(#conditions __methods.#add::<#method>();)
    }

    /// `impl Handler` or `impl StreamHandler`.
    pub(super) fn handler(&self, service: &Service) -> TokenStream {
        let Self { ident, conditions, method, arguments, is_long, .. } = self;
        let Service { root, server: (server, generics), receiver: (owner, this), .. } = service;
        let (parameters, _, bounds) = generics.split_for_impl();
        // The same identifiers as in the call, because hygiene tells others apart.
        let [cx, request, incoming, outgoing] = ["__cx", "__request", "__incoming", "__outgoing"]
            .map(|name| {
                arguments.iter().find(|it| *it == name).map_or(quote!(_), |it| quote!(#it))
            });
        let (handler, streams) = match self.wire.is_streaming() {
            false => (quote!(Handler), quote!()),
            true => {
                let streams = quote! {
                    #incoming: #root::Incoming<<#method as #root::Streaming>::In>,
                    #outgoing: #root::Outgoing<<#method as #root::Streaming>::Out>,
                };
                (quote!(StreamHandler), streams)
            }
        };
        // A reply of the wrong type is reported at the function's return type.
        let reply = Ident::new("__reply", self.output);
        let result = match self.returns_result {
            true => quote_spanned!(self.output=> #reply.map_err(::core::convert::Into::into)),
            false => quote_spanned!(self.output=> ::core::result::Result::Ok(#reply)),
        };
        let body = quote!(let #reply = #owner::#ident(#this, #(#arguments),*).await; #result);
        let serial = self.is_serial.then(|| quote! { const IS_SERIAL: bool = true; });
        let handle = Ident::new("handle", ident.span());
        quote! {
            #conditions
            #[allow(clippy::let_unit_value, clippy::useless_conversion)]
            impl #parameters #root::#handler<#method> for #server #bounds {
                const IS_LONG: bool = #is_long;
                #serial
                async fn #handle(
                    &self,
                    #cx: &#root::Context,
                    #request: #root::Received<<#method as #root::Method>::Request>,
                    #streams
                ) -> ::core::result::Result<<#method as #root::Method>::Reply, #root::Status> {
                    #body
                }
            }
        }
    }
}

fn check(signature: &Signature) -> Result<()> {
    if signature.asyncness.is_none() {
        let why = "every function of a service is a call, and so an `async fn`: move any other \
                   function to an `impl` block of its own";
        return Err(Error::new_spanned(&signature.ident, why));
    }
    if !signature.generics.params.is_empty() {
        let why = "a call has no generics: its messages are fixed types";
        return Err(Error::new_spanned(&signature.generics, why));
    }
    let why = "a call takes `&self`, because calls run side by side: keep state in a `Mutex`";
    match signature.receiver() {
        Some(this) if matches!(this.kind, ReceiverKind::Reference(_, _, None)) => Ok(()),
        Some(this) => Err(Error::new_spanned(this, why)),
        None => Err(Error::new_spanned(&signature.ident, why)),
    }
}

/// `Greeter` and `say_hello` give `GreeterSayHello`.
fn marker_type(owner: &Ident, function: &Ident) -> Type {
    let mut name = owner.unraw().to_string();
    for word in function.unraw().to_string().split('_') {
        let mut letters = word.chars();
        name.extend(letters.next().into_iter().flat_map(char::to_uppercase).chain(letters));
    }
    let marker = format_ident!("{name}", span = function.span());
    parse_quote!(#marker)
}

pub(super) fn last_segment(ty: &Type) -> Option<&PathSegment> {
    match ty {
        Type::Path(ty) => ty.path.segments.last(),
        Type::Group(ty) => last_segment(&ty.elem),
        _ => None,
    }
}

fn first_argument(segment: &PathSegment) -> Option<&Type> {
    let PathArguments::AngleBracketed(arguments) = &segment.arguments else { return None };
    arguments.args.iter().find_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    })
}
