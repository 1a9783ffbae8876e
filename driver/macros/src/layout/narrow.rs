//! Refuses the fields whose `usize` or `isize` rkyv would cut, in a type without `#[message]`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Data, Field, GenericArgument, Generics, Ident, Path, PathArguments, Type, parse_quote};

use crate::arguments::mentions;
use crate::types::{arguments, bare, is_generic, is_plain, name};

const NUMBERS: [&str; 4] = ["usize", "isize", "NonZeroUsize", "NonZeroIsize"];

const WHY: &str = "a `usize` or an `isize` in this field would be cut to 32 bits: put `#[message]` \
                   on the type, which checks the number, or use `u32` or `i32`, which keeps the \
                   bytes";

/// Returns a constant for each field of the archived type `data`. It does not compile if the field
/// holds such a number.
pub(super) fn refusals(root: &Path, generics: &Generics, data: &Data) -> TokenStream {
    fields(data).into_iter().filter_map(|field| refusal(root, generics, &field.ty)).collect()
}

/// Returns `impl DerivedGeneric` for the archived type `ident`, if it has type parameters. Only the
/// code that names their types can refuse such a number among them.
pub(super) fn derived_generic(
    root: &Path,
    ident: &Ident,
    generics: &Generics,
    data: &Data,
) -> TokenStream {
    if generics.type_params().next().is_none() {
        return TokenStream::new();
    }

    let mut bounded = generics.clone();
    for parameter in generics.type_params() {
        let name = &parameter.ident;
        bounded.make_where_clause().predicates.push(parse_quote!(#name: #root::__private::Widths));
    }
    let (parameters, arguments, bounds) = bounded.split_for_impl();

    let written = fields(data).into_iter().filter_map(|field| written(&field.ty));
    let generic = written.filter(|(ty, _)| is_generic(ty, generics));
    let cuts = generic.map(|(ty, wrapper)| may_be_cut(root, ty, wrapper));
    quote! {
        #[automatically_derived]
        impl #parameters #root::__private::DerivedGeneric for #ident #arguments #bounds {
            const MAY_BE_CUT: bool = {
                #[allow(unused_imports)]
                use #root::__private::Unsearched as _;
                false #(|| #cuts)*
            };
        }
    }
}

fn fields(data: &Data) -> Vec<&Field> {
    match data {
        Data::Struct(data) => data.fields.iter().collect(),
        Data::Enum(data) => data.variants.iter().flat_map(|variant| &variant.fields).collect(),
        Data::Union(_) => Vec::new(),
    }
}

fn refusal(root: &Path, generics: &Generics, archived: &Type) -> Option<TokenStream> {
    let (ty, wrapper) = written(archived)?;
    if is_plain(ty) {
        return None;
    }

    // The compiler sees through aliases, but only into types that it can search whole. The tokens
    // also show a number beside a foreign type or a type parameter.
    let mut searched = vec![ty];
    if wrapper.is_none() {
        add_numbers(ty, &mut searched);
    }
    searched.retain(|ty| is_nameable(ty, generics));
    if searched.is_empty() || wrapper.is_some_and(|wrapper| !is_nameable(wrapper, generics)) {
        return None;
    }

    let cuts = searched.into_iter().map(|ty| may_be_cut(root, ty, wrapper));
    let refuse = quote_spanned!(ty.span()=> ::core::panic!(#WHY));
    Some(quote! {
        const _: () = {
            #[allow(unused_imports)]
            use #root::__private::Unsearched as _;
            if #(#cuts)||* {
                #refuse
            }
        };
    })
}

/// Returns the expression that says whether a field can hold such a number. It needs `Unsearched`
/// in scope.
fn may_be_cut(root: &Path, ty: &Type, wrapper: Option<&Type>) -> TokenStream {
    let wrapper = wrapper.map_or_else(|| quote!(#root::with::Identity), |named| quote!(#named));
    quote!(#root::__private::FieldOf::<#ty, #wrapper>::MAY_BE_CUT)
}

/// Returns the type and the wrapper that the user wrote. rkyv turns them into
/// `<Type as Archive>::Archived` or `<Wrapper as ArchiveWith<Type>>::Archived`.
fn written(archived: &Type) -> Option<(&Type, Option<&Type>)> {
    let Type::Path(path) = bare(archived) else { return None };
    let subject = &*path.qself.as_ref()?.ty;
    let archiver = path.path.segments.iter().nth_back(1)?;
    if archiver.ident == "Archive" {
        return Some((subject, None));
    }

    let PathArguments::AngleBracketed(wrapped) = &archiver.arguments else { return None };
    match wrapped.args.first()? {
        GenericArgument::Type(ty) if archiver.ident == "ArchiveWith" => Some((ty, Some(subject))),
        _ => None,
    }
}

/// Adds the pointer-sized numbers among the type arguments of `ty`, at any depth.
fn add_numbers<'a>(ty: &'a Type, numbers: &mut Vec<&'a Type>) {
    if name(ty) == "PhantomData" {
        return;
    }
    for argument in arguments(ty) {
        if NUMBERS.contains(&&*name(argument)) {
            numbers.push(argument);
        }
        add_numbers(argument, numbers);
    }
}

/// Returns whether `ty` can be named outside the item that has these `generics`.
fn is_nameable(ty: &Type, generics: &Generics) -> bool {
    let mut lifetimes = generics.lifetimes().map(|parameter| parameter.lifetime.ident.to_string());
    !is_generic(ty, generics) && !mentions(ty, "Self") && !lifetimes.any(|name| mentions(ty, &name))
}
