//! How the handlers of one-way messages begin: in order, and when there is room for them
//! (`docs/protocol.md` §5.6.4).

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use chinwag_core::rpc::{Code, Loss, Status};
use chinwag_core::time::Now;

use super::begin::begin;
use super::mailbox::{Letter, Mailbox, Queued};
use super::registry::About;
use super::shared::SharedRef;
use crate::base::limits::{MAILBOX_STALL_MAX, ONE_WAYS_MAX, STREAK_MAX};
use crate::base::milestone::Milestone;
use crate::base::owned_task::OwnedTask;
use crate::base::runtime::Alarm;
use crate::base::state::NodeState;
use crate::base::sync::{Bell, lock};
use crate::link::handle::Link;
use crate::stats::meter::Meter;

/// The names of a service and of its method.
type Names = (&'static str, &'static str);

/// The handlers of one mailbox that wait. They outlive their connection, but not the node.
#[derive(Default)]
pub(super) struct Handlers {
    count: AtomicUsize,
    /// Bytes of their messages.
    len: AtomicUsize,
    by_method: Mutex<BTreeMap<Names, usize>>,
    /// Rings the mailbox's task when one ends.
    bell: Bell,
}

/// Lets the serial handlers of one service run one at a time, in the order in which they ask.
#[derive(Default)]
pub(super) struct Turnstile {
    tickets: AtomicU64,
    served: Milestone,
}

/// The right to run a serial handler. Its drop lets the next one run.
pub(super) struct Turn {
    turnstile: Arc<Turnstile>,
    ticket: u64,
}

/// One handler among the [`Handlers`] of its mailbox, and among those of its node.
struct Waiting {
    node: Arc<NodeState>,
    handlers: Arc<Handlers>,
    names: Names,
    len: usize,
    _turn: Option<Turn>,
}

/// Messages that have begun or were dropped, of which their sender has not been told.
#[derive(Default)]
pub(super) struct Settled {
    begun: u64,
    dropped: u64,
}

/// The task of a mailbox. It ends when the mailbox is empty.
pub(crate) struct MailboxTask {
    shared: SharedRef,
    mailbox: Arc<Mailbox>,
    /// The connection of the last letter, and what its peer has yet to be told.
    link: Weak<Link>,
    settled: Settled,
    has_emptied: bool,
}

impl MailboxTask {
    pub(crate) fn spawn(shared: &SharedRef, mailbox: &Arc<Mailbox>) {
        let task = Self {
            shared: shared.clone(),
            mailbox: mailbox.clone(),
            link: Weak::new(),
            settled: Settled::default(),
            has_emptied: false,
        };
        OwnedTask::spawn(&shared.node, Box::pin(task.run()));
    }

    async fn run(mut self) {
        let mut streak = 0;
        while let Some(Queued { letter, link, .. }) = self.mailbox.pop(self.now().mono) {
            if let Some(link) = link.as_ref().filter(|link| !link.ptr_eq(&self.link)) {
                self.tell();
                self.link = link.clone();
            }
            let endpoint = letter.endpoint.clone();
            let about = endpoint.about();
            let turn = self.wait_for_room(about, link.is_none()).await;
            let (began, is_timed) = (self.now().mono, !about.is_long(letter.body.len()));
            let has_begun = match self.refusal(&letter) {
                Some(status) => ended(&about.meter, &Err(status)),
                None => start(&self.shared, &self.mailbox.handlers, letter, turn),
            };
            if is_timed {
                about.pace.polled(self.now().mono.since(began));
            }
            if link.is_some() {
                self.settled.add(has_begun);
            } else if !has_begun {
                self.shared.node.losses.add(self.shared.node.id, 1, Loss::Dropped);
            }
            streak += 1;
            if streak >= STREAK_MAX || !is_timed || !about.pace.is_short() {
                streak = 0;
                self.tell();
                yield_now().await;
            }
        }
        self.has_emptied = true;
        self.tell();
    }

    fn now(&self) -> Now {
        self.shared.node.runtime.now()
    }

    /// Tells the sender what has been settled.
    fn tell(&mut self) {
        if let Some(link) = self.link.upgrade()
            && self.settled.tell(&link, self.shared.node.runtime.now())
        {
            link.bell.ring();
        }
        self.settled = Settled::default();
    }

    /// Why a letter that has waited does not begin.
    fn refusal(&self, letter: &Letter) -> Option<Status> {
        if letter.request.deadline.is_some_and(|at| at <= self.now().mono) {
            Some(Status::never_ran(Code::DeadlineExceeded, "the deadline passed in the mailbox"))
        } else if !self.shared.registry.has(letter.endpoint.about().service) {
            Some(Status::never_ran(Code::UnknownService, "the service was removed"))
        } else {
            None
        }
    }

    /// Waits until a further handler may begin, and until it is the turn of a serial one.
    async fn wait_for_room(&mut self, about: &About, is_local: bool) -> Option<Turn> {
        let has_room = self.mailbox.handlers.have_room(&self.shared.node, is_local);
        if !has_room {
            self.tell();
            let (node, handlers) = (&self.shared.node, &self.mailbox.handlers);
            let mut registration = node.handler_room.registration();
            let room = poll_fn(|cx| {
                handlers.bell.begin(cx.waker());
                registration.register(cx.waker());
                if handlers.have_room(node, is_local) { Poll::Ready(()) } else { Poll::Pending }
            });
            warn_if_stalled(node, room, || handlers.holders()).await;
        }
        if !about.is_serial {
            return None;
        }
        let turnstile = self.shared.mailboxes.turnstile(about.service);
        let turn = Turn { ticket: turnstile.tickets.fetch_add(1, SeqCst), turnstile };
        if !turn.turnstile.served.has_reached(turn.ticket) {
            self.tell();
            let (service, method) = (about.service, about.method);
            let holder = || format!("the serial handler before {service}.{method} has not ended");
            let served = turn.turnstile.served.reach(turn.ticket);
            warn_if_stalled(&self.shared.node, served, holder).await;
        }
        Some(turn)
    }
}

/// A task that is dropped early ends with its node. Its letters hold services, and go with it.
impl Drop for MailboxTask {
    fn drop(&mut self) {
        if self.has_emptied {
            return;
        }
        let node = &self.shared.node;
        if Arc::ptr_eq(&self.mailbox, &self.shared.mailboxes.local) {
            node.losses.add(node.id, 1, Loss::Closed);
        }
        while self.mailbox.pop(self.mailbox.moved_at()).is_some() {}
    }
}

/// Makes the first poll of a letter's handler here, unless it is long and may run beside others.
/// Returns whether the handler has begun.
pub(super) fn start(
    shared: &SharedRef,
    handlers: &Arc<Handlers>,
    letter: Letter,
    turn: Option<Turn>,
) -> bool {
    let (len, Letter { endpoint, caller, request, body }) = (letter.len(), letter);
    let about = endpoint.about();
    let mut future = begin(shared, endpoint.clone(), caller, request, body, None);
    // One that waits is polled again as soon as it is a task, and then with that one's waker.
    if (!about.pace.is_long || about.is_serial)
        && let Poll::Ready(response) =
            Pin::new(&mut future).poll(&mut Context::from_waker(Waker::noop()))
    {
        return ended(&about.meter, &response.result);
    }
    shared.links.counters.handlers_spawned.add(1);
    let waiting = Waiting::new(&shared.node, handlers, (about.service, about.method), len, turn);
    let meter = about.meter.clone();
    let handled = async move {
        let _waiting = waiting;
        ended(&meter, &future.await.result);
    };
    OwnedTask::spawn(&shared.node, Box::pin(handled));
    true
}

/// Counts and logs the failure of a one-way message. Returns whether its handler has begun.
fn ended(meter: &Meter, result: &Result<bytes::Bytes, Status>) -> bool {
    let Err(status) = result else { return true };
    failed(Some(meter), status);
    status.may_have_run()
}

/// Counts and logs the failure of a one-way message, of which the method may be unknown.
pub(super) fn failed(meter: Option<&Meter>, status: &Status) {
    if let Some(meter) = meter {
        meter.failed(status.code);
    }
    tracing::debug!(target: "chinwag::call", %status, "a one-way message failed");
}

/// Waits for `room`, and warns once if that takes long.
async fn warn_if_stalled(
    node: &NodeState,
    mut room: impl Future<Output = ()> + Unpin,
    holders: impl Fn() -> String,
) {
    let mut alarm = Alarm::new(&*node.runtime);
    let mut warn_at = Some(node.runtime.now().mono + MAILBOX_STALL_MAX);
    poll_fn(|cx| {
        let polled = Pin::new(&mut room).poll(cx);
        if polled.is_pending() && warn_at.is_some() && alarm.poll(cx, warn_at).is_ready() {
            warn_at = None;
            let holders = holders();
            tracing::warn!(
                target: "chinwag::call",
                "one-way messages have waited for {MAILBOX_STALL_MAX:?}: {holders}"
            );
        }
        polled
    })
    .await;
}

async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Handlers {
    /// Whether a further one may begin. Messages of a peer are charged to the request budget of
    /// their connection; those of this node have the same share here.
    pub(super) fn have_room(&self, node: &NodeState, is_local: bool) -> bool {
        self.count.load(SeqCst) < ONE_WAYS_MAX
            && !node.are_handlers_full(0, false)
            && (!is_local || self.len.load(SeqCst) < node.rpc.request_budget as usize / 2)
    }

    /// Says which method has most of them.
    fn holders(&self) -> String {
        match lock(&self.by_method).iter().max_by_key(|&(_, count)| count) {
            Some(((service, method), count)) => {
                format!("{count} handlers of {service}.{method} have not ended")
            }
            None => "this node runs as many handlers as it may (`held_max`)".into(),
        }
    }
}

impl Waiting {
    fn new(
        node: &Arc<NodeState>,
        handlers: &Arc<Handlers>,
        names: Names,
        len: usize,
        turn: Option<Turn>,
    ) -> Self {
        node.begin_handler();
        handlers.count.fetch_add(1, SeqCst);
        handlers.len.fetch_add(len, SeqCst);
        *lock(&handlers.by_method).entry(names).or_default() += 1;
        Self { node: node.clone(), handlers: handlers.clone(), names, len, _turn: turn }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        {
            let mut by_method = lock(&self.handlers.by_method);
            if let Some(count) = by_method.remove(&self.names).filter(|&count| count > 1) {
                by_method.insert(self.names, count - 1);
            }
        }
        self.handlers.count.fetch_sub(1, SeqCst);
        self.handlers.len.fetch_sub(self.len, SeqCst);
        self.node.end_handler();
        self.handlers.bell.ring();
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.turnstile.served.advance(self.ticket + 1);
    }
}

impl Settled {
    pub(super) fn add(&mut self, has_begun: bool) {
        *(if has_begun { &mut self.begun } else { &mut self.dropped }) += 1;
    }

    /// Hands the counts to `link`. Returns whether there were any.
    #[inline]
    pub(super) fn tell(&mut self, link: &Link, now: Now) -> bool {
        let Self { begun, dropped } = std::mem::take(self);
        let has_any = begun + dropped > 0;
        if has_any {
            link.settle_one_ways(now, begun, dropped);
        }
        has_any
    }
}
