//! [`Wire`]: what both `#[message]` and `#[method]` can say about a method.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::meta::ParseNestedMeta;
use syn::spanned::Spanned;
use syn::{Error, Expr, LitStr, Path, Result, Type};

use crate::arguments::{key, set, set_name};
use crate::width;

/// Bytes of the longest name of a service or a method.
pub(crate) const NAME_LEN_MAX: usize = 255;

#[derive(Default)]
pub(crate) struct Wire {
    pub(crate) name: Option<LitStr>,
    pub(crate) reply: Option<Type>,
    /// The reply as it was written, if `reply` is computed from that.
    pub(crate) reply_written: Option<Type>,
    pub(crate) incoming: Option<Type>,
    pub(crate) outgoing: Option<Type>,
    error: Option<Type>,
    chunk_len_max: Option<Expr>,
    is_idempotent: bool,
    /// The argument `subscription`, if it is given.
    subscription: Option<Path>,
    /// The first argument that means nothing without a name.
    needs_name: Option<Path>,
}

impl Wire {
    /// Reads one argument. Returns whether it is known.
    pub(crate) fn parse(&mut self, meta: &ParseNestedMeta<'_>) -> Result<bool> {
        match &*key(meta) {
            "name" => return set_name(&mut self.name, meta, NAME_LEN_MAX).map(|()| true),
            "reply" => set(&mut self.reply, meta)?,
            "incoming" => set(&mut self.incoming, meta)?,
            "outgoing" => set(&mut self.outgoing, meta)?,
            "error" => set(&mut self.error, meta)?,
            "chunk_len_max" => set(&mut self.chunk_len_max, meta)?,
            "idempotent" => self.is_idempotent = true,
            "subscription" => self.subscription = Some(meta.path.clone()),
            _ => return Ok(false),
        }
        self.needs_name.get_or_insert_with(|| meta.path.clone());
        Ok(true)
    }

    /// Checks that the arguments make sense together.
    pub(crate) fn check(&self) -> Result<()> {
        if let (None, Some(argument)) = (&self.name, &self.needs_name) {
            let why = "this argument describes a method, so it belongs beside `name = \"..\"`";
            return Err(Error::new_spanned(argument, why));
        }
        if let (Some(argument), None) = (&self.subscription, &self.outgoing) {
            let why = "the handler of a subscription sends chunks: take an `Outgoing<T>`, or give \
                       the message `outgoing = T`";
            return Err(Error::new_spanned(argument, why));
        }
        match &self.chunk_len_max {
            Some(len) if !self.is_streaming() => {
                Err(Error::new_spanned(len, "this method does not stream, so it has no chunks"))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn is_streaming(&self) -> bool {
        self.incoming.is_some() || self.outgoing.is_some()
    }

    /// The items that `impl Message` and `impl Method` share. `of` is that trait.
    pub(crate) fn items(&self, root: &Path, of: &TokenStream) -> TokenStream {
        let Self { name, is_idempotent, .. } = self;
        let reply = self.reply.as_ref().map_or_else(|| quote!(()), |reply| quote!(#reply));
        let written = self.reply_written.as_ref().or(self.reply.as_ref());
        let own_reply = quote!(<Self as #root::#of>::Reply);
        let check = hook("reply", root, &own_reply, written);
        let parts = [written, self.incoming.as_ref(), self.outgoing.as_ref()];
        // If a body has no layout, the compiler points at the first one that is named.
        let span = parts.into_iter().flatten().next().map_or_else(|| name.span(), Spanned::span);
        let of = match self.is_streaming() {
            true => quote_spanned!(span=> of_stream::<Self>()),
            false => quote_spanned!(span=> of::<Self>()),
        };
        let error = self.error.iter();
        quote! {
            type Reply = #reply;
            const NAME: &'static str = #name;
            const IDEMPOTENT: bool = #is_idempotent;
            const LAYOUTS: #root::messages::Layouts = #root::messages::Layouts::#of #(.with_error::<#error>())*;
            const __IS_ERROR: #root::__private::ErrorTest = {
                #[allow(unused_imports)]
                use #root::__private::Opaque as _;
                #root::__private::ErrorsOf::<#own_reply>::TEST
            };
            #check
        }
    }

    /// The items of `impl Streaming`, if the method streams.
    pub(crate) fn stream_items(&self, root: &Path) -> Option<TokenStream> {
        let [incoming, outgoing] = [&self.incoming, &self.outgoing].map(|chunk| {
            chunk.as_ref().map_or_else(|| quote!(#root::messages::Never), |ty| quote!(#ty))
        });
        let len_max = self.chunk_len_max.iter();
        let is_subscription = self.subscription.is_some();
        let checks = [
            hook("in", root, &incoming, self.incoming.as_ref()),
            hook("out", root, &outgoing, self.outgoing.as_ref()),
        ];
        self.is_streaming().then(|| {
            quote! {
                type In = #incoming;
                type Out = #outgoing;
                #(const CHUNK_LEN_MAX: u32 = #len_max;)*
                const IS_SUBSCRIPTION: bool = #is_subscription;
                #(#checks)*
            }
        })
    }
}

/// The function that searches a body of the type `ty`, if the method has one that needs it.
fn hook(name: &str, root: &Path, ty: &TokenStream, written: Option<&Type>) -> Option<TokenStream> {
    Some(width::hook(name, root, ty, &width::check(root, ty, written?)?))
}
