//! [`Shape`]: a message type, with the options that rkyv's derives need for it.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::{
    Attribute, Data, DeriveInput, Error, Expr, Fields, Generics, Ident, LitStr, Member, Path,
    Result, Token, Type, Visibility,
};

use super::options::Options;
use super::shadowed;
use crate::arguments::{is_deprecated, key, mentions, named};
use crate::types::{is_generic, is_plain, placed, replace};

/// The standard derives, which bound type parameters and not their archived types.
const STANDARD: [(&str, &str); 8] = [
    ("Clone", "clone"),
    ("Copy", "marker"),
    ("Debug", "fmt"),
    ("Eq", "cmp"),
    ("Hash", "hash"),
    ("Ord", "cmp"),
    ("PartialEq", "cmp"),
    ("PartialOrd", "cmp"),
];

pub(super) struct Shape {
    pub(super) root: Path,
    /// The last words of the traits in `#[message(derive(..))]`.
    derives: Vec<Ident>,
    pub(super) vis: Visibility,
    pub(super) ident: Ident,
    pub(super) generics: Generics,
    pub(super) options: Options,
    /// The integer type of the discriminants.
    pub(super) repr: Ident,
    /// Whether the type is a struct with a deprecated field.
    pub(super) has_deprecated_field: bool,
    /// A struct has one, without a name.
    pub(super) variants: Vec<Variant>,
}

pub(super) struct Variant {
    pub(super) ident: Option<Ident>,
    pub(super) options: Options,
    pub(super) discriminant: Option<Expr>,
    pub(super) style: Style,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Named,
    Tuple,
    Unit,
}

pub(super) struct Field {
    pub(super) vis: Visibility,
    pub(super) member: Member,
    /// The variable that holds the field in a pattern.
    pub(super) binding: Ident,
    /// Its name in errors, such as `Order.items`.
    pub(super) path: String,
    /// The type as it was written, with `Self` spelled out.
    pub(super) ty: Type,
    pub(super) options: Options,
}

impl Shape {
    pub(super) fn read(input: DeriveInput) -> Result<Self> {
        let DeriveInput { attrs, vis, ident, generics, data } = input;
        let mut paths = Vec::new();
        for attribute in named(&attrs, "__message") {
            paths.extend(
                attribute.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated)?,
            );
        }
        let Some((root, derives)) = paths.split_first() else {
            return Err(Error::new_spanned(ident, "use `#[message]`, which adds this derive"));
        };
        let mut shape = Self {
            root: root.clone(),
            derives: derives
                .iter()
                .filter_map(|path| Some(path.segments.last()?.ident.clone()))
                .collect(),
            vis,
            ident,
            generics,
            options: options_with_layout(&attrs)?,
            repr: repr(&attrs),
            has_deprecated_field: matches!(&data, Data::Struct(body)
                if is_deprecated(&attrs)
                    || body.fields.iter().any(|field| is_deprecated(&field.attrs))),
            variants: Vec::new(),
        };
        match data {
            Data::Struct(data) => shape.add_variant(None, &[], &data.fields, None)?,
            Data::Enum(data) => data.variants.into_iter().try_for_each(|variant| {
                let discriminant = variant.discriminant.map(|(_, value)| value);
                shape.add_variant(
                    Some(variant.ident),
                    &variant.attrs,
                    &variant.fields,
                    discriminant,
                )
            })?,
            Data::Union(_) => return Err(Error::new_spanned(shape.ident, "a union is no message")),
        }
        shadowed::rename_archived_tag(&mut shape);
        shape.options.append("derive", quote!(#root::Layout));
        shape.allow_recursion();
        shape.derive_for_archive(derives);
        // This also moves the attributes below the derives that read them.
        shape.options.append("attr", quote!(layout(crate = #root, __checks_widths)));
        Ok(shape)
    }

    fn add_variant(
        &mut self,
        ident: Option<Ident>,
        attributes: &[Attribute],
        written: &Fields,
        discriminant: Option<Expr>,
    ) -> Result<()> {
        // rkyv passes no attribute to a variant, so its old name goes to the type.
        for attribute in named(attributes, "layout") {
            attribute.parse_nested_meta(|meta| {
                if key(&meta) != "rename" {
                    return Err(meta.error("a variant takes `rename = \"..\"`"));
                }
                let old = meta.value()?.parse::<LitStr>()?;
                self.options.append("attr", quote!(layout(variant(#ident = #old))));
                Ok(())
            })?;
        }
        let owner = ident.iter().fold(self.ident.unraw().to_string(), |owner, variant| {
            format!("{owner}::{}", variant.unraw())
        });
        let mut fields = Vec::new();
        for (at, (field, member)) in written.iter().zip(written.members()).enumerate() {
            let name =
                field.ident.as_ref().map_or(at.to_string(), |ident| ident.unraw().to_string());
            fields.push(Field {
                vis: field.vis.clone(),
                member,
                binding: format_ident!("__field_{at}"),
                path: format!("{owner}.{name}"),
                ty: syn::parse2(self.without_self(&field.ty))?,
                options: options_with_layout(&field.attrs)?,
            });
        }
        let style = match written {
            Fields::Named(_) => Style::Named,
            Fields::Unnamed(_) => Style::Tuple,
            Fields::Unit => Style::Unit,
        };
        let discriminant =
            discriminant.map(|value| syn::parse2(self.without_self(&value))).transpose()?;
        let options = Options::of(attributes)?;
        self.variants.push(Variant { ident, options, discriminant, style, fields });
        Ok(())
    }

    /// rkyv copies tokens into other items, where `Self` is another type.
    fn without_self(&self, tokens: &impl ToTokens) -> TokenStream {
        let ident = &self.ident;
        let (_, arguments, _) = self.generics.split_for_impl();
        let arguments = arguments.as_turbofish();
        replace(tokens.to_token_stream(), &|token| match token {
            TokenTree::Ident(word) if word == "Self" => {
                placed(quote!(#ident #arguments), word.span())
            }
            token => token.into(),
        })
    }

    /// rkyv's derives bound the type of every field, which is a cycle if the type contains itself.
    /// Removes those bounds, and adds the ones that replace them.
    fn allow_recursion(&mut self) {
        let name = self.ident.to_string();
        for field in self.variants.iter_mut().flat_map(|variant| &mut variant.fields) {
            if mentions(&field.ty, &name) && field.is_bounded() {
                field.options.set_flag("omit_bounds");
            }
        }
        if !self.is_recursive() {
            return;
        }
        let rkyv = self.rkyv();
        let serialize = quote! {
            __S: #rkyv::ser::Writer + #rkyv::ser::Allocator + #rkyv::ser::Sharing,
            __S::Error: #rkyv::rancor::Source,
        };
        let deserialize = quote!(__D: #rkyv::de::Pooling, __D::Error: #rkyv::rancor::Source);
        let validate = quote!(bounds(
            __C: #rkyv::validation::ArchiveContext + #rkyv::validation::SharedContext,
            __C::Error: #rkyv::rancor::Source,
        ));
        let bounds = [
            ("serialize_bounds", serialize),
            ("deserialize_bounds", deserialize),
            ("bytecheck", validate),
        ];
        for (key, bound) in bounds {
            if !self.options.has(key) {
                self.options.append(key, bound);
            }
        }
    }

    fn derive_for_archive(&mut self, derives: &[Path]) {
        let present = self.options.list("derive");
        for (path, name) in derives.iter().zip(self.derives.clone()) {
            // Most archived types cannot be cloned, and none is made out of nothing or by serde.
            let is_clone = name == "Clone" && !self.derives("Copy");
            if is_clone
                || ["Default", "Serialize", "Deserialize"].iter().any(|skipped| name == skipped)
            {
                continue;
            }
            if !mentions(&present, &name.to_string()) {
                self.options.append("derive", quote!(#path));
            }
            let Some((_, module)) = STANDARD.iter().find(|(known, _)| name == known) else {
                continue;
            };
            let module = format_ident!("{module}");
            let generic =
                self.fields().filter(|field| field.is_bounded() && self.is_generic(field));
            let archived: Vec<_> = generic.map(|field| self.archived_type(field)).collect();
            self.options.append("archive_bounds", quote!(#(#archived: ::core::#module::#name,)*));
        }
    }

    pub(super) fn rkyv(&self) -> TokenStream {
        let root = &self.root;
        quote!(#root::rkyv)
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = &Field> {
        self.variants.iter().flat_map(|variant| &variant.fields)
    }

    pub(super) fn is_enum(&self) -> bool {
        self.variants.iter().all(|variant| variant.ident.is_some())
    }

    pub(super) fn is_recursive(&self) -> bool {
        !self.fields().all(Field::is_bounded)
    }

    pub(super) fn is_generic(&self, field: &Field) -> bool {
        is_generic(&field.ty, &self.generics)
    }

    pub(super) fn derives(&self, name: &str) -> bool {
        self.derives.iter().any(|derive| derive == name)
    }

    /// The name of the archived type.
    pub(super) fn archived(&self) -> TokenStream {
        let name = format_ident!("Archived{}", self.ident);
        self.options.get("archived").unwrap_or_else(|| quote!(#name))
    }

    /// The name of the type that rkyv's `serialize` returns.
    pub(super) fn resolver(&self) -> TokenStream {
        let name = format_ident!("{}Resolver", self.ident);
        self.options.get("resolver").unwrap_or_else(|| quote!(#name))
    }

    /// The name of a hidden constant beside the type.
    pub(super) fn constant(&self, what: &str) -> Ident {
        format_ident!("__{}_{what}", self.ident.unraw().to_string())
    }

    /// Whether the constant `FIELDS` checks that rkyv knows the field's type.
    pub(super) fn is_checked(&self, field: &Field) -> bool {
        let with = field.with().map(Type::Verbatim);
        let is_generic_with =
            with.as_ref().is_some_and(|wrapper| is_generic(wrapper, &self.generics));
        let is_certain = is_plain(&field.ty) && with.is_none();
        field.is_bounded() && !is_certain && !is_generic_with && !self.is_generic(field)
    }

    /// The field's type as rkyv gets it: one that causes no further errors if it is unknown.
    pub(super) fn checked_type(&self, field: &Field) -> TokenStream {
        let root = &self.root;
        let ty = shadowed::with_aliases(self, &field.ty);
        let fields = self.constant("FIELDS");
        if !self.is_checked(field) {
            return ty;
        }
        let place = syn::spanned::Spanned::span(&field.ty);
        let [open, close] = [quote!(#root::__private::Checked<), quote!(, { #fields }>)];
        [placed(open, place), ty, placed(close, place)].into_iter().collect()
    }

    /// `Type as Archive`, or `Wrapper as ArchiveWith<Type>`, as its two halves.
    pub(super) fn archiver(&self, field: &Field) -> (TokenStream, TokenStream) {
        let rkyv = self.rkyv();
        let ty = self.checked_type(field);
        match field.with() {
            Some(with) => (with, quote!(#rkyv::with::ArchiveWith<#ty>)),
            None => (ty, quote!(#rkyv::Archive)),
        }
    }

    pub(super) fn archived_type(&self, field: &Field) -> TokenStream {
        let (ty, archive) = self.archiver(field);
        quote!(<#ty as #archive>::Archived)
    }

    /// The predicates under which the archived type exists, each with a comma.
    pub(super) fn archive_bounds(&self) -> TokenStream {
        let written = self.generics.where_clause.iter().flat_map(|clause| &clause.predicates);
        let (types, traits): (Vec<_>, Vec<_>) = self
            .fields()
            .filter(|field| field.is_bounded())
            .map(|field| self.archiver(field))
            .unzip();
        let added = self.options.list("archive_bounds");
        quote!(#(#written,)* #added #(#types: #traits,)*)
    }
}

impl Variant {
    /// The path of this variant of the type `owner`.
    pub(super) fn of(&self, owner: &impl ToTokens) -> TokenStream {
        let ident = self.ident.iter();
        quote!(#owner #(::#ident)*)
    }
}

impl Field {
    pub(super) fn with(&self) -> Option<TokenStream> {
        self.options.all("with").last()
    }

    pub(super) fn is_bounded(&self) -> bool {
        !self.options.has("omit_bounds")
    }
}

/// Also turns `#[layout(..)]` into the option that puts it on the archived type.
fn options_with_layout(attributes: &[Attribute]) -> Result<Options> {
    let mut options = Options::of(attributes)?;
    for attribute in named(attributes, "layout") {
        options.append("attr", attribute.meta.to_token_stream());
    }
    Ok(options)
}

fn repr(attributes: &[Attribute]) -> Ident {
    let widths = ["8", "16", "32", "64", "128", "size"];
    let mut integers = widths.iter().flat_map(|width| [format!("u{width}"), format!("i{width}")]);
    let written =
        integers.find(|name| named(attributes, "repr").any(|attribute| mentions(attribute, name)));
    format_ident!("{}", written.as_deref().unwrap_or("isize"))
}
