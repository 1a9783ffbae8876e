//! [`Registry`]: the services of a node, which can be added and removed while it runs, and caches
//! for looking up their methods.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use chinwag_core::rpc::{Code, Fingerprint, MethodName, Shape, Status};

use crate::base::limits::VALIDATED_IN_PLACE_MAX;
use crate::base::proof::Proof;
use crate::base::runtime::BoxFuture;
use crate::base::sync::lock;
use crate::health::condition::{Clearance, Conditions};
use crate::life::resident::Resident;
use crate::life::scope::Scope;
use crate::link::stream_halves::End;
use crate::message::answer::Answer;
use crate::message::mismatch;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::enrolment::{Enrolment, Instance};
use crate::serve::limited::{HandlerLimit, Limited};
use crate::serve::needs::{CHECK_FINGERPRINT, Conditional};
use crate::serve::notices::NOTICE_FINGERPRINT;
use crate::serve::pace::Pace;
use crate::serve::service::{AddServiceError, Declaration, Service};
use crate::shared::SharedRef;
use crate::stats::counters::{MethodStats, Role};
use crate::stats::meter::{Meter, Meters};

/// One method of a registered service, with its request and reply types erased.
pub(crate) trait RegisteredMethod: Send + Sync {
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
    /// Fails with the refusal that a call would get now for an unmet condition.
    fn check_needs(&self, _conditions: &Conditions) -> Result<(), Status> {
        Ok(())
    }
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
    pub(super) is_strict: bool,
    /// Whether the method or its service is [open to guests](Service::IS_OPEN_TO_GUESTS).
    pub(super) is_open_to_guests: bool,
    pub(crate) meter: Arc<Meter>,
    /// The measured speed of the handler, which decides whether it may run inline in its
    /// connection's task.
    pub(crate) pace: Pace,
    /// Whether one-way messages are handled one at a time
    /// ([`Handler::IS_SERIAL`](crate::server::Handler::IS_SERIAL)).
    pub(crate) is_serial: bool,
    /// As [`StreamHandler::IS_BACKGROUND`](crate::server::StreamHandler::IS_BACKGROUND).
    pub(crate) is_background: bool,
    /// As [`Streaming::IS_SUBSCRIPTION`](crate::messages::Streaming::IS_SUBSCRIPTION).
    pub(super) is_subscription: bool,
    /// Whether the request's bytes are validated before the handler runs. The time for that grows
    /// with their length.
    pub(crate) is_validated: bool,
}

impl About {
    /// Returns whether a caller with this `proof` may call the method (`docs/protocol.md` §5.19.3).
    /// Every call and message passes this test, in [`Registry::find`].
    #[inline]
    fn admits(&self, proof: Proof) -> bool {
        self.is_open_to_guests || !proof.is_confined()
    }

    /// Returns whether a request of `len` bytes is known in advance to be too slow to handle
    /// inline: the handler is declared long, or the request is too large to validate quickly.
    pub(crate) fn is_long(&self, len: usize) -> bool {
        self.pace.is_long || (self.is_validated && len > VALIDATED_IN_PLACE_MAX)
    }
}

/// Returns `registered` if it streams in the directions that `shape` names, and `SchemaMismatch`
/// otherwise. Fingerprints cover the shape, so only a hand-written fingerprint can fail here.
#[inline]
pub(crate) fn shaped(
    registered: Arc<dyn RegisteredMethod>,
    shape: Shape,
) -> Result<Arc<dyn RegisteredMethod>, Status> {
    if registered.about().shape == shape {
        Ok(registered)
    } else {
        Err(misshapen(registered.about()))
    }
}

#[cold]
fn misshapen(About { service, method, .. }: &About) -> Status {
    Status::new(Code::SchemaMismatch, format!("{service}.{method} does not stream that way"))
}

type Services = BTreeMap<&'static str, BTreeMap<&'static str, Arc<dyn RegisteredMethod>>>;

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
        let handlers_max = service.handlers_max();
        let service = Resident::<Instance>::new(Arc::new(service), self.home.clone());
        self.insert(&service, &Declaration::of::<S>()?, handlers_max, conditions)
    }

    /// Registers the methods of `declaration`, bound to `service`. Changes nothing if it fails.
    fn insert(
        &self,
        service: &Instance,
        declaration: &Declaration,
        handlers_max: Option<usize>,
        conditions: &Conditions,
    ) -> Result<(), AddServiceError> {
        let name = declaration.name;
        let needs_of_methods = declaration.methods.values().flat_map(|method| method.needs);
        let mut needs = declaration.needs.iter().chain(needs_of_methods);
        if let Some(condition) = needs.find(|name| !conditions.has(name)) {
            return Err(AddServiceError::UnknownCondition { service: name, condition });
        }

        // All methods of the service share one limit.
        let checked = |max| NonZeroUsize::new(max).ok_or(AddServiceError::NoHandlers(name));
        let limit = handlers_max.map(checked).transpose()?.map(HandlerLimit::new);

        let writer = lock(&self.writer);
        let is_closed = *writer;
        if is_closed {
            return Err(AddServiceError::Closed);
        }
        let mut services = Services::clone(&self.services.load());
        if services.contains_key(name) {
            return Err(AddServiceError::DuplicateService(name));
        }

        let meters = self.meters.of(name);
        let needs_of = |enrolment: &Enrolment| [declaration.needs, enrolment.needs].concat();
        let service_needs =
            Arc::new(BTreeSet::from_iter(declaration.methods.values().map(needs_of)));
        let offer = |enrolment: &Enrolment| {
            let needs = needs_of(enrolment);
            let handler = Resident::new(enrolment.handler_in(service), self.home.clone());
            let meter = meters.of(enrolment.name).clone();
            let mut method = enrolment.offer(name, handler, meter);
            if let Some(limit) = limit.clone() {
                method = Arc::new(Limited { method, limit });
            }
            // This wrapper is the outer one, so a call is refused for an unmet condition before it
            // waits for the limit.
            if !needs.is_empty() {
                let service_needs = service_needs.clone();
                let clearance = Clearance::default();
                method = Arc::new(Conditional { method, needs, service_needs, clearance });
            }
            (enrolment.name, method)
        };
        services.insert(name, declaration.methods.values().map(offer).collect());

        lock(&self.instances).insert(name, Arc::downgrade(service));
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
        let instance = {
            let instances = lock(&self.instances);
            let instance = instances.get(S::NAME)?;
            // A removed service keeps its entry, and stays alive while calls to it run.
            if !self.has(S::NAME) {
                return None;
            }
            instance.clone()
        };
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

    /// Returns the method that `call` names. Fails if the service or method is unknown, if it is
    /// closed to a caller with this `proof`, or if the fingerprint or the layouts do not match.
    pub(crate) fn find(
        &self,
        call: MethodName<'_>,
        proof: Proof,
    ) -> Result<Arc<dyn RegisteredMethod>, Status> {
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

        let Some(registered) = methods.get(call.method) else {
            let text = format!(
                "the service {:?} of the called node has no method {:?}: add it in \
                 `Service::methods`, or update that node",
                call.service, call.method
            );
            return Err(Status::new(Code::UnknownMethod, text));
        };

        if !registered.about().admits(proof) {
            let text = format!(
                "{}.{} is not open to a guest's certificate: use a member's certificate, or open a \
                 method of your own with `#[method(guests)]`",
                call.service, call.method
            );
            return Err(Status::new(Code::PermissionDenied, text));
        }

        let About { fingerprint, is_strict, .. } = *registered.about();
        mismatch::check(call, fingerprint, is_strict)?;
        Ok(registered.clone())
    }

    /// Returns the method with these names, whatever its fingerprint.
    pub(super) fn named(&self, service: &str, method: &str) -> Option<Arc<dyn RegisteredMethod>> {
        self.services.load().get(service)?.get(method).cloned()
    }

    /// Counts refused calls as failures of the method that they name, if the node serves that.
    #[cold]
    pub(crate) fn count_refused_calls(&self, call: MethodName<'_>, code: Code, count: u64) {
        // Checks and notices are no calls. A refusal is their regular answer.
        let is_call = |other: Fingerprint| other.get() != call.fingerprint.get();
        if is_call(CHECK_FINGERPRINT)
            && is_call(NOTICE_FINGERPRINT)
            && let Some(method) = self.named(call.service, call.method)
        {
            method.about().meter.refused(code, count);
        }
    }

    /// Like [`count_refused_calls`](Self::count_refused_calls), for a one-way message.
    #[cold]
    pub(crate) fn count_refused_one_way(&self, message: MethodName<'_>, code: Code) {
        if let Some(method) = self.named(message.service, message.method) {
            method.about().meter.one_way();
            method.about().meter.failed(code);
        }
    }

    pub(crate) fn read(&self, into: &mut Vec<MethodStats>) {
        self.meters.read(Role::Inbound, into);
    }
}

/// A cache of the last method that a mailbox looked up, with the registry's version at that time.
/// Consecutive messages usually have the same method. It does not keep a service alive.
#[derive(Default)]
pub(crate) struct LastMethod(Option<(u64, Weak<dyn RegisteredMethod>)>);

impl LastMethod {
    /// Looks up a method like [`Registry::find`], but returns the cached one if it matches `call`
    /// and the registry has not changed.
    #[inline]
    pub(crate) fn find(
        &mut self,
        registry: &Registry,
        call: MethodName<'_>,
        proof: Proof,
    ) -> Result<Arc<dyn RegisteredMethod>, Status> {
        let version = registry.version.load(Ordering::Acquire);
        if let Some((cached_version, last)) = &self.0
            && *cached_version == version
            && let Some(last) = last.upgrade()
            && let &About { service, method, fingerprint, .. } = last.about()
            && call == (MethodName { service, method, fingerprint })
            && last.about().admits(proof)
        {
            return Ok(last);
        }

        let registered = registry.find(call, proof)?;
        self.0 = Some((version, Arc::downgrade(&registered)));
        Ok(registered)
    }
}

/// A connection's cache of methods, indexed by the numbers that the peer has given them, so that a
/// call needs no look-up by name. The limit on the peer's method names bounds its length. It does
/// not keep a service alive.
#[derive(Default)]
pub(crate) struct MethodCache {
    version: u64,
    methods: Vec<Option<CachedMethod>>,
}

type CachedMethod = (Weak<dyn RegisteredMethod>, Arc<Meter>);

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
    pub(crate) fn get(&self, id: u16) -> Option<Arc<dyn RegisteredMethod>> {
        let (registered, _) = self.methods.get(usize::from(id))?.as_ref()?;
        registered.upgrade()
    }

    /// Looks up the method `call` in `registry`, and caches it under the peer's number `id`.
    /// `proof` is the peer's, so the cache has only methods that the peer may call.
    pub(crate) fn find(
        &mut self,
        registry: &Registry,
        id: u16,
        call: MethodName<'_>,
        proof: Proof,
    ) -> Result<Arc<dyn RegisteredMethod>, Status> {
        let place = usize::from(id);
        let registered = registry.find(call, proof)?;
        mismatch::log_unchecked(call, registered.about().fingerprint);
        if self.methods.len() <= place {
            self.methods.resize(place + 1, None);
        }
        self.methods[place] = Some((Arc::downgrade(&registered), registered.about().meter.clone()));
        Ok(registered)
    }

    /// Returns the statistics counters of the cached method `id`, even if its service has been
    /// dropped.
    pub(crate) fn meter(&self, id: u16) -> Option<&Meter> {
        self.methods.get(usize::from(id))?.as_ref().map(|(_, meter)| &**meter)
    }
}
