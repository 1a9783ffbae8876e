//! The traits of messages. A [`Body`] is a typed [`Payload`] or [`Raw`] bytes. [`Method`] and
//! [`Message`] give bodies a method name. A fingerprint detects two layouts under one name.

use bytes::Bytes;
use chinwag_core::id::{fnv1a, fnv1a_from};
use chinwag_core::layout::{Layout, TypeLayout};
use chinwag_core::rng::mix;
use chinwag_core::rpc::{Fingerprint, Shape};
use rkyv::api::high::{HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Error;
use rkyv::rend;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Archived, Serialize};

use crate::message::archive::Packed;
use crate::message::layouts::Layouts;
use crate::message::malformed::Malformed;
use crate::message::reply_errors::ErrorTest;
use crate::message::sealed::Sealed;
use crate::message::view::{ALIGN, View};
use crate::message::width;
use crate::message::width::Check;

/// A type that can be the body of a message: any [`Payload`] or a [`View`] of it, which are both
/// received as that view; [`Raw`], which is received as [`Bytes`]; or
/// [`Encoded`](crate::messages::Encoded), which holds a serde or prost type. The trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the body of a message",
    label = "this type cannot be sent",
    note = "put `#[message]` on it, or derive rkyv's `Archive` and `Serialize`",
    note = "wrap a serde type in `Json` or `Cbor`, and a prost type in `Proto` (the features \
            `json`, `cbor` and `prost`); wrap bytes in `Raw`"
)]
pub trait Body: Send + Sync + Sized + Sealed + 'static {
    /// The type in which the receiver gets the body.
    type Received: Clone + Send + Sync + 'static;

    /// Returns the body's bytes for the wire.
    fn encode(&self) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>>;

    /// Validates or decodes received `bytes`, and returns them as the receiver's type.
    fn receive(bytes: Bytes) -> Result<Self::Received, Malformed>;
}

/// Serializes `body`. Fails if `check` finds a `usize` or `isize` that does not fit its archived
/// width.
#[cfg_attr(not(debug_assertions), inline(always))]
pub(crate) fn encode_checked<B: Body>(
    check: Check<B>,
    body: &B,
) -> Result<Packed, Box<dyn std::error::Error + Send + Sync>> {
    width::check(check, body)?;
    body.__pack()
}

/// The type in which a `B` is received: a [`View`] of a typed body, or [`Bytes`] for a raw one.
pub type Received<B> = <B as Body>::Received;

#[diagnostic::do_not_recommend]
impl<T: Payload> Body for T {
    type Received = View<T>;

    #[inline]
    fn encode(&self) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        self.__pack().map(Bytes::from)
    }

    #[inline]
    fn receive(bytes: Bytes) -> Result<View<T>, Malformed> {
        View::new(bytes)
    }
}

#[diagnostic::do_not_recommend]
impl<T: Payload> Body for View<T> {
    type Received = Self;

    #[inline]
    fn encode(&self) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        Ok(self.bytes().clone())
    }

    #[inline]
    fn receive(bytes: Bytes) -> Result<Self, Malformed> {
        Self::new(bytes)
    }
}

/// The chunk type of a stream direction that carries no chunks; see [`Streaming`].
#[derive(Clone, Copy, Debug)]
pub enum Never {}

impl Body for Never {
    type Received = Self;

    fn encode(&self) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        match *self {}
    }

    fn receive(_: Bytes) -> Result<Self, Malformed> {
        Err(Malformed::unexpected())
    }
}

/// A body of raw bytes, which chinwag neither validates nor copies. The receiver's [`Bytes`] are
/// aligned to 16.
///
/// A handler takes a raw request as `Bytes`, but returns a raw reply as `Raw`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Raw(pub Bytes);

impl Body for Raw {
    type Received = Bytes;

    fn encode(&self) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        Ok(self.0.clone())
    }

    fn receive(bytes: Bytes) -> Result<Bytes, Malformed> {
        Ok(bytes)
    }
}

impl From<Bytes> for Raw {
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

impl From<Vec<u8>> for Raw {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

/// A [`Body`] that [`Layouts::of`] can describe: every body except rkyv types without a [`Layout`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a body with a known layout",
    label = "this type cannot be sent",
    note = "put `#[message]` on it, and on the types of its fields",
    note = "wrap a serde type in `Json` or `Cbor`, a prost type in `Proto`, and bytes in `Raw`"
)]
pub trait Described: Body {
    /// The body's deep layout, or `None` if the body is untyped.
    const DEEP: Option<TypeLayout> = Self::CODEC;
}

#[diagnostic::do_not_recommend]
impl<T: Payload + Archive<Archived: Layout>> Described for T {
    const DEEP: Option<TypeLayout> = Some(TypeLayout::of::<T>());
}

#[diagnostic::do_not_recommend]
impl<T: Payload + Archive<Archived: Layout>> Described for View<T> {
    const DEEP: Option<TypeLayout> = T::DEEP;
}

impl Described for Raw {}

impl Described for Never {}

/// A type that can be sent and read in place. Every rkyv type with the usual derives implements it.
///
/// ```
/// #[derive(rkyv::Archive, rkyv::Serialize)]
/// struct Hello { name: String }
/// fn is_payload<T: chinwag::messages::Payload>() {}
/// is_payload::<Hello>();
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be read in place",
    label = "this is no rkyv type",
    note = "put `#[message]` on it, or derive rkyv's `Archive` and `Serialize`",
    note = "wrap a serde type in `Json` or `Cbor`, and a prost type in `Proto` (the features \
            `json`, `cbor` and `prost`); wrap bytes in `Raw`"
)]
pub trait Payload:
    Archive<Archived: Send + Sync + for<'a> CheckBytes<HighValidator<'a, Error>>>
    + for<'a> Serialize<HighSerializer<AlignedVec<ALIGN>, ArenaHandle<'a>, Error>>
    + Send
    + Sync
    + 'static
{
}

#[diagnostic::do_not_recommend]
impl<T> Payload for T where
    T: Archive<Archived: Send + Sync + for<'a> CheckBytes<HighValidator<'a, Error>>>
        + for<'a> Serialize<HighSerializer<AlignedVec<ALIGN>, ArenaHandle<'a>, Error>>
        + Send
        + Sync
        + 'static
{
}

/// A request type that also defines its method: the method's name and its reply type. Every message
/// is a [`Method`].
///
/// The name is explicit, and never derived from the type: types move between modules, but names on
/// the wire must not change.
pub trait Message: Payload + Sized {
    /// The type of the handler's reply.
    type Reply: Body;

    /// The method's name within its service. At most
    /// [`NAME_LEN_MAX`](chinwag_core::rpc::config::NAME_LEN_MAX) bytes.
    const NAME: &'static str;

    /// A hash of the name and of the archived layouts of request and reply. It is sent with every
    /// call, so that two builds that disagree get a `SchemaMismatch` instead of garbage. It covers
    /// only the size and alignment of the outermost types; [`Message::LAYOUTS`] covers the rest.
    /// A custom driver needs both, which [`call_fingerprint`] returns.
    ///
    /// The upper 32 bits stand for the request and the lower 32 for the reply, so that a failed
    /// call can say which differs. Keep that split if you set a fingerprint yourself.
    const FINGERPRINT: Fingerprint = Fingerprint::new(fingerprint::<Self, Self::Reply>(Self::NAME));

    /// The deep layouts of the call's parts: [`Layouts::of`], or [`Layouts::of_stream`] for a
    /// method that streams. `#[message]` sets them. With [`Layouts::NONE`], a type that changes but
    /// keeps its size and alignment is misread without an error.
    const LAYOUTS: Layouts;

    /// Whether handling the message twice has the same effect as once. Such calls may be retried
    /// although the first attempt may have run; see [`Balanced`](crate::Balanced). Default `false`.
    const IDEMPOTENT: bool = false;

    /// The test whether a reply is an error, for balanced calls.
    #[doc(hidden)]
    const __IS_ERROR: ErrorTest = None;

    /// Returns the function that checks that each `usize` in a reply fits its archived width, or
    /// `None` if there is nothing to check.
    #[doc(hidden)]
    #[inline]
    fn __check_reply() -> Check<Self::Reply> {
        None
    }
}

/// A method: its request type, its reply type and its name. Every [`Message`] is one. A method
/// whose request is [`Raw`] is declared on a marker type:
///
/// ```
/// use chinwag::messages::{Layouts, Method};
/// use chinwag::Raw;
///
/// struct Resize;
/// impl Method for Resize {
///     type Request = Raw;
///     type Reply = Raw;
///     const NAME: &'static str = "resize";
///     const LAYOUTS: Layouts = Layouts::of::<Self>();
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a method",
    note = "give the message its name on the wire: `#[message(name = \"..\", reply = ..)]`",
    note = "or name the service's function: `#[method(name = \"..\")]`"
)]
pub trait Method: 'static {
    /// The type of the request that the caller sends.
    type Request: Body;

    /// The type of the handler's reply.
    type Reply: Body;

    /// The name of the method; see [`Message::NAME`].
    const NAME: &'static str;

    /// The method's fingerprint; see [`Message::FINGERPRINT`]. It does not cover the content of raw
    /// bytes: the two ends must agree on that themselves.
    const FINGERPRINT: Fingerprint =
        Fingerprint::new(fingerprint::<Self::Request, Self::Reply>(Self::NAME));

    /// The deep layouts of the call's parts; see [`Message::LAYOUTS`].
    const LAYOUTS: Layouts;

    /// Whether a call can safely run twice; see [`Message::IDEMPOTENT`].
    const IDEMPOTENT: bool = false;

    /// The test whether a reply is an error, for balanced calls.
    #[doc(hidden)]
    const __IS_ERROR: ErrorTest = None;

    /// Returns the function that checks that each `usize` in a request fits its archived width, or
    /// `None` if there is nothing to check.
    #[doc(hidden)]
    #[inline]
    fn __check_request() -> Check<Self::Request> {
        None
    }

    /// Returns the function that checks that each `usize` in a reply fits its archived width, or
    /// `None` if there is nothing to check.
    #[doc(hidden)]
    #[inline]
    fn __check_reply() -> Check<Self::Reply> {
        None
    }
}

#[diagnostic::do_not_recommend]
impl<M: Message> Method for M {
    type Request = M;
    type Reply = M::Reply;
    const NAME: &'static str = <M as Message>::NAME;
    const FINGERPRINT: Fingerprint = <M as Message>::FINGERPRINT;
    const LAYOUTS: Layouts = <M as Message>::LAYOUTS;
    const IDEMPOTENT: bool = <M as Message>::IDEMPOTENT;
    const __IS_ERROR: ErrorTest = <M as Message>::__IS_ERROR;

    #[inline]
    fn __check_reply() -> Check<M::Reply> {
        <M as Message>::__check_reply()
    }
}

/// A method whose caller, or handler, or both send chunks beside the request and the reply.
///
/// | `In` | `Out` | |
/// |---|---|---|
/// | a body | [`Never`] | client-streaming: an upload |
/// | [`Never`] | a body | server-streaming: a download, a [subscription](Self::IS_SUBSCRIPTION) |
/// | a body | a body | bidirectional: a session |
///
/// ```
/// use chinwag::messages::{Layouts, Message, Never, Streaming};
/// use chinwag::{Layout, Raw};
///
/// #[derive(rkyv::Archive, rkyv::Serialize)]
/// #[rkyv(derive(Layout))]
/// struct Upload { name: String }
/// impl Message for Upload {
///     type Reply = u64;                       // the one answer, when all is in
///     const NAME: &'static str = "upload";
///     const LAYOUTS: Layouts = Layouts::of_stream::<Self>();
/// }
/// impl Streaming for Upload {
///     type In = Raw;                          // chunks from the caller
///     type Out = Never;                       // none from the handler
/// }
/// ```
pub trait Streaming: Method {
    /// The type of the chunks that the caller sends.
    type In: Body;

    /// The type of the chunks that the handler sends.
    type Out: Body;

    /// The largest chunk that either end may send, in bytes, encoded and with its attachments. A
    /// larger one fails as `TooLarge`. Each node reserves this much memory for each open direction
    /// of a stream, and refuses streams when it can reserve no more (`docs/protocol.md` §5.12.5).
    const CHUNK_LEN_MAX: u32 = chinwag_core::rpc::config::CHUNK_LEN_DEFAULT;

    /// Whether the call is a *subscription*: a stream that has no end of its own, and that its
    /// caller opens again whenever it ends. Default `false`. The macros set it for the argument
    /// `subscription`. It changes no fingerprint.
    ///
    /// The node's default timeout does not apply to a subscription, but a timeout or deadline of
    /// its client does. It ends as [`Unavailable`](crate::Code::Unavailable), and its handler is
    /// dropped,
    ///
    /// - when the caller's or the handler's node announces its leave. A node that has announced its
    ///   leave opens no subscription.
    /// - when it was opened [by key](crate::Balanced::by_key), and a new call with that key would
    ///   go to another member. The caller notices a change of the members or an added service
    ///   within a few round trips. For other changes, such as the end of a set-up, it asks the
    ///   members each second.
    /// - when it was opened by the client of a slot, and that slot's lease is over.
    ///
    /// Chunks in flight can be lost then, and none is sent until the next subscription begins. A
    /// member that passes those checks but refuses the call, for example in an interceptor, makes
    /// the subscription end up to once a second.
    ///
    /// While the caller's node runs, it reports any end no sooner than 100 ms after the opening. So
    /// a loop in [`Node::spawn`](crate::Node::spawn) that opens the subscription again needs no
    /// pause. While no member has the service, each turn of that loop asks all members.
    ///
    /// If only the caller declares a subscription, these rules still hold. If only the handler's
    /// node does, the stream ends only for that node's leave, and has the default timeout.
    const IS_SUBSCRIPTION: bool = false;

    /// The fingerprint sent with a streaming call: the method's, mixed with both chunk layouts.
    const STREAM_FINGERPRINT: Fingerprint = {
        let unary = Self::FINGERPRINT.get();
        // The chunks that the caller sends belong to the request, the handler's to the reply.
        let request = mix(mixed(unary >> 32, &Self::In::LAYOUT));
        let reply = mix(mixed(unary & 0xffff_ffff, &Self::Out::LAYOUT));
        Fingerprint::new(halves(request, reply))
    };

    /// The directions in which the call carries chunks.
    const SHAPE: Shape = Shape { streams_in: Self::In::IS_CHUNK, streams_out: Self::Out::IS_CHUNK };

    /// Returns the function that checks that each `usize` in a caller's chunk fits its archived
    /// width, or `None` if there is nothing to check.
    #[doc(hidden)]
    #[inline]
    fn __check_in() -> Check<Self::In> {
        None
    }

    /// Returns the function that checks that each `usize` in a handler's chunk fits its archived
    /// width, or `None` if there is nothing to check.
    #[doc(hidden)]
    #[inline]
    fn __check_out() -> Check<Self::Out> {
        None
    }
}

impl Layouts {
    /// Returns the layouts of the request and the reply of `M`.
    pub const fn of<M: Method<Request: Described, Reply: Described>>() -> Self {
        Self { request: M::Request::DEEP, reply: M::Reply::DEEP, ..Self::NONE }
    }

    /// Returns the layouts of the request, the reply and the chunks of `M`.
    pub const fn of_stream<M>() -> Self
    where
        M: Streaming<Request: Described, Reply: Described, In: Described, Out: Described>,
    {
        Self { incoming: M::In::DEEP, outgoing: M::Out::DEEP, ..Self::of::<M>() }
    }

    /// Returns the layouts for a unary call of `M`: those that `M` declares. Where it declares
    /// none, an encoded request or reply gets the layout that names its codec.
    pub(crate) const fn in_call<M: Method>() -> Self {
        M::LAYOUTS.or(Self { request: M::Request::CODEC, reply: M::Reply::CODEC, ..Self::NONE })
    }

    /// Returns the layouts for a streaming call of `M`: those of `in_call`, plus the codec's layout
    /// for each encoded chunk type that has no declared one.
    pub(crate) const fn in_stream<M: Streaming>() -> Self {
        let chunks = Self { incoming: M::In::CODEC, outgoing: M::Out::CODEC, ..Self::NONE };
        Self::in_call::<M>().or(chunks)
    }
}

/// Returns the fingerprint for a unary call of `M`, with the hashes of its deep layouts.
///
/// A custom driver sends this, and not [`Method::FINGERPRINT`]. Before it serves a call, it checks
/// that [`Fingerprint::get`] is equal, and that no layout
/// [differs](chinwag_core::rpc::LayoutHashes::differing) from the caller's
/// [`method_layouts`](chinwag_core::rpc::Connection::method_layouts). The fingerprint of a stack's
/// request has those already.
///
/// So with a `Stack`, compare your fingerprint, `own`, with the request's, `theirs`, in two steps:
///
/// 1. `own.get()` must equal `theirs.get()`.
/// 2. `own.layouts().differing(theirs.layouts())` must be empty.
///
/// If either check fails, answer `SchemaMismatch`. For a streaming call, use `stream_fingerprint`.
#[inline]
pub fn call_fingerprint<M: Method>() -> Fingerprint {
    if const { Layouts::in_call::<M>().is_empty() } {
        return M::FINGERPRINT;
    }
    const { &Layouts::in_call::<M>() }.stamp::<M>(M::FINGERPRINT)
}

/// Returns the fingerprint for a streaming call of `M`, like [`call_fingerprint`].
pub fn stream_fingerprint<M: Streaming>() -> Fingerprint {
    const { &Layouts::in_stream::<M>() }.stamp::<fn(M)>(M::STREAM_FINGERPRINT)
}

/// Returns the fingerprint of the method `name` whose request and reply are [`Raw`].
pub(crate) const fn raw_fingerprint(name: &str) -> Fingerprint {
    Fingerprint::new(fingerprint::<Raw, Raw>(name))
}

/// Computes the fingerprint of the method `name`: the request's hash in the upper 32 bits, and the
/// reply's in the lower. So a node that refuses a call can tell which of them differs.
const fn fingerprint<Request: Body, Reply: Body>(name: &str) -> u64 {
    halves(half::<Request>(name), half::<Reply>(name))
}

const fn halves(request: u64, reply: u64) -> u64 {
    (request >> 32 << 32) | (reply >> 32)
}

/// Hashes one body for a fingerprint: FNV-1a over `name`, the archived size and alignment of `T`,
/// and rkyv's format. The result is mixed, so that its upper 32 bits depend on all input.
pub(super) const fn half<T: Body>(name: &str) -> u64 {
    let parts = [
        T::LAYOUT[0],
        T::LAYOUT[1],
        // The format's pointer width, alignment and byte order. They depend on rkyv's features,
        // which Cargo unifies over the user's build.
        size_of::<Archived<usize>>(),
        align_of::<Archived<u64>>(),
        <Archived<u32> as ByteOrder>::BIG as usize,
    ];
    mix(mixed(fnv1a(name.as_bytes()), &parts))
}

const fn mixed(mut hash: u64, parts: &[usize]) -> u64 {
    let mut at = 0;
    while at < parts.len() {
        hash = fnv1a_from(hash, &(parts[at] as u64).to_le_bytes());
        at += 1;
    }
    hash
}

/// Detects the byte order that rkyv is built with. `cfg` cannot see rkyv's features here, but the
/// archived integer type reveals them.
trait ByteOrder {
    const BIG: bool;
}

impl ByteOrder for rend::u32_le {
    const BIG: bool = false;
}

impl ByteOrder for rend::u32_be {
    const BIG: bool = true;
}

impl ByteOrder for rend::unaligned::u32_ule {
    const BIG: bool = false;
}

impl ByteOrder for rend::unaligned::u32_ube {
    const BIG: bool = true;
}

#[cfg(test)]
mod tests;
