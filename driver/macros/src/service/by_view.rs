//! `impl ByView` for the client of a service. The methods that take views belong to a type without
//! a name, so they collide with nothing that a program declares.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Ident, Path};

use super::Service;
use super::call::Call;
use super::client::output;
use super::request::Request;

pub(super) fn expand(service: &Service, client: &Ident) -> TokenStream {
    let Service { root, vis, calls, called: (called, generics), .. } = service;
    let calls = calls.iter().filter(|call| !matches!(call.request, Request::Absent));
    let methods = |is_wanted: fn(&Call) -> bool, client: TokenStream| -> TokenStream {
        let wanted = calls.clone().filter(|call| is_wanted(call));
        wanted.map(|call| method(root, call, &client)).collect()
    };
    let unary = methods(Call::is_unary, quote!(self.0));
    let one_way = methods(|call| call.is_one_way, quote!(self.0));
    let streaming = methods(|call| call.wire.is_streaming(), quote!(self.0));
    // Only the requests of a sender's client have these last steps.
    let of_sender = methods(|call| !call.is_unary(), quote!(&**self.0));

    let (parameters, _, bounds) = generics.split_for_impl();
    let routed = service.routed_generics();
    let (routed, ..) = routed.split_for_impl();

    quote! {
        #[allow(dead_code, private_bounds, private_interfaces)]
        const _: () = {
            /// A client whose methods take views.
            #[derive(Clone, Copy, Debug)]
            #vis struct __ByView<__C>(__C);
            impl<'__a, __C> #root::ByView for &'__a #client<__C> {
                type Sender = __ByView<&'__a __C>;
                fn by_view(self) -> Self::Sender {
                    __ByView(&self.0)
                }
            }
            impl #routed __ByView<&__C> #bounds { #unary }
            impl #parameters __ByView<&#root::Client<#called>> #bounds { #one_way #streaming }
            impl #parameters __ByView<&#root::Balanced<#called>> #bounds { #streaming }
            impl #parameters __ByView<&#root::client::OneWaySender<#called>> #bounds { #of_sender }
        };
    }
}

/// The method is generic, so that it also compiles for a request that has no view, such as `Json`.
fn method(root: &Path, call: &Call, client: &TokenStream) -> TokenStream {
    let Call { ident, vis, conditions, method, .. } = call;
    let request = quote!(#root::ByView::by_view(#client).request::<#method>(__request));
    let send = if call.is_one_way {
        quote!(#request.wait_and_send_one_way().await)
    } else if call.wire.is_streaming() {
        quote!(#request.open().await)
    } else {
        quote!(#request.send().await.map(|__reply| __reply.body))
    };
    let output = output(root, call);
    quote! {
        #conditions
        /// Sends a view of the request.
        #vis async fn #ident<__R: #root::messages::Payload>(
            self,
            __request: &#root::View<__R>,
        ) -> ::core::result::Result<#output, #root::Status>
        where
            #method: #root::messages::Method<Request = __R>,
        {
            #send
        }
    }
}
