//! Starts the handlers of one-way messages in order, as capacity allows (`docs/protocol.md`
//! §5.6.3).

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::__driver::rpc::HandlerState;
use chinwag_core::rpc::{Code, MethodName, Priority, Shape, Status};
use chinwag_core::time::Instant;

use super::handlers::{Handlers, Names, Permit};
use crate::base::limits::{MAILBOX_STALL_MAX, STREAK_MAX, UNTIMED_MAX};
use crate::base::proof::Proof;
use crate::base::received_buffers::HandlerCharge;
use crate::base::runtime::Alarm;
use crate::base::streak::yield_now;
use crate::base::sync::lock;
use crate::base::text::printable;
use crate::life::owned_task::OwnedTask;
use crate::serve::begin::begin;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::limited::HandlerPermit;
use crate::serve::registry::{About, LastMethod, RegisteredMethod, shaped};
use crate::shared::SharedRef;

/// The interval at which a sender is told that the handlers ahead of its waiting message still make
/// progress.
const MOVING_INTERVAL: Duration = Duration::from_secs(1);

/// How long one service may delay a shared mailbox before a warning suggests a separate mailbox for
/// it. It equals the default timeout of the senders that wait behind it.
const HELD_UP_MAX: Duration = Duration::from_secs(5);

/// A received one-way message: its sender, metadata and body, but not its method.
pub(crate) struct ReceivedRequest {
    pub(crate) caller: Caller,
    pub(crate) request: InboundRequest,
    pub(crate) body: Bytes,
    /// The message's part of the request budget, if it is large and from a peer.
    pub(crate) charge: Option<HandlerCharge>,
}

/// The reason to send the sender a receipt while its next one-way message cannot start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The message is about to wait.
    Begins,
    /// The message waits behind other senders, whose handlers have made progress.
    Moving,
}

/// Starts the handlers of one mailbox's one-way messages in order, and waits for capacity when
/// necessary.
pub(crate) struct HandlerStarter {
    shared: SharedRef,
    handlers: Arc<Handlers>,
    /// The credentials of the mailbox's sender.
    proof: Proof,
    method: LastMethod,
    /// The number of messages processed since the task last yielded. A slow handler sets it to
    /// `STREAK_MAX`, which forces a yield.
    streak: u32,
    /// Whether the last message was slow to start, or its method is not known to be fast.
    pub(super) was_long: bool,
    /// The service of the last message. `waited` is the total time that its consecutive messages
    /// have waited to start.
    service: &'static str,
    waited: Duration,
}

impl HandlerStarter {
    pub(crate) fn local(shared: &SharedRef) -> Self {
        Self::new(shared, Handlers::new(&shared.mailboxes.handlers, true), shared.node.proof())
    }

    pub(super) fn new(shared: &SharedRef, handlers: Arc<Handlers>, proof: Proof) -> Self {
        Self {
            shared: shared.clone(),
            handlers,
            proof,
            method: LastMethod::default(),
            streak: 0,
            was_long: false,
            service: "",
            waited: Duration::ZERO,
        }
    }

    /// Returns whether the task has run enough handlers in a row that [`HandlerStarter::pace`] will
    /// yield.
    pub(super) const fn should_yield(&self) -> bool {
        self.streak >= STREAK_MAX
    }

    /// Yields to other tasks after `STREAK_MAX` messages in a row, or after one slow handler.
    pub(crate) async fn pace(&mut self) {
        if self.should_yield() {
            self.streak = 0;
            yield_now().await;
        }
    }

    /// Resets the accumulated waiting time that triggers the warning about a slow service. Call it
    /// when the mailbox is empty.
    pub(crate) fn rest(&mut self) {
        self.waited = Duration::ZERO;
    }

    /// Waits until a one-way message may start, then polls its handler once. A pending handler
    /// continues as a task. Calls `report` before and during a wait. Returns the error code if the
    /// message was refused.
    pub(crate) async fn start(
        &mut self,
        name: MethodName<'_>,
        received: ReceivedRequest,
        mut report: impl FnMut(Pause),
    ) -> Option<Code> {
        self.streak += 1;

        // The message passes up to three waits in order: for the limits on running handlers, for
        // the `permit` of a serial handler, and for the `limit_permit` of its `handlers_max`.
        // The service may be replaced during a wait, so look the method up again after each wait.
        let mut guest_permit = None;
        let mut permit = None;
        let mut limit_permit = None;
        let registered = loop {
            let found = self.method.find(&self.shared.registry, name, self.proof);
            let registered = match found.and_then(|registered| shaped(registered, Shape::UNARY)) {
                Ok(registered) => registered,
                Err(status) => {
                    self.shared.registry.count_refused_one_way(name, status.code);
                    return Some(refused(&status));
                }
            };
            let &About { service, method, is_serial, .. } = registered.about();
            self.note_service(service);

            let is_first_wait =
                guest_permit.is_none() && permit.is_none() && limit_permit.is_none();
            if is_first_wait && !self.handlers.have_room() {
                drop(registered);
                self.wait_for_room(&mut report).await;
            } else if is_serial && self.proof.is_confined() && guest_permit.is_none() {
                // Guests first wait for each other, so that a member's message waits for only one
                // of theirs, however many mailboxes they have.
                let permit = guest_permit.insert(self.handlers.all.permit(service));
                if !permit.lock.served.has_reached(permit.ticket) {
                    drop(registered);
                    self.wait_for_turn(permit, (service, method), &mut report).await;
                }
            } else if is_serial && permit.is_none() {
                let permit = permit.insert(self.shared.mailboxes.handlers.permit(service));
                if !permit.lock.served.has_reached(permit.ticket) {
                    drop(registered);
                    self.wait_for_turn(permit, (service, method), &mut report).await;
                }
            } else if limit_permit.is_none()
                && let Some(limit) = registered.limit().cloned()
            {
                drop(registered);
                let limit_permit = limit_permit.insert(limit.join(
                    &self.shared,
                    &received.caller,
                    method,
                    None,
                    Priority::Normal,
                ));
                if limit_permit.is(HandlerState::Waiting) {
                    let progress = || Some(limit.decided.load(SeqCst));
                    let holder = || format!("no handler of {service} has ended (`handlers_max`)");
                    self.wait(limit_permit.decided(), progress, holder, &mut report).await;
                }
            } else {
                break registered;
            }
        };

        let about = registered.about();
        let is_long = about.is_long(received.body.len());
        // Two clock readings cost as much as a short handler, so short handlers are only sampled.
        let is_timed = !is_long && (!about.pace.is_short() || self.streak % UNTIMED_MAX == 1);
        let began = is_timed.then(|| self.now());
        let refusal =
            start(&self.shared, &self.handlers, &registered, received, permit, limit_permit);
        if let Some(began) = began {
            about.pace.polled(self.now().since(began));
        }

        // After a slow handler, the task yields before it starts the next one.
        self.was_long = is_long || !about.pace.is_short();
        if self.was_long {
            self.streak = STREAK_MAX;
        }
        refusal
    }

    fn now(&self) -> Instant {
        self.shared.node.runtime.now().mono
    }

    /// Records that the current message is for `service`. Warns if the previous messages, for a
    /// different service, delayed the mailbox by `HELD_UP_MAX` or more.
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

    /// Waits until the limits of this mailbox and of the node allow another running handler.
    async fn wait_for_room(&mut self, report: &mut impl FnMut(Pause)) {
        let handlers = self.handlers.clone();
        let mut registration = handlers.all.room.registration();
        let room = poll_fn(|cx| {
            handlers.task_waker.begin(cx.waker());
            registration.register(cx.waker());
            if handlers.have_room() { Poll::Ready(()) } else { Poll::Pending }
        });

        // The end of any one-way handler on the node counts as progress, but only while this
        // mailbox is below its own limits. At those limits, only its own handlers can free capacity
        // for it.
        let progress = || handlers.have_own_room().then(|| handlers.all.ended.load(SeqCst));

        // The warning about a stall names the limit that is reached.
        let holder = || match handlers.busiest() {
            Some(((service, method), count)) if !handlers.have_own_room() => {
                format!("{count} handlers of {service}.{method} have not ended")
            }
            _ => "this node runs as many one-way handlers as it may (`held_max`)".into(),
        };
        self.wait(room, progress, holder, report).await;
    }

    /// Waits until the serial handlers before `permit` have ended.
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

    /// Waits until `room` is ready. Calls `report` at the start, and each second in which
    /// `progress` has changed. After `MAILBOX_STALL_MAX` without change, logs one warning with the
    /// cause that `holder` describes.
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
            let latest = progress();
            if latest != seen {
                // A send times out if its receiver makes no progress, so tell the sender of it.
                seen = latest;
                warn_at = Some(now + MAILBOX_STALL_MAX);
                report(Pause::Moving);
            } else if warn_at.is_some_and(|at| at <= now) {
                warn_at = None;
                if !self.may_warn_of_stall(now) {
                    continue;
                }
                let holder = printable(&holder());
                tracing::warn!(
                    target: "chinwag::call",
                    "one-way messages have waited for {MAILBOX_STALL_MAX:?}: {holder}. If other \
                     services wait behind it, {OWN_MAILBOX}"
                );
            }
        }

        self.waited += self.now().since(began);
    }

    /// Returns whether to log a stall. A guest can have thousands of mailboxes, so those of all
    /// guests share one warning a minute.
    fn may_warn_of_stall(&self, now: Instant) -> bool {
        let warned = &self.shared.guest_mailboxes.warned;
        !self.proof.is_confined() || lock(warned).admit(now, "stall").is_some()
    }
}

const OWN_MAILBOX: &str = "give the slow service a mailbox of its own, with \
    `#[service(own_mailbox)]` or `Service::HAS_OWN_MAILBOX`";

/// Polls a one-way message's handler once, which also runs its interceptors and validation. A
/// pending handler continues as a new task. Returns the error code if the message was refused.
#[inline]
pub(super) fn start(
    shared: &SharedRef,
    handlers: &Arc<Handlers>,
    registered: &Arc<dyn RegisteredMethod>,
    received: ReceivedRequest,
    permit: Option<Permit>,
    limit_permit: Option<HandlerPermit>,
) -> Option<Code> {
    let about = registered.about();
    let len = received.len();
    about.meter.received(len);
    about.meter.one_way();

    let names = (about.service, about.method);
    let ReceivedRequest { caller, request, body, charge } = received;
    let mut future = begin(shared, registered.clone(), &caller, request, body, None, charge);

    // A no-op waker is enough: a pending handler is spawned, and its task polls it again at once.
    let polled = Pin::new(&mut future).poll(&mut Context::from_waker(Waker::noop()));
    if let Poll::Ready(response) = polled {
        limit_permit.into_iter().for_each(HandlerPermit::finish);
        let status = response.result.err()?;
        about.meter.failed(status.code);
        if !status.may_have_run() {
            return Some(refused(&status));
        }
        warn_of_failure(shared, names, &status);
        return None;
    }

    // Only a pending handler counts towards the limits, holds its permit and delays a leave.
    shared.links.counters.handlers_spawned.add(1);
    let work = shared.node.one_ways_in.begin();
    let running = handlers.add(names, len, permit, work);

    let meter = about.meter.clone();
    let own = shared.clone();
    let handled = async move {
        if let Err(status) = &future.await.result {
            meter.failed(status.code);
            warn_of_failure(&own, names, status);
        }
        limit_permit.into_iter().for_each(HandlerPermit::finish);
        running.end();
    };
    OwnedTask::spawn(&shared.node, Box::pin(handled));
    None
}

/// Logs the refusal of a one-way message, and returns its code. The sender reports the loss.
fn refused(status: &Status) -> Code {
    tracing::debug!(
        target: "chinwag::call", status = status.to_string(), "a one-way message is refused"
    );
    status.code
}

/// Logs the error of a one-way handler, of which the sender never learns: as a warning at most once
/// a minute per method and code, and otherwise at debug level.
#[cold]
fn warn_of_failure(shared: &SharedRef, (service, method): Names, status: &Status) {
    let local = shared.node.id;
    let now = shared.node.runtime.now().mono;
    let reason = format!("{service}.{method} {:?}", status.code);
    let repeats = lock(&shared.mailboxes.warned).admit(now, &reason);

    let text = printable(&format!("the one-way handler {service}.{method} has failed"));
    let status = status.to_string();
    match repeats {
        Some(repeats) => tracing::warn!(target: "chinwag::call", %local, status, "{text}{repeats}"),
        None => tracing::debug!(target: "chinwag::call", %local, status, "{text}"),
    }
}

impl ReceivedRequest {
    /// Returns the total bytes of the body and the attachments.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.body.len() + self.request.attachments.bytes_len()
    }
}
