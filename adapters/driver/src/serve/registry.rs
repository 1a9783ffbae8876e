//! [`Registry`]: the services of a node, which can come and go while it runs; and what a connection
//! keeps of it at hand.

use std::collections::BTreeMap;
use std::error::Error;
use std::marker::PhantomData;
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
use crate::serve::pace::Pace;
use crate::serve::service::{AddServiceError, Handler, Methods, Service, StreamHandler};
use crate::serve::shared::SharedRef;
use crate::stats::counters::{MethodStats, Role};
use crate::stats::meter::{Meter, Meters};

/// One method of a service that is offered, its types forgotten.
pub(crate) trait Endpoint: Send + Sync {
    /// `end` is the stream of a call whose [`shape`](About::shape) has one.
    fn begin(
        self: Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        request: InboundRequest,
        body: Bytes,
        end: Option<End>,
    ) -> BoxFuture<Answer>;
    fn about(&self) -> &About;
}

/// What is known of a method that is offered.
pub(crate) struct About {
    pub(crate) shape: Shape,
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) fingerprint: Fingerprint,
    /// As [`Service::IS_STRICT`].
    is_strict: bool,
    pub(crate) meter: Arc<Meter>,
    /// Whether the handler may run in the task of its connection.
    pub(crate) pace: Pace,
    /// As [`Handler::IS_SERIAL`].
    pub(crate) is_serial: bool,
    /// Whether the request is validated before it is handled, which takes time by its length.
    pub(crate) is_validated: bool,
}

impl About {
    /// Returns whether a request of `len` bytes is known to take long before its handler is polled.
    pub(crate) fn is_long(&self, len: usize) -> bool {
        self.pace.is_long || self.is_validated && len > VALIDATED_IN_PLACE_MAX
    }
}

/// A method as a service lists it, before there is a service to call.
pub(crate) struct Enrolment<S> {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) layouts: Layouts,
    offer: Offer<S>,
}

/// Makes the endpoint. It gets the service, and the place where that is to be dropped.
type Offer<S> = Box<
    dyn Fn(&Arc<S>, Option<Arc<Scope>>, Arc<Meter>) -> Arc<dyn Endpoint>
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
            offer: Box::new(|service, home, meter| {
                let service = Resident::new(service.clone(), home);
                let about = About {
                    shape: Shape::UNARY,
                    service: S::NAME,
                    method: M::NAME,
                    fingerprint: call_fingerprint::<M>(),
                    is_strict: S::IS_STRICT,
                    meter,
                    pace: Pace::new(<S as Handler<M>>::IS_LONG),
                    is_serial: <S as Handler<M>>::IS_SERIAL,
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
            offer: Box::new(|service, home, meter| {
                let service = Resident::new(service.clone(), home);
                let about = About {
                    shape: M::SHAPE,
                    service: S::NAME,
                    method: M::NAME,
                    fingerprint: stream_fingerprint::<M>(),
                    is_strict: S::IS_STRICT,
                    meter,
                    pace: Pace::new(<S as StreamHandler<M>>::IS_LONG),
                    is_serial: false,
                    is_validated: M::Request::IS_VALIDATED,
                };
                Arc::new(Streamed::<S, M> { service, about, method: PhantomData })
            }),
        }
    }

    /// The same method of a service that its owner shares with the node.
    pub(crate) fn shared(self) -> Enrolment<Arc<S>> {
        let Self { fingerprint, layouts, offer } = self;
        let offer: Offer<Arc<S>> = Box::new(move |outer, home, meter| offer(outer, home, meter));
        Enrolment { fingerprint, layouts, offer }
    }
}

struct Offered<S, M> {
    service: Resident<Arc<S>>,
    about: About,
    method: PhantomData<fn(M)>,
}

impl<S: Handler<M>, M: Method> Endpoint for Offered<S, M> {
    /// Validates, handles, encodes: all of it where the handler runs, so that a large message does
    /// not hold up its connection.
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
                    // The mailbox has learnt that the message is not refused. A long handler goes
                    // on in a task of its own.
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
                // It ended while it was on its way here.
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

/// What a handler answers. A failure never says that no handler has run, also where it is passed on
/// from a nested call, of which that is true: the caller would ask again, and the handler would run
/// twice (`docs/protocol.md` §5.5.3).
#[inline]
fn handled<M: Method>(result: Result<M::Reply, Status>) -> Result<Packed, Status> {
    let not_encoded = |error| Status::new(Code::Internal, format!("reply not encoded: {error}"));
    let encode = |reply| encode_checked(M::__check_reply(), &reply).map_err(not_encoded);
    result.map_err(Status::having_run).and_then(encode)
}

/// `endpoint`, if calls of `shape` are for it. Fingerprints tell shapes apart, so only a caller
/// that makes its own up gets here wrongly.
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
    /// Rises with every change, after it.
    version: AtomicU64,
    /// Held while the table is replaced. True once the node has ended.
    writer: Mutex<bool>,
    meters: Meters,
    /// Where the services are dropped.
    home: Option<Arc<Scope>>,
}

impl Registry {
    pub(crate) fn on(home: Arc<Scope>) -> Self {
        Self { home: Some(home), ..Self::default() }
    }

    pub(crate) fn add<S: Service>(&self, service: S) -> Result<(), AddServiceError> {
        let service = Resident::new(Arc::new(service), self.home.clone());
        let methods = Methods::<S>::of_service()?;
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
            (name, (method.offer)(&service, self.home.clone(), meters.of(name).clone()))
        };
        services.insert(S::NAME, methods.table.into_iter().map(offer).collect());
        self.replace(services, writer);
        Ok(())
    }

    /// Whether there was one. Calls already begun keep the service alive until they end.
    pub(crate) fn remove(&self, name: &str) -> bool {
        let writer = lock(&self.writer);
        let mut services = Services::clone(&self.services.load());
        let removed = services.remove(name);
        self.replace(services, writer);
        removed.is_some()
    }

    /// Whether there is a service of this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.services.load().contains_key(name)
    }

    /// Forgets every service, so that what they hold is dropped, and takes no more.
    pub(crate) fn close(&self) {
        let mut writer = lock(&self.writer);
        *writer = true;
        self.replace(Services::new(), writer);
    }

    /// What was there before is dropped when the lock has been released: a service's drop is user
    /// code.
    fn replace(&self, services: Services, writer: MutexGuard<'_, bool>) {
        let _replaced = self.services.swap(Arc::new(services));
        self.version.fetch_add(1, Ordering::Release);
        drop(writer);
    }

    /// The method that `call` names, or the status that says why there is none.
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

/// The method that a mailbox has looked up last, since most messages are like the one before. It
/// does not keep a service alive.
#[derive(Default)]
pub(crate) struct LastMethod(Option<(u64, Weak<dyn Endpoint>)>);

impl LastMethod {
    /// Returns what [`Registry::find`] does.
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

/// What a connection has looked up, by the peer's numbers for its methods, so that a call compares
/// one number and indexes. It is as long as the peer's table of names, which is limited. It does
/// not keep a service alive.
#[derive(Default)]
pub(crate) struct MethodCache {
    version: u64,
    methods: Vec<Option<Met>>,
}

type Met = (Weak<dyn Endpoint>, Arc<Meter>);

impl MethodCache {
    /// Forgets what may have changed. To be called before each batch of calls, and not within one:
    /// what is known stays known until the next.
    pub(crate) fn refresh(&mut self, registry: &Registry) {
        let version = registry.version.load(Ordering::Acquire);
        if self.version != version {
            self.version = version;
            self.methods.clear();
        }
    }

    /// The method with this number, if it has been looked up.
    pub(crate) fn get(&self, id: u16) -> Option<Arc<dyn Endpoint>> {
        self.methods.get(usize::from(id))?.as_ref()?.0.upgrade()
    }

    /// Looks up the method with this number, which is the one that `call` names.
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

    /// The meter of a method that was found in this batch.
    pub(crate) fn meter(&self, id: u16) -> Option<&Meter> {
        self.methods.get(usize::from(id))?.as_ref().map(|(_, meter)| &**meter)
    }
}
