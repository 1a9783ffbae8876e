//! The derive that `#[message]` puts on its type. It makes the type an rkyv type.

use proc_macro2::TokenStream;
use syn::Result;

use super::shape::Shape;
use super::{archive, compare, serialize};

pub(crate) fn expand(item: TokenStream) -> Result<TokenStream> {
    let shape = Shape::read(syn::parse2(item)?)?;
    let archive = archive::expand(&shape, &serialize::expand(&shape));
    Ok([archive, serialize::widths(&shape), compare::expand(&shape)].into_iter().collect())
}
