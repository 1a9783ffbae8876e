//! [`Call`]: one function of a service, and the handler that calls it.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, ExprArray, FnArg, Ident, LitStr, PatType, Path, ReceiverKind, Result,
    ReturnType, Signature, Type, Visibility, parse_quote,
};

use super::attributes::Case;
use super::reply::{self, Reply};
use super::request::Request;
use super::{Block, Service, guests_constant, needs_constant};
use crate::arguments::{is_deprecated, key, named, set};
use crate::types::{arguments, bare, is_plain, name, placed};
use crate::wire::Wire;

pub(super) struct Call {
    pub(super) ident: Ident,
    pub(super) vis: Visibility,
    pub(super) docs: Vec<Attribute>,
    /// The function's `#[cfg]` attributes, for all that is generated from it.
    pub(super) conditions: TokenStream,
    /// The type that implements `Method`: the message, or a generated marker.
    pub(super) method: Type,
    pub(super) request: Request,
    pub(super) wire: Wire,
    pub(super) is_one_way: bool,
    is_long: bool,
    is_serial: bool,
    is_open_to_guests: bool,
    /// The names of the node's conditions that the method needs.
    needs: Option<ExprArray>,
    is_deprecated: bool,
    /// The handler's expressions, in the order of the function's parameters.
    arguments: Vec<TokenStream>,
    /// The item that infers the reply, if one does.
    inference: Option<TokenStream>,
    output: Span,
    /// The function's return type, if the handler can name it.
    returned: Option<Type>,
}

impl Call {
    pub(super) fn parse(
        block: &Block,
        vis: &Visibility,
        case: &Case,
        attributes: &[Attribute],
        signature: &Signature,
    ) -> Result<Self> {
        check(signature)?;
        let mut call = Self {
            ident: signature.ident.clone(),
            vis: vis.clone(),
            docs: named(attributes, "doc").cloned().collect(),
            conditions: case.conditions.clone(),
            method: marker_type(block, &signature.ident),
            request: Request::Absent,
            wire: Wire::default(),
            is_one_way: false,
            is_long: false,
            is_serial: false,
            is_open_to_guests: false,
            needs: None,
            is_deprecated: is_deprecated(attributes),
            arguments: Vec::new(),
            inference: None,
            output: signature.ident.span(),
            returned: None,
        };
        call.read_options(&case.options)?;
        call.read_parameters(&block.root, signature)?;
        call.wire.check()?;
        match (&call.wire.name, &call.request) {
            (Some(_), _) => {}
            (None, Request::Viewed(message)) => call.method = message.ty.clone(),
            (None, _) => {
                let why = "a call without a message needs a name: add `#[method(name = \"..\")]`, \
                           or move a helper to an `impl` block of its own";
                return Err(Error::new_spanned(&call.ident, why));
            }
        }
        if let ReturnType::Type(_, output) = &signature.output {
            call.read_output(block, output);
        }
        if call.wire.name.is_some() {
            check_fixed_types(block, signature, call.wire.reply.as_ref())?;
        }
        let is_unit = |reply: &Type| matches!(bare(reply), Type::Tuple(it) if it.elems.is_empty());
        let answers = call.inference.is_none() && !call.wire.reply.iter().all(is_unit);
        if call.is_one_way && (call.wire.is_streaming() || answers) {
            return Err(Error::new(call.output, "a one-way message has no reply and no streams"));
        }
        if call.is_serial && !call.is_one_way {
            let why = "only one-way messages take turns: write `#[method(one_way, serial)]`";
            return Err(Error::new_spanned(&call.ident, why));
        }
        Ok(call)
    }

    fn read_options(&mut self, attributes: &[Attribute]) -> Result<()> {
        let mut marker = None::<Ident>;
        for attribute in attributes {
            attribute.parse_nested_meta(|meta| {
                match &*key(&meta) {
                    "one_way" => self.is_one_way = true,
                    "long" => self.is_long = true,
                    "serial" => self.is_serial = true,
                    "guests" => self.is_open_to_guests = true,
                    "needs" => set(&mut self.needs, &meta)?,
                    "marker" => set(&mut marker, &meta)?,
                    "incoming" | "outgoing" => {
                        return Err(meta.error("the function's signature gives this type"));
                    }
                    _ if self.wire.parse(&meta)? => {}
                    _ => {
                        return Err(meta.error(
                            "unknown argument: expected `name`, `idempotent`, `error`, `reply`, \
                             `marker`, `chunk_len_max`, `subscription`, `one_way`, `serial`, \
                             `long`, `needs` or `guests`",
                        ));
                    }
                }
                Ok(())
            })?;
        }
        let Some(marker) = marker else { return Ok(()) };
        self.method = parse_quote!(#marker);
        let why = "only a function with `name = \"..\"` has a marker";
        self.wire.name.as_ref().map(drop).ok_or_else(|| Error::new_spanned(marker, why))
    }

    fn read_parameters(&mut self, root: &Path, signature: &Signature) -> Result<()> {
        let mut sent: Vec<&PatType> = Vec::new();
        for input in &signature.inputs {
            let FnArg::Typed(input @ PatType { ty, .. }) = input else { continue };
            let chunk = arguments(ty).first().map(|&chunk| chunk.clone());
            let argument = match (bare(ty), &*name(ty), chunk) {
                (Type::Reference(it), ..) => context(root, &it.elem)?,
                (_, "Incoming", Some(chunk)) => {
                    stream(&mut self.wire.incoming, chunk, ty).map(|()| quote!(__incoming))?
                }
                (_, "Outgoing", Some(chunk)) => {
                    stream(&mut self.wire.outgoing, chunk, ty).map(|()| quote!(__outgoing))?
                }
                _ => {
                    sent.push(input);
                    Request::variable(sent.len() - 1).into_token_stream()
                }
            };
            self.arguments.push(placed(argument, ty.span()));
        }
        self.request = Request::read(&sent, self.wire.name.is_some())?;
        Ok(())
    }

    fn read_output(&mut self, block: &Block, output: &Type) {
        self.output = output.span();
        if !reply::is_bound_to_function(output) {
            self.returned = Some(output.clone());
        }

        if self.wire.reply.is_some() {
            return;
        }
        self.wire.reply = Some(match Reply::of(output, &block.generics) {
            Reply::Evident(reply) => reply,
            Reply::Inferred(output) => {
                let (item, reply) = reply::infer(&block.root, &self.method, &output);
                self.inference = Some(item);
                self.wire.reply_written = Some(reply::likely(&output).clone());
                reply
            }
        });
    }

    /// Returns whether the call has one request and one reply.
    pub(super) fn is_unary(&self) -> bool {
        !self.is_one_way && !self.wire.is_streaming()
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
        let request = self.request.body(root);
        let check = self.request.hook(root);
        let items = wire.items(root, &quote!(messages::Method));
        let inference = self.inference.iter();
        let stream_items = wire.stream_items(root).into_iter();
        Some(quote! {
            #conditions
            #[doc = #doc]
            #[derive(Clone, Copy, Debug)]
            #vis struct #method;
            #(#conditions #inference)*
            #conditions
            impl #root::messages::Method for #method {
                type Request = #request;
                #items
                #check
            }
            #(#conditions impl #root::messages::Streaming for #method { #stream_items })*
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
        let Self { ident, conditions, method, arguments, is_long, wire, .. } = self;
        let Service { root, server: (server, generics), receiver: (owner, this), .. } = service;
        let (parameters, _, bounds) = generics.split_for_impl();
        let (handler, streams) = match wire.is_streaming() {
            false => (quote!(server::Handler), quote!()),
            true => {
                let streams = quote! {
                    __incoming: #root::Incoming<<#method as #root::messages::Streaming>::In>,
                    __outgoing: #root::Outgoing<<#method as #root::messages::Streaming>::Out>,
                };
                (quote!(server::StreamHandler), streams)
            }
        };
        let reply = quote!(<#method as #root::messages::Method>::Reply);
        let expected = if self.is_one_way { quote!(()) } else { reply.clone() };
        // A reply of the wrong type is reported at the function's return type.
        let result = quote!(#root::__private::IntoReply::<#expected>::into_reply(__reply));
        let take = self.request.take(root);
        let result = placed(result, self.output);
        let serial = self.is_serial.then(|| quote! { const IS_SERIAL: bool = true; });
        let needs = self.needs.as_ref().map(needs_constant);
        let guests = self.is_open_to_guests.then(guests_constant);
        let signature = self.signature(root, &reply);
        let deprecated = self.is_deprecated.then(|| quote!(#[allow(deprecated)]));
        let handle = Ident::new("handle", ident.span());
        quote! {
            #conditions
            #deprecated
            #[allow(clippy::let_unit_value, clippy::unit_arg)]
            impl #parameters #root::#handler<#method> for #server #bounds {
                const IS_LONG: bool = #is_long;
                #serial
                #needs
                #guests
                #signature
                async fn #handle(
                    &self,
                    __cx: &#root::Context,
                    __request: #root::messages::Received<<#method as #root::messages::Method>::Request>,
                    #streams
                ) -> ::core::result::Result<#reply, #root::Status> {
                    #take
                    let __reply = #owner::#ident(#this, #(#arguments),*).await;
                    #result
                }
            }
        }
    }

    /// The handler's constant from which `check_layouts` learns the function's signature.
    fn signature(&self, root: &Path, reply: &TokenStream) -> TokenStream {
        let private = quote!(#root::__private);
        let names = self.request.names();
        let error = match &self.returned {
            // The sender of a one-way message never gets the error.
            Some(returned) if !self.is_one_way => quote!({
                #[allow(unused_imports)]
                use #private::Otherwise as _;
                #private::Is::<(#returned, #reply)>::ERROR
            }),
            _ => quote!(::core::option::Option::None),
        };
        quote! {
            const __SIGNATURE: #private::Signature =
                #private::Signature { parameters: &[#(#names),*], error: #error };
        }
    }
}

/// The argument for a parameter of the type `&borrowed`.
fn context(root: &Path, borrowed: &Type) -> Result<TokenStream> {
    if is_plain(borrowed) || name(borrowed) == "str" {
        let why = "only `&Context` is taken by reference: take `String` for `&str`, and `Vec<T>` \
                   for `&[T]`";
        return Err(Error::new_spanned(borrowed, why));
    }
    Ok(quote!(#root::__private::Borrowed::of(__cx)))
}

fn stream(slot: &mut Option<Type>, chunk: Type, written: &Type) -> Result<()> {
    match slot.replace(chunk) {
        Some(_) => Err(Error::new_spanned(written, "a call has one stream in each direction")),
        None => Ok(()),
    }
}

fn check(signature: &Signature) -> Result<()> {
    if signature.asyncness.is_none() {
        return Err(Error::new_spanned(&signature.ident, "a call is an `async fn`"));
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

/// `Greeter` and `say_hello` give `GreeterSayHello`, or `GreeterSayHelloMethod` if that is taken.
fn marker_type(block: &Block, function: &Ident) -> Type {
    let mut name = block.ident.unraw().to_string();
    for word in function.unraw().to_string().split('_') {
        let mut letters = word.chars();
        name.extend(letters.next().into_iter().flat_map(char::to_uppercase).chain(letters));
    }
    while block.taken.contains(&name) {
        name += "Method";
    }
    let marker = format_ident!("{name}", span = function.span());
    parse_quote!(#marker)
}

/// Refuses a request or `reply` that depends on a parameter of the block. The generated method
/// stands outside of the block, and has one fingerprint.
fn check_fixed_types(block: &Block, signature: &Signature, reply: Option<&Type>) -> Result<()> {
    let inputs = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(input) => Some(&*input.ty),
        FnArg::Receiver(_) => None,
    });
    let why = "the messages of a method cannot depend on a generic parameter: take and return \
               `Bytes` and encode the value yourself, or put `#[service]` on an `impl` block for \
               each concrete type, in separate modules";
    let generic = inputs.chain(reply).find(|ty| block.has_parameter_in(ty));
    generic.map_or(Ok(()), |ty| Err(Error::new_spanned(ty, why)))
}
