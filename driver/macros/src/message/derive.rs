//! The derive that `#[message]` puts on its type. It makes the type an rkyv type.

use proc_macro2::{Span, TokenStream};
use syn::{Attribute, Data, DeriveInput, Fields, Ident, Result};

use super::shape::Shape;
use super::{archive, compare, serialize, shadowed};
use crate::arguments::is_deprecated;

pub(crate) fn expand(item: TokenStream) -> Result<TokenStream> {
    let mut input = syn::parse2(item)?;
    hide_deprecations(&mut input);
    shadowed::rename_parameters(&mut input)?;
    let shape = Shape::read(input)?;
    let archive = archive::expand(&shape, &serialize::expand(&shape));
    Ok([archive, serialize::widths(&shape), compare::expand(&shape)].into_iter().collect())
}

/// The compiler does not warn of a deprecated name that a derive wrote, so this one rewrites them.
fn hide_deprecations(input: &mut DeriveInput) {
    fn hide(name: &mut Ident, is_deprecated: bool) {
        if is_deprecated {
            name.set_span(name.span().resolved_at(Span::call_site()));
        }
    }
    fn hide_fields(fields: &mut Fields, outer: bool) {
        for field in fields {
            let is_deprecated = outer || is_deprecated(&field.attrs);
            field.ident.iter_mut().for_each(|name| hide(name, is_deprecated));
        }
    }
    let whole = is_deprecated(&input.attrs);
    let within = |attributes: &[Attribute]| whole || is_deprecated(attributes);
    hide(&mut input.ident, whole);
    match &mut input.data {
        Data::Struct(data) => hide_fields(&mut data.fields, whole),
        Data::Enum(data) => data.variants.iter_mut().for_each(|variant| {
            hide(&mut variant.ident, within(&variant.attrs));
            hide_fields(&mut variant.fields, within(&variant.attrs));
        }),
        Data::Union(_) => {}
    }
}
