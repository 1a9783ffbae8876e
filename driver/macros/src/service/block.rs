//! [`Block`]: the functions of an `impl` block or a trait, while they are read.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::ext::IdentExt;
use syn::{Attribute, Error, Generics, Ident, Path, Result, Signature, Type, Visibility};

use super::attributes::take_cases;
use super::call::Call;

pub(super) struct Block {
    pub(super) root: Path,
    /// What the names of generated types begin with.
    pub(super) ident: Ident,
    pub(super) generics: Generics,
    /// The names that a marker must not have.
    pub(super) taken: BTreeSet<String>,
    calls: Vec<Call>,
    errors: Vec<Error>,
    /// Mistakes that count only under their `#[cfg]`.
    deferred: TokenStream,
}

impl Block {
    /// `suffixes` are those of the other generated types.
    pub(super) fn new<'a>(
        root: &Path,
        ident: &Ident,
        generics: &Generics,
        suffixes: &[&str],
        signatures: impl Iterator<Item = &'a Signature>,
    ) -> Self {
        let generated =
            [""].iter().chain(suffixes).map(|suffix| format!("{}{suffix}", ident.unraw()));
        let mut taken = generated.collect();
        for signature in signatures {
            add_local_names(signature.to_token_stream(), &mut taken);
        }
        let root = root.clone();
        let ident = ident.clone();
        let generics = generics.clone();
        Self {
            root,
            ident,
            generics,
            taken,
            calls: Vec::new(),
            errors: Vec::new(),
            deferred: TokenStream::new(),
        }
    }

    /// Reads a function, and removes its `method` attributes. Returns whether it is a call.
    pub(super) fn add(
        &mut self,
        vis: &Visibility,
        attributes: &mut Vec<Attribute>,
        signature: &Signature,
    ) -> bool {
        let is_method = signature.asyncness.is_some() && signature.receiver().is_some();
        let mut cases = take_cases(attributes);
        cases.retain(|case| is_method || !case.options.is_empty());
        for case in &cases {
            match Call::parse(self, vis, case, attributes, signature) {
                Ok(call) => {
                    self.errors.extend(self.calls.iter().find_map(|earlier| call.clash(earlier)));
                    self.calls.push(call);
                }
                Err(error) if case.conditions.is_empty() => self.refuse(error),
                Err(error) => {
                    let conditions = &case.conditions;
                    let error = error.into_compile_error();
                    self.deferred.extend(quote!(#conditions const _: () = { #error };));
                }
            }
        }
        !cases.is_empty()
    }

    /// Returns whether `ty` uses a generic parameter of the block.
    pub(super) fn has_parameter_in(&self, ty: &Type) -> bool {
        let mut names = BTreeSet::new();
        add_local_names(ty.to_token_stream(), &mut names);
        let types = self.generics.type_params().map(|parameter| &parameter.ident);
        let mut parameters =
            types.chain(self.generics.const_params().map(|parameter| &parameter.ident));
        parameters.any(|parameter| names.contains(&parameter.unraw().to_string()))
    }

    pub(super) fn refuse(&mut self, error: Error) {
        self.errors.push(error);
    }

    /// Returns all calls and the deferred mistakes, or all other mistakes.
    pub(super) fn finish(self) -> Result<(Vec<Call>, TokenStream)> {
        let combined = self.errors.into_iter().reduce(|mut all, error| {
            all.combine(error);
            all
        });
        combined.map_or(Ok((self.calls, self.deferred)), Err)
    }
}

/// Adds the names that `tokens` look up in this module: those that follow no `::`, or `self::`.
fn add_local_names(tokens: TokenStream, names: &mut BTreeSet<String>) {
    let mut before = String::new();
    for token in tokens {
        match &token {
            TokenTree::Group(group) => add_local_names(group.stream(), names),
            TokenTree::Ident(name) if !before.ends_with("::") || before.ends_with(" self::") => {
                names.insert(name.unraw().to_string());
            }
            _ => {}
        }
        match token {
            TokenTree::Punct(punct) => before.push(punct.as_char()),
            TokenTree::Ident(name) => before = format!(" {name}"),
            _ => before.clear(),
        }
    }
}
