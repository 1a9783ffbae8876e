//! [`Registry`]: the services of a node, which can be added and removed while it runs, and caches
//! for looking up their methods.

use std::any::Any;
use std::collections::BTreeMap;
use std::error::Error;
use std::marker::PhantomData;
use std::num::NonZeroUsize;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use chinwag_core::rpc::{Code, Fingerprint, MethodName, Shape, Status};

use crate::base::limits::VALIDATED_IN_PLACE_MAX;
use crate::base::resident::Resident;
use crate::base::runtime::BoxFuture;
use crate::base::scope::Scope;
use crate::base::streak::yield_now;
use crate::base::sync::lock;
use crate::link::stream_halves::{End, Incoming, Outgoing};
use crate::message::answer::Answer;
use crate::message::archive::Packed;
use crate::message::layouts::Layouts;
use crate::message::malformed::Malformed;
use crate::message::method::{
    Body, Method, Streaming, call_fingerprint, encode_checked, stream_fingerprint,
};
use crate::message::mismatch;
use crate::serve::context::{Caller, Context, InboundRequest};
use crate::serve::limited::{HandlerLimit, Limited};
use crate::serve::needs::Conditional;
use crate::serve::pace::Pace;
use crate::serve::service::{AddServiceError, Handler, Methods, Service, StreamHandler};
use crate::serve::shared::SharedRef;
use crate::stats::condition::Conditions;
use crate::stats::counters::{MethodStats, Role};
use crate::stats::meter::{Meter, Meters};

/// One method of a registered service, with its request and reply types erased.
pub(crate) trait Endpoint: Send + Sync {
    /// Returns the future that decodes `body`, runs the handler, and encodes its answer. `end` is
    /// the handler's end of the stream, if the method's [`shape`](About::shape) has one.
    fn begin(
        self: Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        request: InboundRequest,
        body: Bytes,
        end: Option<End>,
    ) -> BoxFuture<Answer>;
    fn about(&self) -> &About;
    /// Returns the limit on the running handlers of the method's service, if there is one.
    fn limit(&self) -> Option<&Arc<HandlerLimit>> {
        None
    }
    /// Returns the names of the conditions that the method or its service needs.
    fn needs(&self) -> &[&'static str] {
        &[]
    }
}

/// The names, settings and statistics of a registered method.
pub(crate) struct About {
    pub(crate) shape: Shape,
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) fingerprint: Fingerprint,
    /// Whether callers must send the layouts of their message types ([`Service::IS_STRICT`]).
    is_strict: bool,
    pub(crate) meter: Arc<Meter>,
    /// The measured speed of the handler, which decides whether it may run inline in its
    /// connection's task.
    pub(crate) pace: Pace,
    /// Whether one-way messages are handled one at a time ([`Handler::IS_SERIAL`]).
    pub(crate) is_serial: bool,
    /// As [`StreamHandler::IS_BACKGROUND`].
    pub(crate) is_background: bool,
    /// Whether the request's bytes are validated before the handler runs. The time for that grows
    /// with their length.
    pub(crate) is_validated: bool,
}

impl About {
    /// Returns whether a request of `len` bytes is known in advance to be too slow to handle
    /// inline: the handler is declared long, or the request is too large to validate quickly.
    pub(crate) fn is_long(&self, len: usize) -> bool {
        self.pace.is_long || self.is_validated && len > VALIDATED_IN_PLACE_MAX
    }
}

/// The declaration of one method of the service type `S`: its fingerprint, its layouts, and a
/// factory that binds it to a service instance.
pub(crate) struct Enrolment<S> {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) layouts: Layouts,
    /// As [`Handler::NEEDS`].
    needs: &'static [&'static str],
    offer: Offer<S>,
}

/// A factory for a method's `Endpoint`. It takes the service's instance and name, the scope in which
/// the service must be dropped, and the method's meter.
type Offer<S> = Box<
    dyn Fn(&Arc<S>, &'static str, Option<Arc<Scope>>, Arc<Meter>) -> Arc<dyn Endpoint>
        + Send
        + Sync
        + UnwindSafe
        + RefUnwindSafe,
>;

impl<S: Service> Enrolment<S> {
    pub(crate) fn of<M: Method>() -> Self
    where
        S: Handler<M>,
    {
        Self {
            fingerprint: M::FINGERPRINT,
            layouts: Layouts::in_call::<M>(),
            needs: <S as Handler<M>>::NEEDS,
            offer: Box::new(|service, name, home, meter| {
                let service = Resident::new(service.clone(), home);
                let about = About {
                    shape: Shape::UNARY,
                    service: name,
                    method: M::NAME,
                    fingerprint: call_fingerprint::<M>(),
                    is_strict: S::IS_STRICT,
                    meter,
                    pace: Pace::new(<S as Handler<M>>::IS_LONG),
                    is_serial: <S as Handler<M>>::IS_SERIAL,
                    is_background: false,
                    is_validated: M::Request::IS_VALIDATED,
                };
                Arc::new(Offered::<S, M> { service, about, method: PhantomData })
            }),
        }
    }

    pub(crate) fn of_stream<M: Streaming>() -> Self
    where
        S: StreamHandler<M>,
    {
        Self {
            fingerprint: M::STREAM_FINGERPRINT,
            layouts: Layouts::in_stream::<M>(),
            needs: <S as StreamHandler<M>>::NEEDS,
            offer: Box::new(|service, name, home, meter| {
                let service = Resident::new(service.clone(), home);
                let about = About {
                    shape: M::SHAPE,
                    service: name,
                    method: M::NAME,
                    fingerprint: stream_fingerprint::<M>(),
                    is_strict: S::IS_STRICT,
                    meter,
                    pace: Pace::new(<S as StreamHandler<M>>::IS_LONG),
                    is_serial: false,
                    is_background: <S as StreamHandler<M>>::IS_BACKGROUND,
                    is_validated: M::Request::IS_VALIDATED,
                };
                Arc::new(Streamed::<S, M> { service, about, method: PhantomData })
            }),
        }
    }

    /// Converts this declaration into one for the service `T`, in which `inner` finds the `S`.
    pub(crate) fn within<T: 'static>(self, inner: fn(&T) -> &Arc<S>) -> Enrolment<T> {
        let Self { fingerprint, layouts, needs, offer } = self;
        let offer: Offer<T> =
            Box::new(move |outer, name, home, meter| offer(inner(outer), name, home, meter));
        Enrolment { fingerprint, layouts, needs, offer }
    }
}

struct Offered<S, M> {
    service: Resident<Arc<S>>,
    about: About,
    method: PhantomData<fn(M)>,
}

impl<S: Handler<M>, M: Method> Endpoint for Offered<S, M> {
    /// Returns a future that validates the request, runs the handler and encodes the reply. All
    /// three happen in the future, so that a large message need not block its connection's task.
    fn begin(
        self: Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        request: InboundRequest,
        body: Bytes,
        _: Option<End>,
    ) -> BoxFuture<Answer> {
        // Unlike `Box::pin`, this does not build the future on the stack and copy all of it.
        let place = Box::new_uninit();
        let cx = Context::new(shared, caller, request);
        let future = Box::write(place, async move {
            let result = match M::Request::receive(body) {
                Ok(request) => {
                    // The mailbox polls a one-way handler once, to learn whether the message is
                    // refused. That is now decided. Yield, so that a long handler runs in its own
                    // task.
                    let is_apart = <S as Handler<M>>::IS_LONG && !<S as Handler<M>>::IS_SERIAL;
                    if is_apart && cx.is_one_way() {
                        yield_now().await;
                    }
                    handled::<M>(S::handle(&self.service, &cx, request).await)
                }
                Err(malformed) => Err(not_received(&malformed)),
            };
            cx.answer(result)
        });
        Pin::from(future)
    }

    fn about(&self) -> &About {
        &self.about
    }
}

struct Streamed<S, M> {
    service: Resident<Arc<S>>,
    about: About,
    method: PhantomData<fn(M)>,
}

impl<S: StreamHandler<M>, M: Streaming> Endpoint for Streamed<S, M> {
    fn begin(
        self: Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        request: InboundRequest,
        body: Bytes,
        end: Option<End>,
    ) -> BoxFuture<Answer> {
        let cx = Context::new(shared, caller, request);
        Box::pin(async move {
            let Some(end) = end else {
                // The call ended before its stream could be opened.
                return Status::new(Code::Cancelled, "the call is over").into();
            };
            let incoming = Incoming::new(end.twin(), self.about.meter.clone());
            let outgoing = Outgoing::new(end, self.about.meter.clone(), false, M::__check_out());
            let result = match M::Request::receive(body) {
                Ok(request) => {
                    handled::<M>(S::handle(&self.service, &cx, request, incoming, outgoing).await)
                }
                Err(malformed) => Err(not_received(&malformed)),
            };
            cx.answer(result)
        })
    }

    fn about(&self) -> &About {
        &self.about
    }
}

fn not_received(malformed: &Malformed) -> Status {
    let found = malformed.source().map(ToString::to_string).unwrap_or_default();
    tracing::debug!(target: "chinwag::call", found, "a request is malformed");
    Status::never_ran(Code::SchemaMismatch, malformed.to_string())
}

/// Encodes a handler's reply, or marks its error as "the handler may have run". An error passed on
/// from a nested call may say that no handler ran. The caller would then retry, and this handler
/// would run twice (`docs/protocol.md` §5.5.3).
#[inline]
fn handled<M: Method>(result: Result<M::Reply, Status>) -> Result<Packed, Status> {
    let not_encoded = |error| Status::new(Code::Internal, format!("reply not encoded: {error}"));
    let encode = |reply| encode_checked(M::__check_reply(), &reply).map_err(not_encoded);
    result.map_err(Status::having_run).and_then(encode)
}

/// Returns `endpoint` if it streams in the directions that `shape` names, and `SchemaMismatch`
/// otherwise. Fingerprints cover the shape, so only a hand-written fingerprint can fail here.
#[inline]
pub(crate) fn shaped(
    endpoint: Arc<dyn Endpoint>,
    shape: Shape,
) -> Result<Arc<dyn Endpoint>, Status> {
    if endpoint.about().shape == shape { Ok(endpoint) } else { Err(misshapen(endpoint.about())) }
}

#[cold]
fn misshapen(About { service, method, .. }: &About) -> Status {
    Status::new(Code::SchemaMismatch, format!("{service}.{method} does not stream that way"))
}

type Services = BTreeMap<&'static str, BTreeMap<&'static str, Arc<dyn Endpoint>>>;

/// The services of a node: an immutable table behind one atomic, so that looking one up takes no
/// lock.
#[derive(Default)]
pub(crate) struct Registry {
    services: ArcSwap<Services>,
    /// A counter that is incremented after each change of `services`, to invalidate caches.
    version: AtomicU64,
    /// The lock that serializes changes of `services`. Its value is `true` once the node has shut
    /// down.
    writer: Mutex<bool>,
    /// The instance of each service, by the service's name. The references are weak, because the
    /// service's registered methods own the instance.
    instances: Mutex<BTreeMap<&'static str, Weak<dyn Any + Send + Sync>>>,
    meters: Meters,
    /// The node's task scope, through which a service's drop is moved to the node's thread.
    home: Option<Arc<Scope>>,
}

impl Registry {
    pub(crate) fn on(home: Arc<Scope>) -> Self {
        Self { home: Some(home), ..Self::default() }
    }

    pub(crate) fn add<S: Service>(
        &self,
        service: S,
        conditions: &Conditions,
    ) -> Result<(), AddServiceError> {
        let service = Resident::new(Arc::new(service), self.home.clone());
        let methods = Methods::<S>::of_service()?;
        let mut needs = S::NEEDS.iter().chain(methods.table.values().flat_map(|it| it.needs));
        if let Some(condition) = needs.find(|name| !conditions.has(name)) {
            return Err(AddServiceError::UnknownCondition { service: S::NAME, condition });
        }
        let checked = |max| NonZeroUsize::new(max).ok_or(AddServiceError::NoHandlers(S::NAME));
        let limit = S::handlers_max(&service).map(checked).transpose()?.map(HandlerLimit::new);
        let writer = lock(&self.writer);
        if *writer {
            return Err(AddServiceError::Closed);
        }
        let mut services = Services::clone(&self.services.load());
        if services.contains_key(S::NAME) {
            return Err(AddServiceError::DuplicateService(S::NAME));
        }
        let meters = self.meters.of(S::NAME);
        let offer = |(name, method): (&'static str, Enrolment<S>)| {
            let needs = [S::NEEDS, method.needs].concat();
            let mut method =
                (method.offer)(&service, S::NAME, self.home.clone(), meters.of(name).clone());
            if let Some(limit) = limit.clone() {
                method = Arc::new(Limited { method, limit });
            }
            if !needs.is_empty() {
                method = Arc::new(Conditional { method, needs });
            }
            (name, method)
        };
        services.insert(S::NAME, methods.table.into_iter().map(offer).collect());
        lock(&self.instances).insert(S::NAME, Arc::<S>::downgrade(&service));
        self.replace(services, writer);
        Ok(())
    }

    /// Removes the service `name`, and returns whether it existed. Calls in progress keep the
    /// service alive until they end.
    pub(crate) fn remove(&self, name: &str) -> bool {
        let writer = lock(&self.writer);
        let mut services = Services::clone(&self.services.load());
        let removed = services.remove(name);
        self.replace(services, writer);
        removed.is_some()
    }

    /// Returns whether a service with this name is registered.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.services.load().contains_key(name)
    }

    /// Returns the names of the conditions that the registered methods need, with repetitions.
    pub(crate) fn needs(&self) -> Vec<&'static str> {
        let services = self.services.load();
        let methods = services.values().flat_map(BTreeMap::values);
        methods.flat_map(|method| method.needs()).copied().collect()
    }

    /// Returns the registered service of this name, if it has the type `S`.
    pub(crate) fn instance<S: Service>(&self) -> Option<Arc<S>> {
        let instance = lock(&self.instances).get(S::NAME).filter(|_| self.has(S::NAME))?.clone();
        instance.upgrade()?.downcast().ok()
    }

    /// Removes all services, so that their resources are dropped, and rejects new ones.
    pub(crate) fn close(&self) {
        let mut writer = lock(&self.writer);
        *writer = true;
        self.replace(Services::new(), writer);
    }

    /// Installs `services` as the new table, and releases the `writer` lock. The old table is
    /// dropped after that, because a service's drop is user code.
    fn replace(&self, services: Services, writer: MutexGuard<'_, bool>) {
        let _replaced = self.services.swap(Arc::new(services));
        self.version.fetch_add(1, Ordering::Release);
        drop(writer);
    }

    /// Returns the method that `call` names. Fails if the service or method is unknown, or if the
    /// caller's fingerprint or layouts do not match.
    pub(crate) fn find(&self, call: MethodName<'_>) -> Result<Arc<dyn Endpoint>, Status> {
        let services = self.services.load();
        let Some(methods) = services.get(call.service) else {
            return Err(Status::new(
                Code::UnknownService,
                format!(
                    "the called node has no service {:?}: add it there with `add_service`",
                    call.service
                ),
            ));
        };
        let Some(endpoint) = methods.get(call.method) else {
            let text = format!(
                "the service {:?} of the called node has no method {:?}: add it in \
                 `Service::methods`, or update that node",
                call.service, call.method
            );
            return Err(Status::new(Code::UnknownMethod, text));
        };
        let About { fingerprint, is_strict, .. } = *endpoint.about();
        mismatch::check(call, fingerprint, is_strict)?;
        Ok(endpoint.clone())
    }

    pub(crate) fn read(&self, into: &mut Vec<MethodStats>) {
        self.meters.read(Role::Inbound, into);
    }
}

/// A cache of the last method that a mailbox looked up, with the registry's version at that time.
/// Consecutive messages usually have the same method. It does not keep a service alive.
#[derive(Default)]
pub(crate) struct LastMethod(Option<(u64, Weak<dyn Endpoint>)>);

impl LastMethod {
    /// Looks up a method like [`Registry::find`], but returns the cached one if it matches `call`
    /// and the registry has not changed.
    #[inline]
    pub(crate) fn find(
        &mut self,
        registry: &Registry,
        call: MethodName<'_>,
    ) -> Result<Arc<dyn Endpoint>, Status> {
        let version = registry.version.load(Ordering::Acquire);
        if let Some((_, last)) = self.0.as_ref().filter(|(known, _)| *known == version)
            && let Some(last) = last.upgrade()
            && let &About { service, method, fingerprint, .. } = last.about()
            && call == (MethodName { service, method, fingerprint })
        {
            return Ok(last);
        }
        let endpoint = registry.find(call)?;
        self.0 = Some((version, Arc::downgrade(&endpoint)));
        Ok(endpoint)
    }
}

/// A connection's cache of methods, indexed by the numbers that the peer has given them, so that a
/// call needs no look-up by name. The limit on the peer's method names bounds its length. It does
/// not keep a service alive.
#[derive(Default)]
pub(crate) struct MethodCache {
    version: u64,
    methods: Vec<Option<Met>>,
}

type Met = (Weak<dyn Endpoint>, Arc<Meter>);

impl MethodCache {
    /// Clears the cache if the registry has changed. Call it before each batch of calls, never
    /// within one: a batch relies on its entries staying cached.
    pub(crate) fn refresh(&mut self, registry: &Registry) {
        let version = registry.version.load(Ordering::Acquire);
        if self.version != version {
            self.version = version;
            self.methods.clear();
        }
    }

    /// Returns the cached method that the peer has numbered `id`, or `None` if it is not cached or
    /// its service has been dropped.
    pub(crate) fn get(&self, id: u16) -> Option<Arc<dyn Endpoint>> {
        self.methods.get(usize::from(id))?.as_ref()?.0.upgrade()
    }

    /// Looks up the method `call` in `registry`, and caches it under the peer's number `id`.
    pub(crate) fn find(
        &mut self,
        registry: &Registry,
        id: u16,
        call: MethodName<'_>,
    ) -> Result<Arc<dyn Endpoint>, Status> {
        let place = usize::from(id);
        let endpoint = registry.find(call)?;
        mismatch::log_unchecked(call, endpoint.about().fingerprint);
        if self.methods.len() <= place {
            self.methods.resize(place + 1, None);
        }
        self.methods[place] = Some((Arc::downgrade(&endpoint), endpoint.about().meter.clone()));
        Ok(endpoint)
    }

    /// Returns the statistics counters of the cached method `id`, even if its service has been
    /// dropped.
    pub(crate) fn meter(&self, id: u16) -> Option<&Meter> {
        self.methods.get(usize::from(id))?.as_ref().map(|(_, meter)| &**meter)
    }
}
