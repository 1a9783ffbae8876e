//! Traits through which `#[service]` interprets a function's parameters and result by their types,
//! not by the names of those types.

use std::marker::PhantomData;

use bytes::Bytes;
use chinwag_core::layout::TypeLayout;
use chinwag_core::rpc::{AppError, Code, Status};
use rkyv::Deserialize;
use rkyv::api::high::HighDeserializer;
use rkyv::rancor::Error;

use crate::message::codec::Encoded;
use crate::message::method::{Body, Described, Never, Payload, Raw, Received};
use crate::message::view::View;
use crate::serve::context::Context;

/// The facts about a service function that callers rely on, but that the wire does not check. Only
/// [`check_layouts`](crate::messages::check_layouts) reads them.
#[derive(Clone, Copy, Debug)]
pub struct Signature {
    /// The names of the parameters that are sent, in order, if there are several.
    pub parameters: &'static [&'static str],
    /// The error that the function returns, if that is an [`AppError`].
    pub error: Option<ReturnedError>,
}

impl Signature {
    /// The signature of a hand-written handler.
    pub const UNKNOWN: Self = Self { parameters: &[], error: None };
}

/// The properties in which an [`AppError`] must match for a caller to read it.
#[derive(Clone, Copy, Debug)]
pub struct ReturnedError {
    pub(super) name: &'static str,
    pub(super) layout: Option<TypeLayout>,
    /// The size of the archived type, in bytes.
    pub(super) size: usize,
}

/// Compile-time tests on the type `T`, as constants that are `true`. If a test does not apply to
/// `T`, its name resolves to the `false` constant of [`Otherwise`].
pub struct Is<T: ?Sized>(PhantomData<T>);

impl Is<Bytes> {
    /// The type is [`Bytes`].
    pub const BYTES: bool = true;
}

impl<T: Described> Is<T> {
    /// The type can be a reply.
    pub const BODY: bool = true;
}

impl<T, E: Into<Status>> Is<Result<T, E>> {
    /// The type is a `Result` whose error converts into `Status`.
    pub const FALLIBLE: bool = true;
}

impl<R, E: AppError> Is<(Result<R, E>, R)> {
    /// The error in a pair of a function's return type and its reply.
    pub const ERROR: Option<ReturnedError> =
        Some(ReturnedError { name: E::NAME, layout: E::LAYOUT, size: size_of::<E::Archived>() });
}

/// The fallback constants for the tests of [`Is`] that a type does not pass.
pub trait Otherwise {
    /// The type is not [`Bytes`].
    const BYTES: bool = false;
    /// The type cannot be a reply.
    const BODY: bool = false;
    /// The type is not a `Result` whose error converts into `Status`.
    const FALLIBLE: bool = false;
    /// The function returns no [`AppError`].
    const ERROR: Option<ReturnedError> = None;
}

impl<T: ?Sized> Otherwise for Is<T> {}

/// A marker for the types that a service function can take as its request ([`Parameter`]). It
/// exists to give a clear compile error for other types.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the request of a call",
    label = "this type cannot be sent",
    note = "put `#[message]` on it; wrap a serde type in `Json` or `Cbor`, a prost type in `Proto`",
    note = "write a stream as `Incoming<T>` or `Outgoing<T>`, and the context as `&Context`: the \
            macro cannot see through another name"
)]
pub trait Request {}

#[diagnostic::do_not_recommend]
impl<T: Parameter<false>> Request for T {}

/// A marker for the types that can be one of several parameters of a service function, which are
/// sent as a tuple.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be one of several values of a call",
    label = "this type cannot be sent as it is",
    note = "put `#[message]` on a type of your own; put a foreign type into a message",
    note = "`Json`, `Cbor` and `Proto` are a whole request; write a stream as `Incoming<T>` or \
            `Outgoing<T>`: the macro cannot see through another name"
)]
pub trait Value {}

#[diagnostic::do_not_recommend]
impl<T: Payload> Value for T {}

/// Compiles only if `T` is a `Request`. The macro calls it, `is_value` and `is_output` in a
/// constant on which the generated types depend, so that the compiler reports a mistake once.
pub const fn is_request<T: Request>() {}

/// Compiles only if `T` is a `Value`: a type that can be one of several parameters.
pub const fn is_value<T: Value>() {}

/// Compiles only if `T` is an [`Output`]: a type that a service function can return.
pub const fn is_output<T: Output<IS_FALLIBLE>, const IS_FALLIBLE: bool>() {}

/// A type that a service function can take as its request parameter. [`Bytes`] can be sent raw or
/// archived, so `IS_BYTES` tells its two implementations apart.
pub trait Parameter<const IS_BYTES: bool>: Sized {
    /// The type in which the request is sent.
    type Body: Body;
    /// The argument type of the generated client method.
    type Argument<'a>;
    /// A guard that keeps the request's bytes charged to the node's memory budgets while the
    /// function runs.
    type Charge: Send;

    /// Converts the received request into the function's argument, and the guard for its bytes.
    fn take(request: Received<Self::Body>) -> Result<(Self, Self::Charge), Status>;
}

#[diagnostic::do_not_recommend]
impl<T: Payload<Archived: Deserialize<T, HighDeserializer<Error>>>> Parameter<false> for T {
    type Body = T;
    type Argument<'a> = T;
    type Charge = View<T>;

    #[inline]
    fn take(request: View<T>) -> Result<(T, View<T>), Status> {
        match request.owned() {
            Ok(value) => Ok((value, request)),
            Err(malformed) => Err(Status::new(Code::SchemaMismatch, malformed.to_string())),
        }
    }
}

/// Implements `Parameter` for each row of the form `[generics] type, IS_BYTES: body type,
/// conversion from the received body, [bounds];`.
macro_rules! parameters {
    ($([$($generics:tt)*] $type:ty, $is_bytes:literal:
        $body:ty, $make:expr, [$($bounds:tt)*];)*) => {$(
        #[diagnostic::do_not_recommend]
        impl<$($generics)*> Parameter<$is_bytes> for $type where $($bounds)* {
            type Body = $body;
            type Argument<'a> = &'a $body;
            type Charge = ();

            #[inline]
            fn take(request: Received<$body>) -> Result<(Self, ()), Status> {
                Ok(request).map($make).map(|value| (value, ()))
            }
        }
    )*};
}

parameters! {
    [T: Payload] View<T>, false: T, std::convert::identity, [];
    [T, C] Encoded<T, C>, false: Self, std::convert::identity, [Self: Body<Received = Self>];
    [] Bytes, true: Raw, std::convert::identity, [];
    [] Raw, false: Raw, Raw, [];
    [] Never, false: Never, std::convert::identity, [];
}

/// A type that a service function can take by reference. Only `Context` implements it.
#[diagnostic::on_unimplemented(
    message = "a call cannot take `&{Self}`",
    label = "only the call's `Context` is taken by reference",
    note = "take the request by value, or as a `View` of it"
)]
pub trait Borrowed {
    /// Returns the function's argument, borrowed from the call's context.
    fn of(cx: &Context) -> &Self;
}

impl Borrowed for Context {
    #[inline]
    fn of(cx: &Context) -> &Self {
        cx
    }
}

/// Maps a service function's return type to its reply type. That is the `T` of a `Result<T, E>` if
/// `IS_FALLIBLE`, and otherwise the type itself.
#[diagnostic::on_unimplemented(
    message = "a call cannot return `{Self}`",
    label = "expected a reply, or a `Result` of one whose error converts into `Status`",
    note = "put `#[message]` on a reply, or wrap it in `Json`, `Cbor` or `Proto`",
    note = "a `View` is a whole reply: write `View<Option<T>>`, and not `Option<View<T>>`",
    note = "`#[message(app_error = \"..\")]` makes an error convert; for any other, return `Status` \
            and write `.map_err(Status::from_error)`"
)]
pub trait Output<const IS_FALLIBLE: bool> {
    /// The type of the reply that is sent to the caller.
    type Reply;
}

#[diagnostic::do_not_recommend]
impl<T: Described> Output<false> for T {
    type Reply = T;
}

#[diagnostic::do_not_recommend]
impl<T: Described, E> Output<true> for Result<T, E> {
    type Reply = T;
}

/// Holds the [`Output::Reply`] of a generated method. This indirection lets a public method return
/// a private error type, which its own associated types must not name.
pub trait Answers {
    /// The type of the reply that is sent to the caller.
    type Reply;
}

/// A type that a service function may return if its method's reply is `R`: either `R`, or a
/// `Result` of `R` whose error converts into `Status`.
#[diagnostic::on_unimplemented(
    message = "the reply of this method is `{R}`, but its function returns `{Self}`",
    label = "expected `{R}`, or a `Result` of it whose error converts into `Status`",
    note = "`#[message(app_error = \"..\")]` makes an error convert, and `Status::from_error` \
            converts any other",
    note = "if the whole type is the reply, say so: `reply = ..` beside the method's `name`",
    note = "to return a `View<T>`, declare `reply = View<T>`: it is a `T` on the wire"
)]
pub trait IntoReply<R> {
    /// Converts the function's return value into the call's reply or error status.
    fn into_reply(self) -> Result<R, Status>;
}

#[diagnostic::do_not_recommend]
impl<R> IntoReply<R> for R {
    #[inline(always)]
    fn into_reply(self) -> Result<R, Status> {
        Ok(self)
    }
}

#[diagnostic::do_not_recommend]
impl<R, E: Into<Status>> IntoReply<R> for Result<R, E> {
    #[inline(always)]
    fn into_reply(self) -> Result<R, Status> {
        self.map_err(Into::into)
    }
}
