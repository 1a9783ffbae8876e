//! The client of a service. It wraps a `Client` and is no extension trait of one, because then
//! `Client`'s own methods would hide calls named `send` or `open`.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Path, parse_quote};

use super::call::Call;
use super::{Service, by_view};

pub(super) fn expand(service: &Service) -> TokenStream {
    let Service { root, ident, vis, calls, called: (called, generics), .. } = service;
    let client = format_ident!("{ident}Client");
    let doc = format!(
        "Calls to `{ident}`: `{client}(node.client(peer))`, or `{client}(node.balanced())`."
    );
    let (.., bounds) = generics.split_for_impl();
    let default = generics.params.is_empty().then(|| quote!(= #root::Client<#called>));

    let methods = |is_wanted: fn(&Call) -> bool| -> TokenStream {
        calls.iter().filter(|call| is_wanted(call)).map(|call| method(root, call)).collect()
    };
    let unary = methods(Call::is_unary);
    let one_way = methods(|call| call.is_one_way);
    let streaming = methods(|call| call.wire.is_streaming());

    let routed = service.routed_generics();
    let (routed, ..) = routed.split_for_impl();
    let stream_routed = service.generics_with(&quote!(StreamRoute));
    let (stream_routed, ..) = stream_routed.split_for_impl();
    // One block serves a `Client` and its sender, so that the path `FooClient::note` is unique.
    let mut sending = generics.clone();
    sending.params.push(parse_quote! {
        __C: #root::client::Route<Service = #called>
            + ::core::borrow::Borrow<#root::Client<#called>>
    });
    let (sending, ..) = sending.split_for_impl();
    let by_view = by_view::expand(service, &client);
    quote! {
        #[doc = #doc]
        #[derive(Clone, Debug)]
        #[allow(dead_code, private_interfaces)]
        #vis struct #client<__C #default>(pub __C);
        #[allow(dead_code, private_bounds)]
        impl #routed #client<__C> #bounds { #unary }
        #[allow(dead_code, private_bounds)]
        impl #sending #client<__C> #bounds { #one_way }
        #[allow(dead_code, private_bounds)]
        impl #stream_routed #client<__C> #bounds { #streaming }
        #by_view
    }
}

fn method(root: &Path, call: &Call) -> TokenStream {
    let Call { ident, vis, docs, conditions, method, .. } = call;
    let (parameter, request) = call.request.of_client(root);
    let send = if call.is_one_way {
        let client = quote!(::core::borrow::Borrow::<#root::Client<__C::Service>>::borrow(&self.0));
        quote!(#client.request::<#method>(#request).wait_and_send_one_way())
    } else if call.wire.is_streaming() {
        quote!(#root::client::StreamRoute::route_stream::<#method>(&self.0, #request))
    } else {
        quote!(#root::client::Route::route_body::<#method>(&self.0, #request))
    };

    let output = output(root, call);
    let result = quote!(::core::result::Result<#output, #root::Status>);
    let function = if call.is_one_way {
        quote!(#vis async fn #ident(&self, #parameter) -> #result { #send.await })
    } else {
        // From an `async fn` that awaits a method of `Route`, the compiler cannot infer `Send` if
        // the service's type has a hidden lifetime, as `Cache<Box<dyn Disk>>` does.
        quote! {
            #vis fn #ident(
                &self,
                #parameter
            ) -> impl ::core::future::Future<Output = #result> + ::core::marker::Send {
                async move { #send.await }
            }
        }
    };

    let doc = docs.is_empty().then(|| format!("Calls `{ident}`.")).into_iter();
    quote! {
        #conditions
        #[allow(clippy::too_many_arguments, clippy::manual_async_fn)]
        #(#docs)*
        #(#[doc = #doc])*
        #function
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
