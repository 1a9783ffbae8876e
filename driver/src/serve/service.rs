//! The traits for serving calls: [`Service`] and its [`Handler`]s. Calls find them through the
//! [`registry`](crate::serve::registry).

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::mem;
use std::sync::Arc;

use chinwag_core::rpc::{Fingerprint, Status, config::NAME_LEN_MAX};

use crate::base::debug_as_display;
use crate::link::stream_halves::{Incoming, Outgoing};
use crate::message::method::{Method, Received, Streaming};
use crate::serve::context::Context;
use crate::serve::enrolment::{Enrolment, Inner};
use crate::serve::signature::Signature;

/// A named group of methods.
///
/// ```
/// use chinwag::messages::{Layouts, Message};
/// use chinwag::server::{Handler, Methods};
/// use chinwag::{Context, Layout, Service, Status, View};
///
/// #[derive(rkyv::Archive, rkyv::Serialize)]
/// #[rkyv(derive(Layout))]
/// struct Hello { name: String }
///
/// impl Message for Hello {
///     type Reply = String;
///     const NAME: &'static str = "hello";
///     const LAYOUTS: Layouts = Layouts::of::<Self>();
/// }
///
/// struct Greeter;
///
/// impl Service for Greeter {
///     const NAME: &'static str = "greeter";
///     fn methods(methods: &mut Methods<Self>) {
///         methods.add::<Hello>();
///     }
/// }
///
/// impl Handler<Hello> for Greeter {
///     async fn handle(&self, _: &Context, hello: View<Hello>) -> Result<String, Status> {
///         Ok(format!("Hello, {}!", hello.name))
///     }
/// }
/// ```
///
/// A service that holds a [`Node`](crate::Node) keeps that node running after all other handles are
/// dropped. Use [`Context::node`] instead.
pub trait Service: Sized + Send + Sync + 'static {
    /// The service's name on the wire, 1 to 255 bytes. It must be unique within a node.
    const NAME: &'static str;

    /// Whether to refuse a call that does not send its [`Layouts`](crate::messages::Layouts) (the
    /// full structure of its types) when the method has them on this node. Default `false`: such a
    /// call runs if its fingerprint matches, so that nodes can adopt layouts one at a time.
    const IS_STRICT: bool = false;

    /// Whether the holder of a guest's certificate may call all methods of the service.
    /// [`Handler::IS_OPEN_TO_GUESTS`] opens a single one. Default `false`: such calls fail as
    /// [`PermissionDenied`](crate::Code::PermissionDenied) before any interceptor runs, and one-way
    /// messages are lost. With the macros, write `guests` in `#[service]` or `#[method]`.
    ///
    /// It does not concern guests that have the secret or a member's certificate, which may call
    /// every method. [`Caller::proof`](crate::server::Caller::proof) tells them apart.
    const IS_OPEN_TO_GUESTS: bool = false;

    /// Whether the service's one-way messages have a mailbox of their own, so that they neither
    /// wait for those of other services nor delay them. Set it for a service whose handlers are
    /// serial or slow. Default `false`: it shares a mailbox with all other such services, and the
    /// messages of one sender begin in order across them. The value at the sender decides.
    const HAS_OWN_MAILBOX: bool = false;

    /// Whether a caller keeps the calls to this service from using all of a peer's capacity, so
    /// that calls to other services never wait for them. Set it, and
    /// [`HAS_OWN_MAILBOX`](Self::HAS_OWN_MAILBOX), for a service with a
    /// [`handlers_max`](Self::handlers_max). `#[service(handlers_max = ..)]` sets all three.
    const IS_ISOLATED: bool = false;

    /// The names of the [conditions](crate::Node::condition) that all methods of the service need.
    /// [`Handler::NEEDS`] adds those of one method. Default: none.
    ///
    /// Until such a condition is first met, calls fail as `Unavailable` before their handler runs,
    /// so balanced calls go to another member. One-way messages are refused too, and count as lost.
    ///
    /// Later, calls are refused once the condition has been unmet for 5 s in all, and until it has
    /// been met for 5 s in a row. Handlers that have begun go on. The conditions of chinwag's own
    /// extensions have these 5 s at their start too, because their operations wait.
    ///
    /// The exception is a new replica that has found a store to copy. Until it is ready, it refuses
    /// calls at once, because a watcher there lacks keys. It admits one-way messages for all that
    /// time, unless its storage fails. Their handlers should read the store itself, which asks a
    /// quorum for a missing key.
    ///
    /// The node must have each condition when the service is added. If one is removed later, calls
    /// are refused at once. [`Node::check_need`](crate::Node::check_need) applies these rules to
    /// other work. With the macros, write `needs = [".."]` in `#[service]` or `#[method]`.
    ///
    /// While a node refuses calls, `chinwag status` shows it as unready, and its gauge
    /// `chinwag_condition_refusing` is 1. That includes the 5 s after a recovery, although
    /// [`Node::readiness`](crate::Node::readiness) is met by then. The alert `ChinwagRefusesCalls`
    /// fires once the refusals add up to over a minute in a quarter of an hour.
    ///
    /// # A node that is cut off from the store's replicas
    ///
    /// Suppose that a firewall blocks one node's TCP to the other replicas. That node still meets
    /// the condition `store`, but its quorum reads and writes fail. After 5 to 10 s, the node can
    /// tell this from slow replicas. From then on, balanced clients repeat the call on another
    /// member, and soon avoid the node.
    ///
    /// This works if the method needs `"store"`, and returns the `ReadError` or `WriteError`
    /// itself, with `?`. The code is still `AppError`. A failed write may have been kept, so only
    /// idempotent calls are repeated. An error of the request, a slow replica, or a status that
    /// another handler forwards causes no retry. After the link is repaired, the node can fail
    /// calls for a few more seconds, until it has reconnected.
    const NEEDS: &'static [&'static str] = &[];

    /// Returns how many handlers of this service may run at once, for all methods and callers
    /// together. It is asked once, when the service is added. Default `None`: no limit.
    ///
    /// Further calls and messages wait, and calling nodes take turns. A call fails without having
    /// run once it has waited for half of its time, or if less is left than recent calls have
    /// needed. During a leave, its time ends with `drain_timeout` at the latest. The calls of one
    /// node begin in order, whichever client has made them. A stream counts until its handler
    /// returns. A service that replaces a removed one has a limit of its own.
    ///
    /// A call without a deadline waits for its turn, unless the node is leaving.
    ///
    /// A leaving node must finish its calls within `drain_timeout`. During a leave, a queued call
    /// may start as late as halfway through `drain_timeout`. Its handler then has only the other
    /// half. So set `drain_timeout` to twice the duration of your slowest handler.
    ///
    /// A handler keeps its place while it makes a call. So handlers that call the same service,
    /// here or on another node, can wait for each other until their deadlines.
    fn handlers_max(&self) -> Option<usize> {
        None
    }

    /// Registers the service's methods: one [`Methods::add`] for each message that it handles.
    fn methods(methods: &mut Methods<Self>);
}

/// Lets the owner of a service keep using it: `node.add_service(shop.clone())`. Callers still name
/// the service as `S`.
impl<S: Service> Service for Arc<S> {
    const NAME: &'static str = S::NAME;
    const IS_STRICT: bool = S::IS_STRICT;
    const IS_OPEN_TO_GUESTS: bool = S::IS_OPEN_TO_GUESTS;
    const HAS_OWN_MAILBOX: bool = S::HAS_OWN_MAILBOX;
    const IS_ISOLATED: bool = S::IS_ISOLATED;
    const NEEDS: &'static [&'static str] = S::NEEDS;

    fn handlers_max(&self) -> Option<usize> {
        S::handlers_max(self)
    }

    fn methods(methods: &mut Methods<Self>) {
        include_methods::<Self, S>(methods, |shared| shared);
    }
}

/// How a [`Service`] answers one method. Written as a plain `async fn`.
///
/// `M` is a [`Message`](crate::messages::Message), whose request arrives as a [`View`](crate::View)
/// of it, or any other [`Method`].
///
/// For a peer's call, a handler that is known to be short is first polled in the connection's task,
/// and gets its own task if it waits. Any other gets a task from the start. A call's handler is
/// dropped when the caller cancels, the deadline passes, or the connection ends. A panic fails only
/// this call, with [`Code::Internal`](crate::Code::Internal). Every error that the handler returns
/// tells the caller that the handler may have run.
///
/// The `Drop` of a service, or of an owner that was passed to `Bytes::from_owner`, must not panic,
/// because that can end a connection. A log subscriber that panics can end the node.
///
/// Sending a message to a service that does not handle it is a compile error:
///
/// ```compile_fail
/// # use chinwag::messages::{Layouts, Message};
/// # use chinwag::server::{Handler, Methods};
/// # use chinwag::{Client, Context, Service, Status, View};
/// # #[derive(rkyv::Archive, rkyv::Serialize)]
/// # struct Hello;
/// # impl Message for Hello {
/// #     type Reply = ();
/// #     const NAME: &'static str = "hello";
/// #     const LAYOUTS: Layouts = Layouts::NONE;
/// # }
/// # struct Greeter;
/// # impl Service for Greeter {
/// #     const NAME: &'static str = "greeter";
/// #     fn methods(_: &mut Methods<Self>) {}
/// # }
/// async fn greet(greeter: Client<Greeter>) {
///     greeter.call(&Hello).await; // `Greeter` is no `Handler<Hello>`
/// }
/// ```
pub trait Handler<M: Method>: Service {
    /// Whether the handler may compute for more than 0.1 ms before it first awaits. If so, it
    /// always runs in a task of its own. Default `false`.
    ///
    /// Other handlers get their own tasks at first. After eight first polls in a row under 100 µs,
    /// a method's handlers start in the connection's task, which is faster. They get tasks again if
    /// a batch takes over 1 ms. A typed request over 32 KiB always gets its own task. A first poll
    /// that blocks delays the answers and receipts of its batch, and so a `flush`.
    const IS_LONG: bool = false;

    /// Whether one-way messages are handled one at a time, as by an actor: each starts when the
    /// previous one has ended. This holds across all serial methods of the service and all senders,
    /// but not for calls. Default `false`: one sender's messages start in order, and their handlers
    /// overlap when they wait. Messages of a [long](Self::IS_LONG) method that is not serial run in
    /// parallel from the start, in no fixed order.
    const IS_SERIAL: bool = false;

    /// Whether the holder of a guest's certificate may call this method, although its service is
    /// not [open to guests](Service::IS_OPEN_TO_GUESTS). Default `false`.
    const IS_OPEN_TO_GUESTS: bool = false;

    /// The names of the conditions that this method needs, beside [`Service::NEEDS`].
    const NEEDS: &'static [&'static str] = &[];

    /// The signature of the function for which `#[service]` has written this handler.
    #[doc(hidden)]
    const __SIGNATURE: Signature = Signature::UNKNOWN;

    /// Answers `request`.
    fn handle(
        &self,
        cx: &Context,
        request: Received<M::Request>,
    ) -> impl Future<Output = Result<M::Reply, Status>> + Send;
}

/// How a [`Service`] answers a streaming method. The handler reads the caller's chunks from
/// `incoming`, and sends its own through `outgoing`. Its reply ends the call in both directions,
/// even if chunks are still in flight.
///
/// In all else it behaves like [`Handler`]. `docs/streams.md` has examples.
pub trait StreamHandler<M: Streaming>: Service {
    /// Whether the handler may compute for long before it first awaits. See [`Handler::IS_LONG`].
    const IS_LONG: bool = false;

    /// Whether the stream carries what other handlers produce, and so must outlast them in a leave.
    /// [`WorkGuard::drained`](crate::cluster::WorkGuard::drained) does not wait for it. The leave
    /// itself does, so end the stream once `drained` has returned.
    ///
    /// If work under a lease needs the stream, wait for
    /// [`WorkGuard::drained_last`](crate::cluster::WorkGuard::drained_last) instead.
    ///
    /// It does not make the stream yield to other calls. The caller chooses that, with
    /// [`CallOptions::background`](crate::client::CallOptions::background).
    const IS_BACKGROUND: bool = false;

    /// Whether the holder of a guest's certificate may call this method. See
    /// [`Handler::IS_OPEN_TO_GUESTS`].
    const IS_OPEN_TO_GUESTS: bool = false;

    /// The names of the conditions that this method needs, beside [`Service::NEEDS`].
    const NEEDS: &'static [&'static str] = &[];

    /// The signature of the function for which `#[service]` has written this handler.
    #[doc(hidden)]
    const __SIGNATURE: Signature = Signature::UNKNOWN;

    /// Answers `request`.
    fn handle(
        &self,
        cx: &Context,
        request: Received<M::Request>,
        incoming: Incoming<M::In>,
        outgoing: Outgoing<M::Out>,
    ) -> impl Future<Output = Result<M::Reply, Status>> + Send;
}

/// The methods of a service, as [`Service::methods`] lists them.
pub struct Methods<S> {
    declaration: Declaration,
    service: PhantomData<fn(S) -> S>,
}

impl<S: Service> Methods<S> {
    /// Adds a method.
    pub fn add<M: Method>(&mut self) -> &mut Self
    where
        S: Handler<M>,
    {
        self.declaration.add(const { Enrolment::of::<S, M>() });
        self
    }

    /// Adds a method that streams.
    pub fn add_stream<M: Streaming>(&mut self) -> &mut Self
    where
        S: StreamHandler<M>,
    {
        self.declaration.add(const { Enrolment::of_stream::<S, M>() });
        self
    }
}

/// Adds all methods of the service `T` that `inner` returns to `methods`, under the name of `S`. So
/// a library can compile its handlers once, although the name comes from a type parameter.
pub fn include_methods<S: Service, T: Service>(methods: &mut Methods<S>, inner: fn(&S) -> &Arc<T>) {
    let inner: Inner = Arc::new(move |outer| {
        inner(outer.downcast_ref().expect("`S` has declared the methods")).clone()
    });
    methods.declaration.include(Declaration::add_methods_of::<T>, &inner);
}

impl<S> fmt::Debug for Methods<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.declaration.methods.keys()).finish()
    }
}

/// The constants and the methods of a [`Service`], with its type erased.
#[derive(Default)]
pub(crate) struct Declaration {
    pub(super) name: &'static str,
    pub(super) needs: &'static [&'static str],
    pub(super) methods: BTreeMap<&'static str, Enrolment>,
    /// The error of the first method that was refused.
    fault: Option<AddServiceError>,
}

impl Declaration {
    /// Collects the methods that `S` declares. Returns the first error if a name is invalid, or two
    /// methods have the same name or fingerprint.
    pub(super) fn of<S: Service>() -> Result<Self, AddServiceError> {
        Self::new(S::NAME, S::NEEDS, Self::add_methods_of::<S>)
    }

    fn new(
        name: &'static str,
        needs: &'static [&'static str],
        add_methods: fn(&mut Self),
    ) -> Result<Self, AddServiceError> {
        if !is_name(name) {
            return Err(AddServiceError::Name(name));
        }
        let mut declaration = Self { name, needs, ..Self::default() };
        add_methods(&mut declaration);
        declaration.fault.map_or(Ok(declaration), Err)
    }

    fn add_methods_of<S: Service>(&mut self) {
        let mut methods = Methods { declaration: mem::take(self), service: PhantomData };
        S::methods(&mut methods);
        *self = methods.declaration;
    }

    fn include(&mut self, add_methods: fn(&mut Self), inner: &Inner) {
        let mut included = Self::default();
        add_methods(&mut included);
        self.fault = self.fault.or(included.fault);
        for method in included.methods.into_values() {
            self.add(method.within(inner.clone()));
        }
    }

    fn add(&mut self, method: Enrolment) {
        let fault = self.enrol(method).err();
        self.fault = self.fault.or(fault);
    }

    fn enrol(&mut self, method: Enrolment) -> Result<(), AddServiceError> {
        let name = method.name;
        if !is_name(name) {
            return Err(AddServiceError::Name(name));
        }
        let is_alike = |other: &Fingerprint| *other == method.fingerprint;
        if let Some((&other, _)) =
            self.methods.iter().find(|(_, known)| is_alike(&known.fingerprint))
            && other != name
        {
            return Err(AddServiceError::FingerprintCollision(other, name));
        }
        match self.methods.insert(name, method) {
            Some(_) => Err(AddServiceError::DuplicateMethod(name)),
            None => Ok(()),
        }
    }
}

fn is_name(name: &str) -> bool {
    (1..=NAME_LEN_MAX).contains(&name.len())
}

/// Why a service was not added. Nothing changed.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddServiceError {
    /// A service of that name is already there; remove it first.
    #[error("the node has a service {0:?} already: remove that one first")]
    DuplicateService(&'static str),
    /// Two methods of the service have the same name.
    #[error("the service has two methods {0:?}")]
    DuplicateMethod(&'static str),
    /// Two methods of the service have different names but the same fingerprint. If the
    /// fingerprints are derived, their hashes collide: rename one method. If they are written by
    /// hand, the same value was used twice.
    #[error("the methods {0:?} and {1:?} have the same fingerprint")]
    FingerprintCollision(&'static str, &'static str),
    /// The service's or a method's name is empty or longer than 255 bytes.
    #[error("{0:?} is no name: 1 to 255 bytes")]
    Name(&'static str),
    /// The node has ended.
    #[error("the node has ended")]
    Closed,
    /// The service's [`handlers_max`](Service::handlers_max) is 0.
    #[error("the service {0:?} has a `handlers_max` of 0, so no call could run")]
    NoHandlers(&'static str),
    /// The service or one of its methods [needs](Service::NEEDS) a condition that the node lacks.
    #[error(
        "the service {service:?} needs the condition {condition:?}, which the node lacks: check \
         the name, or add the condition or its extension first"
    )]
    UnknownCondition {
        /// The name of the service.
        service: &'static str,
        /// The name that no condition has.
        condition: &'static str,
    },
}

debug_as_display!(AddServiceError);
