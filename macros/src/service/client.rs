//! The client of a service. It wraps a `Client` and is no extension trait of one, because then
//! `Client`'s own methods would hide calls named `send` or `open`.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::Path;

use super::call::Call;
use super::{Service, by_view};

pub(super) fn expand(service: &Service) -> TokenStream {
    let Service { root, ident, vis, calls, called: (called, generics), .. } = service;
    let client = format_ident!("{ident}Client");
    let doc = format!(
        "Calls to `{ident}`: `{client}(node.client(peer))`, or `{client}(node.balanced())`."
    );
    let (parameters, _, bounds) = generics.split_for_impl();
    let default = generics.params.is_empty().then(|| quote!(= #root::Client<#called>));
    let unary = quote!(call_method);
    let direct = calls.iter().map(|call| method(root, call, &unary));
    let answered = calls.iter().filter(|call| !call.is_one_way);
    let balanced = answered.clone().map(|call| method(root, call, &unary));
    // The parameters of a generic service would not be constrained by the client's type.
    let routed = generics.params.is_empty().then(|| {
        let calls = answered.filter(|call| !call.wire.is_streaming());
        let methods = calls.map(|call| method(root, call, &quote!(route)));
        quote! {
            #[allow(dead_code, private_bounds)]
            impl<__C: #root::client::Route<#called>> #client<__C> { #(#methods)* }
        }
    });
    let by_view = by_view::expand(service, &client);
    quote! {
        #[doc = #doc]
        #[derive(Clone, Debug)]
        #[allow(dead_code, private_interfaces)]
        #vis struct #client<__C #default>(pub __C);
        #[allow(dead_code)]
        impl #parameters #client<#root::Client<#called>> #bounds { #(#direct)* }
        #[allow(dead_code)]
        impl #parameters #client<#root::Balanced<#called>> #bounds { #(#balanced)* }
        #routed
        #by_view
    }
}

/// `unary` is the wrapped client's method for a call without streams.
fn method(root: &Path, call: &Call, unary: &TokenStream) -> TokenStream {
    let Call { ident, vis, docs, conditions, method, .. } = call;
    let (parameter, request) = call.request.of_client(root);
    let body = if call.is_one_way {
        quote!(send_method::<#method>(#request).await)
    } else if call.wire.is_streaming() {
        quote!(open_with::<#method>(#request, &[]).await)
    } else {
        quote!(#unary::<#method>(#request).await)
    };
    let output = output(root, call);
    let doc = docs.is_empty().then(|| format!("Calls `{ident}`.")).into_iter();
    quote! {
        #conditions
        #[allow(clippy::too_many_arguments)]
        #(#docs)*
        #(#[doc = #doc])*
        #vis async fn #ident(&self, #parameter) -> ::core::result::Result<#output, #root::Status> {
            self.0.#body
        }
    }
}

/// The type that the client's method returns on success.
pub(super) fn output(root: &Path, call: &Call) -> TokenStream {
    let method = &call.method;
    if call.is_one_way {
        quote!(())
    } else if call.wire.is_streaming() {
        quote!(#root::client::StreamCall<#method>)
    } else {
        quote!(#root::messages::Received<<#method as #root::messages::Method>::Reply>)
    }
}
