//! Drives a node's [`Drain`]: reports the open work to it, and acts on its phases
//! (`docs/protocol.md` §4.11.5, §5.9.5).
//!
//! A *guard* is a value that a task holds to delay the leave. Its [`GuardKind`] says which phase it
//! delays.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use chinwag_core::__driver::drain::{Drain, OpenWork, Phase};
use chinwag_core::time::{Instant, Now};

use crate::base::runtime::Alarm;
use crate::base::sync::first_of;
use crate::life::leave::GuardKind;
use crate::life::owned_task::OwnedTask;
use crate::node::leaver_view;
use crate::shared::Shared;

/// The maximum number of guard names in one warning or error.
const LOGGED_NAMES_MAX: usize = 16;

/// Begins a leave by calling `cause` on the `Drain` state machine. If the node was not leaving yet,
/// also spawns the task that drives the leave.
pub(super) fn begin(shared: &Arc<Shared>, cause: fn(&mut Drain, Instant)) {
    let life = &shared.node.life;
    let now = shared.node.runtime.now().mono;
    if life.is_closed() {
        return;
    }
    let is_first = life.leave.with(|state| {
        let was_serving = state.drain.phase() == Phase::Serving;
        cause(&mut state.drain, now);
        was_serving
    });
    life.leave.wake_all();
    if is_first {
        // If no guard is held, this announces the leave before `begin` returns.
        advance(shared, Phase::Announced);
        OwnedTask::spawn(&shared.node, Box::pin(run(shared.clone())));
    }
}

/// Completes the leave, and keeps the view current until the node closes its connections.
async fn run(shared: Arc<Shared>) {
    let life = &shared.node.life;
    let follow = async {
        life.leave.wait_until(|| life.leave.report().is_some()).await;
        leaver_view::keep_current(&shared).await;
    };
    first_of(reach(&shared, Phase::Closing), follow).await;
    life.set_view_stale(true);
    reach(&shared, Phase::Left).await;
}

/// Advances the leave whenever its open work changes or a timeout passes, until it has reached
/// `goal`.
async fn reach(shared: &Shared, goal: Phase) {
    let leave = &shared.node.life.leave;
    let mut alarm = Alarm::new(&*shared.node.runtime);
    let mut registration = leave.waiters.registration();
    poll_fn(|cx| {
        registration.register(cx.waker());
        let timeout = shared.close_on_panic(|| advance(shared, goal));
        if leave.has_reached(goal) {
            return Poll::Ready(());
        }
        if alarm.poll(cx, timeout).is_ready() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await;
}

/// Enters every phase up to `goal` that is due. Returns when to try again if nothing changes.
fn advance(shared: &Shared, goal: Phase) -> Option<Instant> {
    let Shared { node, links, .. } = shared;
    while !node.life.has_reached_or_ended(goal) {
        let now = node.runtime.now();
        let mut work = open_work(shared);

        // When a closing node has no open calls other than downloads, it sends `GoAway` on all
        // connections and cancels the idle downloads (§5.9.5). Both can change the open work.
        let mut idle_at = None;
        if node.life.leave.has_reached(Phase::Closing) && !work.has_calls {
            links.drain(now);
            idle_at = links.cancel_idle_downloads(now);
            work = open_work(shared);
        }

        // A node that ends drops its unfinished work. Stop here, so that the leave does not take
        // that work for finished.
        if node.life.is_closed() {
            break;
        }

        let (phase, timeout) = node.life.leave.with(|state| {
            // Read the guards again under the lock. Since `open_work` ran, a handler on another
            // thread may have taken a guard and ended.
            let guards = state.guards.summary();
            work.guards.with_handlers |= guards.with_handlers;
            work.guards.after_handlers |= guards.after_handlers;
            work.guards.late |= guards.late;
            work.guards.last |= guards.last;
            (state.drain.poll_phase(now.mono, &work), state.drain.poll_timeout())
        });

        // If no phase is due, try again at the drain's timeout, or when a download can become
        // idle.
        let Some(phase) = phase else { return timeout.into_iter().chain(idle_at).min() };
        enter(shared, now, phase);
    }
    None
}

/// Does what the beginning of `phase` requires, and wakes the futures that wait for a phase.
fn enter(shared: &Shared, now: Now, phase: Phase) {
    match phase {
        Phase::Announced => {
            // The node task gossips the leave, and the connections send their `GoAway`.
            shared.membership(|membership| membership.leave(now));
            shared.node.inbox.task_waker.wake();
            shared.links.drain(now);

            // The announcement waits for leave guards only for a limited time (§4.11.5).
            let warning = "the leave goes on although guards are still held";
            warn_of_guards(shared, &[GuardKind::Leave], warning);
        }
        Phase::WorkEnded => {
            // The leave waits for no guard from now on. If one remains, `drain_timeout` has passed
            // or the node was evicted. An eviction causes no warning and no error.
            let kinds = [
                GuardKind::Work,
                GuardKind::OfHandler,
                GuardKind::AfterHandlers,
                GuardKind::Late,
                GuardKind::Last,
            ];
            let warning = "`drain_timeout` has passed, and work guards are still held";
            warn_of_guards(shared, &kinds, warning);
            // If a critical task is still running, `Node::run` returns an error that names it.
            fail_cut_off_tasks(shared, now);
        }
        // The other phases need no action here. Calls, guards and the listener read the phase
        // themselves.
        _ => {}
    }

    shared.node.life.leave.wake_all();
}

/// Returns the work that the leave may still have to wait for.
fn open_work(shared: &Shared) -> OpenWork {
    let Shared { node, links, view, .. } = shared;
    let mut work = OpenWork::default();
    work.guards = node.life.leave.guards();
    note_calls(shared, &mut work);

    // This function runs whenever a call ends. To keep that cheap, it scans the connections only
    // when no call or handler is left.
    let is_guarded = work.guards.with_handlers && !node.life.leave.has_reached(Phase::Drained);
    if work.has_handlers || work.has_calls || is_guarded {
        return work;
    }

    // These values decide how long the leave waits for peers that may still send requests.
    links.add_to(&mut work);
    let round_trip_max = view.members().members().iter().filter_map(|member| member.rtt).max();
    work.round_trip_max = round_trip_max.unwrap_or_default();
    work.is_cut_off = shared.is_cut_off();

    // Check for calls again. While the connections were scanned, a peer may have sent a last
    // request and then its `GoAway`, after which the leave no longer waits for that peer.
    note_calls(shared, &mut work);
    work
}

/// Records in `work` whether calls delay the leave. Until the node is drained, only its handlers
/// count. After that, its calls and messages to others do too.
fn note_calls(shared: &Shared, work: &mut OpenWork) {
    if shared.node.life.leave.has_reached(Phase::Drained) {
        work.has_calls = has_calls(shared);
    } else {
        // Read this first, because such a call may send a message to this node before it ends.
        work.has_own_calls = shared.node.own_calls.is_busy();
        work.has_handlers = has_handlers(shared);
    }
}

/// Returns whether an awaited call or any one-way message is accepted and not yet handled. The
/// node's unary calls to itself are counted apart.
pub(super) fn has_handlers(Shared { node, links, .. }: &Shared) -> bool {
    let is_handling = || node.is_handling_calls() || node.one_ways_in.is_busy();
    // Check `is_handling` again, because a request's handler may have started while
    // `is_dispatching` scanned the links.
    is_handling() || links.is_dispatching() || is_handling()
}

fn has_calls(Shared { node, links, .. }: &Shared) -> bool {
    let has_messages = node.one_ways_in.is_busy() || node.one_ways_out.is_busy();
    has_messages || node.own_calls.is_busy() || node.own_streams.is_busy() || links.has_calls()
}

/// Logs `warning` with the names of the guards of these kinds, if any is held.
fn warn_of_guards(shared: &Shared, kinds: &[GuardKind], warning: &str) {
    let held = shared.node.life.leave.with(|state| state.guards.count_by_name(kinds));
    // Do not warn after an eviction, which gives the guards' holders no time to finish.
    if held.is_empty() || shared.membership(|membership| membership.is_evicted()) == Some(true) {
        return;
    }
    let local = shared.node.id;
    let names = list_names(&held);
    tracing::warn!(target: "chinwag::node", %local, "{warning}: {names}");
}

/// Makes `Node::run` return an error if its leave has run out of time for critical tasks.
fn fail_cut_off_tasks(shared: &Shared, now: Now) {
    let leave = &shared.node.life.leave;
    // An eviction enters this phase early, and fails no run.
    let has_timed_out = leave.deadline().is_some_and(|deadline| now.mono >= deadline);
    if !has_timed_out || !shared.conditions.is_run_leaving() {
        return;
    }

    let mut tasks = leave.with(|state| state.guards.count_tasks());
    let Some((name, _)) = tasks.pop_first() else { return };
    let mut reason = "it was cut off when `drain_timeout` passed".to_owned();
    if !tasks.is_empty() {
        reason += &format!("; also cut off: {}", list_names(&tasks));
    }
    shared.conditions.fail_task(&name, reason);
}

/// Returns the first names of `counts` as one line, with each count that is above one.
pub(super) fn list_names(counts: &BTreeMap<String, usize>) -> String {
    let named = |(name, &count): (&String, &usize)| match count {
        1 => format!("{name:?}"),
        _ => format!("{name:?} ({count} times)"),
    };
    let mut names: Vec<_> = counts.iter().take(LOGGED_NAMES_MAX).map(named).collect();
    if counts.len() > LOGGED_NAMES_MAX {
        names.push(format!("and {} more", counts.len() - LOGGED_NAMES_MAX));
    }
    names.join(", ")
}
