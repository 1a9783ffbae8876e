//! Recognises the `Err` in a reply, so that balanced calls do not take a member that fails fast for
//! a quick one.
//!
//! The macros read `ErrorsOf::<Reply>::TEST`. That is an inherent constant for the types below, and
//! the constant of [`Opaque`] for all others.

use std::any::Any;
use std::marker::PhantomData;

use crate::message::codec::Encoded;
use crate::message::method::Payload;
use crate::message::view::View;

/// A function that returns whether a received reply is an error. It is `None` if the type may hold
/// errors in a form of its own.
pub type ErrorTest = Option<fn(&dyn Any) -> bool>;

/// The holder of the [`ErrorTest`] for replies of the type `R`.
#[derive(Debug)]
pub struct ErrorsOf<R>(PhantomData<R>);

/// The fallback for types whose errors cannot be recognised.
pub trait Opaque {
    /// No test.
    const TEST: ErrorTest = None;
}

impl<R> Opaque for ErrorsOf<R> {}

impl<T: Payload, E: Payload> ErrorsOf<Result<T, E>> {
    /// The test for `Err`.
    pub const TEST: ErrorTest = Some(|reply| {
        reply.downcast_ref::<View<Result<T, E>>>().is_some_and(|result| result.is_err())
    });
}

impl<T: Payload, E: Payload> ErrorsOf<View<Result<T, E>>> {
    /// The test for `Err`.
    pub const TEST: ErrorTest = ErrorsOf::<Result<T, E>>::TEST;
}

impl<T: 'static, E: 'static, C: 'static> ErrorsOf<Encoded<Result<T, E>, C>> {
    /// The test for `Err`.
    pub const TEST: ErrorTest = Some(|reply| {
        reply.downcast_ref::<Encoded<Result<T, E>, C>>().is_some_and(|result| result.is_err())
    });
}

impl ErrorsOf<()> {
    /// The test of a type that has no place for an error.
    pub const TEST: ErrorTest = Some(|_| false);
}

impl ErrorsOf<View<()>> {
    /// The test of a type that has no place for an error.
    pub const TEST: ErrorTest = ErrorsOf::<()>::TEST;
}
