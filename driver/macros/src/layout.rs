//! `#[derive(Layout)]`. Its input is the archived type, so the fields already have the types that
//! `#[rkyv(with = ..)]` gives them.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Data, DeriveInput, Error, Fields, Generics, Ident, LitStr, Path, Result, Type, parse_quote,
};

use crate::arguments::{has, key, named, set};
use crate::types::is_generic;

mod narrow;

pub(crate) fn expand(root: Path, item: TokenStream) -> Result<TokenStream> {
    let DeriveInput { attrs, ident, generics, data, .. } = syn::parse2(item)?;
    let mut renamed_root = None;
    let mut tag = None::<LitStr>;
    let mut renamed = Vec::new();
    let mut checks_widths = false;
    for attribute in named(&attrs, "layout") {
        attribute.parse_nested_meta(|meta| match &*key(&meta) {
            "crate" => set(&mut renamed_root, &meta),
            "tag" => set(&mut tag, &meta),
            // `#[message]` adds this, because its `Serialize` checks each `usize`.
            "__checks_widths" => {
                checks_widths = true;
                Ok(())
            }
            "variant" => meta.parse_nested_meta(|meta| {
                let new: Ident = meta.path.require_ident()?.clone();
                renamed.push((new, meta.value()?.parse::<LitStr>()?.value()));
                Ok(())
            }),
            _ => Err(meta.error("a type takes `tag = \"..\"`")),
        })?;
    }
    let mut steps = Steps { root: renamed_root.unwrap_or(root), generics, calls: Vec::new() };
    let kind = match &data {
        Data::Struct(data) => steps.fields("", &data.fields).map(|()| "struct")?,
        Data::Enum(data) => {
            let mut base = quote!(0);
            let mut offset = 0_u8;
            for variant in &data.variants {
                if let Some((_, discriminant)) = &variant.discriminant {
                    base = quote!((#discriminant));
                    offset = 0;
                }
                let old = renamed.extract_if(.., |(new, _)| *new == variant.ident).next();
                let name = old.map_or_else(|| variant.ident.unraw().to_string(), |(_, old)| old);
                steps.calls.push(quote!(.variant(#name, #base + #offset)));
                steps.fields(&format!("{name}."), &variant.fields)?;
                offset = offset.saturating_add(1);
            }
            "enum"
        }
        Data::Union(_) => return Err(Error::new_spanned(ident, "a union has no layout")),
    };
    if let Some((unknown, _)) = renamed.first() {
        return Err(Error::new_spanned(unknown, "there is no such variant"));
    }
    let Steps { root, mut generics, calls } = steps;
    let mut refusals = TokenStream::new();
    if !checks_widths {
        refusals.extend(narrow::refusals(&root, &generics, &data));
        refusals.extend(narrow::derived_generic(&root, &ident, &generics, &data));
    }
    generics.make_where_clause().predicates.push(parse_quote!(Self: 'static));
    let (parameters, arguments, bounds) = generics.split_for_impl();
    let tag = tag.iter();
    Ok(quote! {
        #[automatically_derived]
        impl #parameters #root::Layout for #ident #arguments #bounds {
            fn describe() -> #root::protocol::layout::Description {
                #root::protocol::layout::Description::sized::<Self>(#kind) #(.tag(#tag))* #(#calls)*
            }
        }
        #refusals
    })
}

/// The calls that build a description, and the bounds that they need.
struct Steps {
    root: Path,
    generics: Generics,
    calls: Vec<TokenStream>,
}

impl Steps {
    fn fields(&mut self, prefix: &str, fields: &Fields) -> Result<()> {
        for (at, field) in fields.iter().enumerate() {
            let mut rename = None::<LitStr>;
            let mut opaque = None::<LitStr>;
            for attribute in named(&field.attrs, "layout") {
                attribute.parse_nested_meta(|meta| match &*key(&meta) {
                    "rename" => set(&mut rename, &meta),
                    "opaque" => set(&mut opaque, &meta),
                    _ => Err(meta.error("a field takes `rename = \"..\"` and `opaque = \"..\"`")),
                })?;
            }
            let own =
                field.ident.as_ref().map_or(at.to_string(), |ident| ident.unraw().to_string());
            let name = format!("{prefix}{}", rename.map_or(own, |old| old.value()));
            let ty = &field.ty;
            let root = &self.root;
            if let Some(tag) = opaque {
                self.calls.push(quote!(.opaque::<#ty>(#name, #tag)));
                continue;
            }
            let (located, span) = located(ty);
            self.calls.push(quote_spanned!(span=> .field::<#located>(#name)));
            // A bound on a recursive field would be a cycle.
            if is_generic(ty, &self.generics) && !has(&field.attrs, "bytecheck", "omit_bounds") {
                self.generics.make_where_clause().predicates.push(parse_quote!(#ty: #root::Layout));
            }
        }
        Ok(())
    }
}

/// rkyv writes a field's type as `<Type as Archive>::Archived`. Returns that with both of its ends
/// at the user's `Type`, so that errors point there.
fn located(ty: &Type) -> (TokenStream, Span) {
    let mut tokens: Vec<TokenTree> = quote!(#ty).into_iter().collect();
    let mut span = ty.span();
    if let [TokenTree::Punct(first), written, .., last] = &mut tokens[..] {
        span = written.span();
        first.set_span(span);
        last.set_span(span);
    }
    (tokens.into_iter().collect(), span)
}
