//! How `#[service]` learns from types, and not from their names, what the parameters and the
//! result of a function mean.

use std::marker::PhantomData;

use bytes::Bytes;
use chinwag_core::rpc::{Code, Status};
use rkyv::Deserialize;
use rkyv::api::high::HighDeserializer;
use rkyv::rancor::Error;

use crate::message::codec::Encoded;
use crate::message::method::{Body, Described, Never, Payload, Raw, Received};
use crate::message::view::View;
use crate::serve::context::Context;

/// Facts about `T` as constants. Where a fact does not hold, its name resolves to [`Otherwise`].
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
    /// The type is a `Result` whose error can end a call.
    pub const FALLIBLE: bool = true;
}

/// The facts of [`Is`] that do not hold.
pub trait Otherwise {
    /// The type is not [`Bytes`].
    const BYTES: bool = false;
    /// The type cannot be a reply.
    const BODY: bool = false;
    /// The type is no `Result` whose error can end a call.
    const FALLIBLE: bool = false;
}

impl<T: ?Sized> Otherwise for Is<T> {}

/// A type that is a [`Parameter`] in either way.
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

/// A type that can stand in the tuple of several parameters.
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

/// Compiles only for a `Request`. Like the next two, it is called in a constant that the
/// generated types depend on, so that the compiler reports a mistake once.
pub const fn is_request<T: Request>() {}

/// Compiles only for a `Value`.
pub const fn is_value<T: Value>() {}

/// Compiles only for an [`Output`].
pub const fn is_output<T: Output<IS_FALLIBLE>, const IS_FALLIBLE: bool>() {}

/// The type in which a function takes its request. [`Bytes`] can also be archived, so `IS_BYTES`
/// tells the two implementations apart.
pub trait Parameter<const IS_BYTES: bool>: Sized {
    /// The request.
    type Body: Body;
    /// What the generated client takes.
    type Argument<'a>;
    /// What keeps the request's bytes charged to the node's budgets while the function runs.
    type Charge: Send;

    /// Returns the function's argument.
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

/// `[generics] type, IS_BYTES: its body, how it is made of the received body, [bounds];`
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

/// The type that a function takes by reference.
#[diagnostic::on_unimplemented(
    message = "a call cannot take `&{Self}`",
    label = "only the call's `Context` is taken by reference",
    note = "take the request by value, or as a `View` of it"
)]
pub trait Borrowed {
    /// Returns the function's argument.
    fn of(cx: &Context) -> &Self;
}

impl Borrowed for Context {
    #[inline]
    fn of(cx: &Context) -> &Self {
        cx
    }
}

/// The reply of a function that returns this type.
#[diagnostic::on_unimplemented(
    message = "a call cannot return `{Self}`",
    label = "expected a reply, or a `Result` of one whose error converts into `Status`",
    note = "put `#[message]` on a reply, or wrap it in `Json`, `Cbor` or `Proto`",
    note = "`#[message(app_error = \"..\")]` makes an error convert; for any other, return `Status` \
            and write `.map_err(Status::from_error)`"
)]
pub trait Output<const IS_FALLIBLE: bool> {
    /// The reply.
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

/// Has the [`Output::Reply`] of a generated method. A public method may return a private error,
/// which its own associated types must not name.
pub trait Answers {
    /// The reply.
    type Reply;
}

/// What a function may return if its method has the reply `R`.
#[diagnostic::on_unimplemented(
    message = "the reply of this method is `{R}`, but its function returns `{Self}`",
    label = "expected `{R}`, or a `Result` of it whose error converts into `Status`",
    note = "`#[message(app_error = \"..\")]` makes an error convert, and `Status::from_error` \
            converts any other",
    note = "if the whole type is the reply, say so: `reply = ..` beside the method's `name`"
)]
pub trait IntoReply<R> {
    /// Returns the end of the call.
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
