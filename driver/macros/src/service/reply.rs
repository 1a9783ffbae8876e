//! The reply of a function that has a name of its own, and so no message that declares one.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::spanned::Spanned;
use syn::{Generics, Path, Type};

use crate::arguments::mentions;
use crate::types::{arguments, is_generic, is_plain, last_segment, name, placed};

/// What a function's return type says about its reply.
pub(super) enum Reply {
    /// The tokens show it.
    Evident(Type),
    /// Only the compiler knows whether this return type is a `Result` that can end a call.
    Inferred(Type),
}

impl Reply {
    /// `generics` are those of the `impl` block.
    pub(super) fn of(output: &Type, generics: &Generics) -> Self {
        if last_segment(output).is_none() || is_plain(output) {
            return Self::Evident(output.clone());
        }
        let is_status = |error: &&Type| name(error) == "Status";
        let is_usual = name(output) == "Result" && arguments(output).get(1).is_some_and(is_status);
        // The generated method stands outside of the block, where these have no meaning.
        let is_local = is_generic(output, generics) || is_bound_to_function(output);
        match is_usual || is_local {
            true => Self::Evident(likely(output).clone()),
            false => Self::Inferred(output.clone()),
        }
    }
}

/// The reply if the return type is what its name suggests.
pub(super) fn likely(output: &Type) -> &Type {
    match arguments(output).first() {
        Some(success) if is_called_result(output) => success,
        _ => output,
    }
}

/// Returns the item that infers the reply of the generated `method`, and the type that names it.
pub(super) fn infer(root: &Path, method: &Type, output: &Type) -> (TokenStream, Type) {
    let private = quote!(#root::__private);
    // A `Result` of two messages, the second an `AppError`, can be read both ways. Programs rely
    // on its name to choose.
    let is_no_reply = match is_called_result(output) {
        true => quote!(true),
        false => quote!(!#private::Is::<#output>::BODY),
    };
    let item = quote! {
        impl<__R> #private::Answers for #method
        where
            #output: #private::Output<
                {
                    #[allow(unused_imports)]
                    use #private::Otherwise as _;
                    const __IS_FALLIBLE: bool = #private::Is::<#output>::FALLIBLE && #is_no_reply;
                    #private::is_output::<#output, __IS_FALLIBLE>();
                    __IS_FALLIBLE
                },
                Reply = __R,
            >,
        {
            type Reply = __R;
        }
    };
    let reply = placed(quote!(<#method as #private::Answers>::Reply), output.span());
    (item, Type::Verbatim(reply))
}

/// Whether `output` may have another meaning, or none, outside of its function's signature.
pub(super) fn is_bound_to_function(output: &Type) -> bool {
    ["Self", "impl"].iter().any(|word| mentions(output, word))
        || has_lifetime(output.to_token_stream())
}

fn is_called_result(output: &Type) -> bool {
    name(output).ends_with("Result")
}

fn has_lifetime(tokens: TokenStream) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Punct(it) => matches!(it.as_char(), '\'' | '&'),
        TokenTree::Group(group) => has_lifetime(group.stream()),
        _ => false,
    })
}
