//! The steps of a leave (`docs/protocol.md` §4.11.5, §5.9.5).
//!
//! ```text
//!   begun --guards--> announced --handlers, work guards--> drained --own calls--> closing --> left
//!   \______________________ a task of the node ______________/ \______ `Node::leave` ______/
//! ```

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use chinwag_core::time::Instant;

use crate::base::leave_hook::{GuardKind, Stage};
use crate::base::life::LeaveReport;
use crate::base::limits::LEAVE_GUARD_WAIT_MAX;
use crate::base::owned_task::OwnedTask;
use crate::base::runtime::Alarm;
use crate::base::sync::first_of;
use crate::node::leaver_view;
use crate::serve::shared::Shared;

/// The maximum number of guard names in one warning.
const LOGGED_NAMES_MAX: usize = 16;

/// The least time for which a leave waits for the hello of an accepted connection. A peer sends
/// its hello at once and may have sent calls after it, while a port scanner sends none.
const HELLO_WAIT_MIN: Duration = Duration::from_millis(500);
/// The round trips that are added to [`HELLO_WAIT_MIN`]. They cover a TLS handshake.
const HELLO_ROUND_TRIPS: u32 = 4;

/// The end of `drain_timeout` that is reserved for the guards that act after the handlers. Without
/// it, one stuck handler would lose the last writes and publications of all the others.
const AFTER_HANDLERS_TIME: Duration = Duration::from_secs(2);

/// The guards that delay the announcement.
const DELAYING: &[GuardKind] = &[GuardKind::Leave, GuardKind::Work];
/// The guards that delay the drain.
const WORKING: &[GuardKind] = &[GuardKind::Work, GuardKind::AfterHandlers];

/// Begins a leave, unless one has begun. Returns when its `drain_timeout` ends.
pub(super) fn begin(shared: &Arc<Shared>) -> Instant {
    let (life, now) = (&shared.node.life, shared.node.runtime.now().mono);
    let (until, has_begun) = life.begin_leave(now + shared.node.rpc.drain_timeout);
    if !life.hook.has_any(DELAYING) {
        shared.announce_leave();
    }
    if has_begun {
        // Spawned as a task, so that the leave continues if the caller drops its future.
        let guards_until = until.min(now + LEAVE_GUARD_WAIT_MAX);
        OwnedTask::spawn(&shared.node, Box::pin(run(shared.clone(), guards_until, until)));
    }
    until
}

/// Begins the leave of an evicted node, which waits for no guard and follows no member.
pub(super) fn begin_evicted(shared: &Shared) {
    let life = &shared.node.life;
    _ = life.begin_leave(shared.node.runtime.now().mono + shared.node.rpc.drain_timeout);
    life.set_view_stale(true);
    shared.announce_leave();
    life.hook.signal(Stage::Over);
}

/// Waits for the guards, announces the leave, and keeps the view current until the node is closing.
async fn run(shared: Arc<Shared>, guards_until: Instant, until: Instant) {
    let (shared, life, runtime) = (&shared, &shared.node.life, &*shared.node.runtime);
    life.wait(runtime, guards_until, |_| life.is_announced() || !life.hook.has_any(DELAYING)).await;
    let is_overdue = !life.is_announced();
    shared.announce_leave();
    if is_overdue {
        let warning = "the leave goes on although guards are still held";
        warn_of_guards(shared, &[GuardKind::Leave], warning);
    }
    let follow = async {
        life.wait(runtime, until, |_| life.is_acknowledged()).await;
        leaver_view::keep_current(shared).await;
    };
    let drain = async {
        await_work(shared, until).await;
        life.wait(runtime, until, |_| life.is_closing()).await;
    };
    first_of(drain, follow).await;
    life.set_view_stale(true);
}

/// Waits for the handlers, and then for the work guards that act after them.
async fn await_work(shared: &Shared, until: Instant) {
    let Shared { node, links, .. } = shared;
    let (life, runtime, mut peers) = (&node.life, &*node.runtime, Peers::new(shared, until));
    let is_idle = || {
        let is_handling = node.is_handling_calls() || node.one_ways_in.is_busy();
        !is_handling && !life.hook.has_any(&[GuardKind::Work]) && life.is_acknowledged()
    };
    // The first test avoids a scan of all connections. The second sees the requests that have
    // become handlers during the scan.
    let mut has_ended = |cx: &mut Context<'_>| {
        is_idle() && !links.may_bring_requests(peers.are_awaited(cx)) && is_idle()
    };
    let reserved = AFTER_HANDLERS_TIME.min(node.rpc.drain_timeout / 4);
    life.wait(runtime, until - reserved, &mut has_ended).await;
    let needs_reserve = || life.hook.has_any(&[GuardKind::AfterHandlers]);
    life.wait(runtime, until, |cx| needs_reserve() || has_ended(cx)).await;
    life.hook.signal(Stage::HandlersEnded);
    life.wait(runtime, until, |_| !life.hook.has_any(WORKING)).await;
    warn_of_guards(shared, WORKING, "`drain_timeout` has passed, and work guards are still held");
    life.hook.signal(Stage::Over);
}

/// Waits for the work, finishes the node's own calls, and closes its connections. Returns `None` if
/// the node ends first.
pub(super) async fn finish(shared: &Shared, until: Instant) -> Option<LeaveReport> {
    let (life, runtime) = (&shared.node.life, &*shared.node.runtime);
    life.hook.wait_for(Stage::Announced).await;
    let mut peers = Peers::new(shared, until);
    life.hook.wait_for(Stage::Over).await;
    life.set_drained();
    let mut registration = life.leavers.registration();
    let [mut alarm, mut hello_alarm, mut idle_alarm] = [(); 3].map(|()| Alarm::new(runtime));
    let round_trips = shared.view.members().members().iter().filter_map(|it| it.rtt).max();
    let hello_wait = HELLO_WAIT_MIN + round_trips.unwrap_or_default() * HELLO_ROUND_TRIPS;
    poll_fn(|cx| {
        registration.register(cx.waker());
        // A closed node polls no timer: its runtime may have ended.
        let is_over = life.is_closed() || alarm.poll(cx, Some(until)).is_ready();
        let is_quiet = is_over || {
            let awaits_peers = peers.are_awaited(cx);
            let stranger_at = shared.links.last_stranger_at().filter(|_| !shared.is_cut_off());
            close_connections(shared, cx, &mut idle_alarm, awaits_peers)
                && stranger_at
                    .is_none_or(|at| hello_alarm.poll(cx, Some(at + hello_wait)).is_ready())
        };
        life.complete_if(is_quiet)
    })
    .await
}

/// Starts a graceful close of every connection once only subscriptions are open, and cancels those
/// when they are idle. Returns whether all connections have ended.
fn close_connections(
    shared: &Shared,
    cx: &mut Context<'_>,
    idle_alarm: &mut Alarm,
    awaits_peers: bool,
) -> bool {
    let Shared { node, links, .. } = shared;
    let has_messages = || node.one_ways_in.is_busy() || node.one_ways_out.is_busy();
    if links.has_calls() || has_messages() {
        return false;
    }
    node.life.set_closing();
    let now = node.runtime.now();
    links.drain(now);
    if idle_alarm.poll(cx, links.cancel_idle_subscriptions(now)).is_ready() {
        cx.waker().wake_by_ref();
    }
    !links.holds_leave(awaits_peers) && !has_messages()
}

/// The wait for the go-aways of peers, which ends when they have been silent for too long.
struct Peers<'a> {
    shared: &'a Shared,
    /// The time at which the leave was announced.
    since: Instant,
    /// The latest end of the wait.
    until: Instant,
    alarm: Alarm,
}

impl<'a> Peers<'a> {
    fn new(shared: &'a Shared, until: Instant) -> Self {
        let since = shared.node.runtime.now().mono;
        // No peer's go-away reaches a node that is cut off (docs/protocol.md §4.11.7).
        let until = if shared.is_cut_off() { since } else { until };
        Self { shared, since, until, alarm: Alarm::new(&*shared.node.runtime) }
    }

    /// Returns whether the wait goes on. If so, the task is woken at its end.
    fn are_awaited(&mut self, cx: &mut Context<'_>) -> bool {
        let Shared { node, links, .. } = self.shared;
        let heard_at = links.awaited_peers_heard_at().map_or(self.since, |at| at.max(self.since));
        let until = (heard_at + node.rpc.keepalive_calls).min(self.until);
        until > node.runtime.now().mono && self.alarm.poll(cx, Some(until)).is_pending()
    }
}

/// Logs `warning` with the names of the guards of these kinds, if any is held.
fn warn_of_guards(shared: &Shared, kinds: &[GuardKind], warning: &str) {
    let held = shared.node.life.hook.held(kinds);
    if held.is_empty() {
        return;
    }
    let named = |(name, &count): (&String, &usize)| match count {
        1 => format!("{name:?}"),
        _ => format!("{name:?} ({count} times)"),
    };
    let mut names: Vec<_> = held.iter().take(LOGGED_NAMES_MAX).map(named).collect();
    if held.len() > LOGGED_NAMES_MAX {
        names.push(format!("and {} more", held.len() - LOGGED_NAMES_MAX));
    }
    let (local, names) = (shared.node.id, names.join(", "));
    tracing::warn!(target: "chinwag::node", %local, "{warning}: {names}");
}
