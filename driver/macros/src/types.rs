//! What the tokens of a type show.

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{GenericArgument, Generics, PathArguments, PathSegment, Type};

use crate::arguments::mentions;

/// The names of which plain types are made. `usize` and `isize` are missing on purpose.
const PLAIN: [&str; 18] = [
    "bool", "char", "u8", "u16", "u32", "u64", "u128", "i8", "i16", "i32", "i64", "i128", "f32",
    "f64", "String", "Vec", "Option", "Box",
];

/// Whether the type is made only of the language's own types, which rkyv archives exactly. Such a
/// type needs no probes, which saves the compiler time.
pub(crate) fn is_plain(ty: &Type) -> bool {
    fn all(tokens: TokenStream) -> bool {
        tokens.into_iter().all(|token| match token {
            TokenTree::Ident(ident) => PLAIN.iter().any(|name| ident == name),
            TokenTree::Group(group) => all(group.stream()),
            TokenTree::Punct(punct) => punct.as_char() != '&',
            TokenTree::Literal(_) => true,
        })
    }
    all(ty.to_token_stream())
}

/// Whether the type names one of the type or const parameters.
pub(crate) fn is_generic(ty: &Type, generics: &Generics) -> bool {
    let types = generics.type_params().map(|parameter| &parameter.ident);
    let mut parameters = types.chain(generics.const_params().map(|parameter| &parameter.ident));
    parameters.any(|parameter| mentions(ty, &parameter.to_string()))
}

/// The type without the invisible group that `macro_rules!` puts around it.
pub(crate) fn bare(ty: &Type) -> &Type {
    match ty {
        Type::Group(ty) => bare(&ty.elem),
        Type::Paren(ty) => bare(&ty.elem),
        ty => ty,
    }
}

pub(crate) fn last_segment(ty: &Type) -> Option<&PathSegment> {
    match bare(ty) {
        Type::Path(ty) => ty.path.segments.last(),
        _ => None,
    }
}

/// The last word of a path, or nothing for another type.
pub(crate) fn name(ty: &Type) -> String {
    last_segment(ty).map(|segment| segment.ident.to_string()).unwrap_or_default()
}

/// The type arguments of a path, or the types inside a tuple, an array, a slice or a reference.
pub(crate) fn arguments(ty: &Type) -> Vec<&Type> {
    match bare(ty) {
        Type::Tuple(it) => it.elems.iter().collect(),
        Type::Array(it) => vec![&it.elem],
        Type::Slice(it) => vec![&it.elem],
        Type::Reference(it) => vec![&it.elem],
        ty => match last_segment(ty).map(|segment| &segment.arguments) {
            Some(PathArguments::AngleBracketed(it)) => it.args.iter().filter_map(as_type).collect(),
            _ => Vec::new(),
        },
    }
}

fn as_type(argument: &GenericArgument) -> Option<&Type> {
    match argument {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    }
}

/// Returns `tokens` with each token, at any depth, replaced by what `replace` makes of it.
pub(crate) fn replace(
    tokens: TokenStream,
    replace: &impl Fn(TokenTree) -> TokenStream,
) -> TokenStream {
    let one = |token| match token {
        TokenTree::Group(group) => {
            let mut inner = Group::new(group.delimiter(), self::replace(group.stream(), replace));
            inner.set_span(group.span());
            replace(inner.into())
        }
        token => replace(token),
    };
    tokens.into_iter().flat_map(one).collect()
}

/// Returns generated `tokens` as if they stood at `place`, so that errors point there.
pub(crate) fn placed(tokens: TokenStream, place: proc_macro2::Span) -> TokenStream {
    replace(tokens, &|mut token| {
        token.set_span(token.span().located_at(place));
        token.into()
    })
}
