//! How the handlers of one-way messages begin: in order, and when there is room for them
//! (`docs/protocol.md` §5.6.3).

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::rpc::{Code, MethodName, Shape, Status};
use chinwag_core::time::Instant;

use super::begin::begin;
use super::context::{Caller, InboundRequest};
use super::handlers::{Handlers, Permit};
use super::registry::{About, Endpoint, LastMethod, shaped};
use super::shared::SharedRef;
use crate::base::limits::{MAILBOX_STALL_MAX, STREAK_MAX, UNTIMED_MAX};
use crate::base::owned_task::OwnedTask;
use crate::base::runtime::Alarm;
use crate::base::streak::yield_now;
use crate::base::sync::lock;
use crate::message::archive::Packed;
use crate::stats::meter::Meter;

/// How often a sender is told that the handlers before its message still make progress.
const MOVING_INTERVAL: Duration = Duration::from_secs(1);

/// How long one service may hold up a shared mailbox before the log suggests one of its own: the
/// default timeout of the senders behind it.
const HELD_UP_MAX: Duration = Duration::from_secs(5);

/// A request that has arrived, without its method.
pub(crate) struct Parcel {
    pub(crate) caller: Caller,
    pub(crate) request: InboundRequest,
    pub(crate) body: Bytes,
}

/// An occasion to report to the sender while a message cannot begin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The message is about to wait.
    Begins,
    /// It waits behind other senders, whose handlers have made progress.
    Moving,
}

/// Begins the messages of one mailbox, one after the other.
pub(crate) struct Opener {
    shared: SharedRef,
    handlers: Arc<Handlers>,
    method: LastMethod,
    /// Handlers since the last yield. A long one counts as a whole streak.
    streak: u32,
    /// Whether the last handler was long, or of a method that is not known to be short.
    pub(super) was_long: bool,
    /// The service of the last message, and for how long its messages in a row have waited.
    service: &'static str,
    waited: Duration,
}

impl Opener {
    pub(crate) fn local(shared: &SharedRef) -> Self {
        Self::new(shared, Handlers::new(&shared.mailboxes.handlers, true))
    }

    pub(super) fn new(shared: &SharedRef, handlers: Arc<Handlers>) -> Self {
        Self {
            shared: shared.clone(),
            handlers,
            method: LastMethod::default(),
            streak: 0,
            was_long: false,
            service: "",
            waited: Duration::ZERO,
        }
    }

    /// Whether [`Opener::pace`] is going to yield.
    pub(super) const fn is_tired(&self) -> bool {
        self.streak >= STREAK_MAX
    }

    /// Lets other tasks run, if this one has kept its thread for long enough.
    pub(crate) async fn pace(&mut self) {
        if self.is_tired() {
            self.streak = 0;
            yield_now().await;
        }
    }

    /// The mailbox is empty.
    pub(crate) fn rest(&mut self) {
        self.waited = Duration::ZERO;
    }

    /// Waits for room, and makes the first poll of a message's handler. Returns the code with which
    /// the message was refused, if it was.
    pub(crate) async fn open(
        &mut self,
        name: MethodName<'_>,
        parcel: Parcel,
        mut report: impl FnMut(Pause),
    ) -> Option<Code> {
        self.streak += 1;
        let mut permit = None;
        // The service may be replaced during a wait, so each one is followed by a new look-up.
        let endpoint = loop {
            let found = self.method.find(&self.shared.registry, name);
            let endpoint = match found.and_then(|it| shaped(it, Shape::UNARY)) {
                Ok(endpoint) => endpoint,
                Err(status) => return Some(failed(None, &status)),
            };
            let &About { service, method, is_serial, .. } = endpoint.about();
            self.note_service(service);
            if permit.is_none() && !self.handlers.have_room() {
                drop(endpoint);
                self.wait_for_room(&mut report).await;
            } else if is_serial && permit.is_none() {
                let permit = permit.insert(self.handlers.all.permit(service));
                if permit.lock.served.has_reached(permit.ticket) {
                    break endpoint;
                }
                drop(endpoint);
                self.wait_for_turn(permit, (service, method), &mut report).await;
            } else {
                break endpoint;
            }
        };
        let about = endpoint.about();
        if parcel.request.deadline.is_some_and(|at| at <= self.now()) {
            let late =
                Status::never_ran(Code::DeadlineExceeded, "the deadline passed in the mailbox");
            count(&about.meter, &parcel);
            return Some(failed(Some(&about.meter), &late));
        }
        let is_long = about.is_long(parcel.body.len());
        // Two looks at the clock cost as much as a short handler, so only some of those are timed.
        let is_timed = !is_long && (!about.pace.is_short() || self.streak % UNTIMED_MAX == 1);
        let began = is_timed.then(|| self.now());
        let refusal = start(&self.shared, &self.handlers, &endpoint, parcel, permit);
        if let Some(began) = began {
            about.pace.polled(self.now().since(began));
        }
        self.was_long = is_long || !about.pace.is_short();
        if self.was_long {
            self.streak = STREAK_MAX;
        }
        refusal
    }

    fn now(&self) -> Instant {
        self.shared.node.runtime.now().mono
    }

    /// Warns if the message of `service` has waited long behind those of another one.
    fn note_service(&mut self, service: &'static str) {
        if std::ptr::eq(service, self.service) || service == self.service {
            return;
        }
        let slow = std::mem::replace(&mut self.service, service);
        let waited = std::mem::take(&mut self.waited);
        if waited < HELD_UP_MAX {
            return;
        }
        let repeats = lock(&self.shared.mailboxes.warned).admit(self.now(), slow);
        if let Some(repeats) = repeats {
            tracing::warn!(
                target: "chinwag::call",
                "the one-way messages to the service {slow:?} have held up their mailbox for \
                 {waited:.0?}, and one to {service:?} with it: {OWN_MAILBOX}{repeats}"
            );
        }
    }

    async fn wait_for_room(&mut self, report: &mut impl FnMut(Pause)) {
        let handlers = self.handlers.clone();
        let mut registration = handlers.all.room.registration();
        let room = poll_fn(|cx| {
            handlers.bell.begin(cx.waker());
            registration.register(cx.waker());
            if handlers.have_room() { Poll::Ready(()) } else { Poll::Pending }
        });
        // The ends of other senders' handlers do not help a mailbox that is full by itself.
        let progress = || handlers.have_own_room().then(|| handlers.all.ended.load(SeqCst));
        let holder = || match handlers.busiest().filter(|_| !handlers.have_own_room()) {
            Some(((service, method), count)) => {
                format!("{count} handlers of {service}.{method} have not ended")
            }
            None => "this node runs as many one-way handlers as it may (`held_max`)".into(),
        };
        self.wait(room, progress, holder, report).await;
    }

    async fn wait_for_turn(
        &mut self,
        permit: &Permit,
        (service, method): (&str, &str),
        report: &mut impl FnMut(Pause),
    ) {
        let served = &permit.lock.served;
        let holder = || format!("the serial handler before {service}.{method} has not ended");
        self.wait(served.reach(permit.ticket), || Some(served.reached()), holder, report).await;
    }

    /// Waits for `room`. It reports while `progress` changes, and warns once if that stands still.
    async fn wait(
        &mut self,
        mut room: impl Future<Output = ()> + Unpin,
        progress: impl Fn() -> Option<u64>,
        holder: impl Fn() -> String,
        report: &mut impl FnMut(Pause),
    ) {
        report(Pause::Begins);
        let mut alarm = Alarm::new(&*self.shared.node.runtime);
        let began = self.now();
        let mut seen = progress();
        let mut warn_at = Some(began + MAILBOX_STALL_MAX);
        while alarm.race(self.now() + MOVING_INTERVAL, &mut room).await.is_none() {
            let now = self.now();
            if std::mem::replace(&mut seen, progress()) != seen {
                warn_at = Some(now + MAILBOX_STALL_MAX);
                report(Pause::Moving);
            } else if warn_at.take_if(|at| *at <= now).is_some() {
                let holder = holder();
                tracing::warn!(
                    target: "chinwag::call",
                    "one-way messages have waited for {MAILBOX_STALL_MAX:?}: {holder}. If other \
                     services wait behind it, {OWN_MAILBOX}"
                );
            }
        }
        self.waited += self.now().since(began);
    }
}

const OWN_MAILBOX: &str = "give the slow service a mailbox of its own, with \
    `#[service(own_mailbox)]` or `Service::HAS_OWN_MAILBOX`";

/// Makes the first poll of a handler, in which its interceptors and its validation run. One that
/// waits goes on as a task. Returns the code with which the message was refused, if it was.
#[inline]
pub(super) fn start(
    shared: &SharedRef,
    handlers: &Arc<Handlers>,
    endpoint: &Arc<dyn Endpoint>,
    parcel: Parcel,
    permit: Option<Permit>,
) -> Option<Code> {
    let about = endpoint.about();
    let len = count(&about.meter, &parcel);
    let Parcel { caller, request, body } = parcel;
    let mut future = begin(shared, endpoint.clone(), &caller, request, body, None);
    // One that waits is polled again as soon as it is a task, and then with that one's waker.
    let polled = Pin::new(&mut future).poll(&mut Context::from_waker(Waker::noop()));
    if let Poll::Ready(response) = polled {
        return ended(&about.meter, &response.result);
    }
    shared.links.counters.handlers_spawned.add(1);
    let work = shared.node.one_ways.begin();
    let running = handlers.add((about.service, about.method), len, permit, work);
    let meter = about.meter.clone();
    let handled = async move {
        let _running = running;
        ended(&meter, &future.await.result);
    };
    OwnedTask::spawn(&shared.node, Box::pin(handled));
    None
}

/// Counts a message that has reached its method. Returns its bytes.
#[inline]
fn count(meter: &Meter, parcel: &Parcel) -> usize {
    let len = parcel.len();
    meter.received(len);
    meter.one_way();
    len
}

/// Counts and logs the failure of a handler. Returns its code, unless the handler has begun.
#[inline]
fn ended(meter: &Meter, result: &Result<Packed, Status>) -> Option<Code> {
    let status = result.as_ref().err()?;
    let code = failed(Some(meter), status);
    (!status.may_have_run()).then_some(code)
}

/// Counts and logs the failure of a one-way message, of which the method may be unknown.
fn failed(meter: Option<&Meter>, status: &Status) -> Code {
    if let Some(meter) = meter {
        meter.failed(status.code);
    }
    tracing::debug!(target: "chinwag::call", %status, "a one-way message failed");
    status.code
}

impl Parcel {
    /// Bytes of its body and its attachments.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.body.len() + self.request.attachments.bytes_len()
    }
}
