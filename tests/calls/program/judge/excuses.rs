//! Excuses: the circumstances in which the promises allow a call or a send to fail.

use std::ops::Range;
use std::time::Duration;

use chinwag::protocol::rpc::config::COPY_LEN_MAX;
use chinwag::{Code, Status};
use chinwag_sim::{millis, secs};

use super::Checker;
use crate::program::op::{GUEST, Host, Kind, Letter, Op, RunId, Timeout};
use crate::program::record::Trouble;

/// How long after an operation's end an episode may begin and still excuse it. A watch can report a
/// death slightly after the call that failed because of that death.
const SLACK: Duration = millis(10);

const MANY_PACKETS_LEN: usize = 60_000;

/// Returns the time from the start of an operation to its end.
pub(super) fn life_of(op: &Op) -> Range<Duration> {
    op.started.time..op.ended().time
}

/// Whether an operation travels over the link between two hosts. The guest uses host 0's links.
fn crosses(op: &Op, one: Host, other: Host) -> bool {
    let way = (if op.from == GUEST { 0 } else { op.from }, op.order.to);
    way == (one, other) || way == (other, one)
}

impl Checker<'_> {
    /// Whether an episode whose trouble matches `is_it` overlaps `time`, extended by [`SLACK`].
    pub(super) fn was(&self, time: &Range<Duration>, is_it: impl Fn(Trouble) -> bool) -> bool {
        self.history.episodes.iter().any(|episode| {
            let overlaps = episode.time.start <= time.end.saturating_add(SLACK)
                && time.start <= episode.time.end;
            overlaps && is_it(episode.trouble)
        })
    }

    fn host_of(&self, run: RunId) -> Host {
        self.history.runs[run].host
    }

    /// Whether trouble that can delay operations by seconds overlaps `time`, on any link or host.
    /// Handlers forward calls and messages, so trouble on one link can use up another's capacity.
    pub(super) fn was_slow(&self, time: &Range<Duration>) -> bool {
        let slows = |trouble| match trouble {
            Trouble::Thin(..) | Trouble::Broken(..) | Trouble::Overload => true,
            Trouble::Declared(..) | Trouble::Crashed(_) => true,
            Trouble::Left(_) | Trouble::Absent(..) | Trouble::KeyRemoval => false,
        };
        self.was(time, slows)
    }

    /// Whether a leave was cut short by `drain_timeout`.
    pub(super) fn has_run_out(&self, run: RunId) -> bool {
        let run = &self.history.runs[run];
        let took = run.leaving.zip(run.left).map(|(from, to)| to.time - from.time);
        took.is_some_and(|took| took >= self.plan.rpc.drain_timeout)
    }

    /// Whether the sender or the receiver of `op` was gone during `time`: it crashed, the other
    /// declared it dead, or its leave was cut off (see `was_cut_off`).
    pub(super) fn was_gone(&self, op: &Op, time: &Range<Duration>) -> bool {
        let is_end = |run| run == op.via.run || self.host_of(run) == op.order.to;
        let ends = (op.from, op.order.to);
        self.was(time, |trouble| match trouble {
            Trouble::Crashed(run) => is_end(run),
            Trouble::Declared(one, other) => ends == (one, other) || ends == (other, one),
            Trouble::Left(run) => is_end(run) && self.was_cut_off(op, run),
            _ => false,
        })
    }

    /// Whether the leave of `run` reached `drain_timeout`, or the link of `op` was broken during
    /// that leave. A broken link is no excuse for the leaving node's own accepted messages, because
    /// the node must reconnect to deliver them.
    fn was_cut_off(&self, op: &Op, run: RunId) -> bool {
        let leaver = &self.history.runs[run];
        let Some((from, to)) = leaver.leaving.zip(leaver.left) else { return false };
        let redials = run == op.via.run && op.order.kind.letter().is_some() && op.is_ok();
        self.has_run_out(run) || !redials && self.was_broken(op, &(from.time..to.time))
    }

    pub(super) fn was_broken(&self, op: &Op, time: &Range<Duration>) -> bool {
        self.was(time, |it| matches!(it, Trouble::Broken(one, other) if crosses(op, one, other)))
    }

    /// Whether, during `time`, the receiver of `op` was leaving, or had left and its next run was
    /// not yet known to all nodes.
    pub(super) fn has_peer_left(&self, op: &Op, time: &Range<Duration>) -> bool {
        self.was(time, |it| matches!(it, Trouble::Left(run) if self.host_of(run) == op.order.to))
    }

    /// Whether the interceptor refuses `op`, or the receiver lacked its service during `time`.
    pub(super) fn may_be_refused(&self, op: &Op, time: &Range<Duration>) -> bool {
        let is_banned = matches!(op.order.kind.letter(), Some(Letter::Banned | Letter::LongBanned));
        is_banned
            || self.was(time, |it| it == Trouble::Absent(op.order.to, op.order.kind.service()))
    }

    /// Whether the promises allow the call or send `op` to fail with `status`.
    pub(super) fn excuses(&self, op: &Op, status: &Status) -> bool {
        let (life, never_ran) = (&life_of(op), !status.may_have_run());
        let is_short = matches!(op.via.timeout, Timeout::Short(_));
        let is_impatient = is_short || op.via.timeout == Timeout::Default && self.was_slow(life);
        let was_gone = self.was_gone(op, life);
        let has_chunks = op.order.kind == Kind::Upload && op.order.chunks > 0;
        match status.code {
            Code::UnknownService | Code::AppError => never_ran && self.may_be_refused(op, life),
            Code::DeadlineExceeded => is_impatient && self.has_timed_out(op),
            Code::Overloaded => {
                never_ran && (is_impatient || self.fills_the_queue(op)) || self.needs_memory(op)
            }
            Code::Unavailable if self.has_dial_failed(op, status) => true,
            Code::Unavailable if self.is_before_the_join(op, status) => true,
            // A stream that has sent a chunk is not retried on a new connection, even if none of
            // its bytes have reached the network.
            Code::Unavailable if has_chunks && self.was_broken(op, life) => true,
            Code::Unavailable | Code::PeerGone => {
                was_gone || never_ran && self.has_peer_left(op, life) || self.has_own_node_left(op)
            }
            Code::ConnectionLost => {
                let is_cut = self.was_broken(op, life) || self.has_lost_its_key(op);
                // Resets can cut a request of many packets short in each of its four attempts.
                let may_fail = status.may_have_run() || op.order.len > MANY_PACKETS_LEN;
                was_gone || op.order.kind.is_call() && may_fail && is_cut
            }
            Code::Cancelled => self.has_own_node_left(op),
            _ => false,
        }
    }

    /// Whether a call started on a broken link, and failed unsent because its dial failed. Only
    /// calls that were queued on an established connection must survive failed dials.
    fn has_dial_failed(&self, op: &Op, status: &Status) -> bool {
        let is_of_dial =
            ["cannot connect", "no hello"].iter().any(|it| status.message.contains(it));
        let start = op.started.time..op.started.time;
        op.order.kind.is_call() && status.never_sent() && is_of_dial && self.was_broken(op, &start)
    }

    /// Whether a handler made `op` on a node that knew no member, in the burst in which that node
    /// left and started again. Its seed learns of it first, and the seed's call can overtake the
    /// list of members.
    fn is_before_the_join(&self, op: &Op, status: &Status) -> bool {
        let is_alone = status.never_sent() && status.message.contains("(0 besides this node)");
        let is_restart = |trouble| match trouble {
            Trouble::Left(run) => run != op.via.run && self.host_of(run) == op.from,
            _ => false,
        };
        op.via.parent.is_some() && is_alone && self.was(&life_of(op), is_restart)
    }

    /// Whether `op` lasted for its whole default or short timeout, to within 1 ms. A nested
    /// operation inherits its parent's deadline, so its duration is not checked.
    pub(super) fn has_timed_out(&self, op: &Op) -> bool {
        let timeout = match op.via.timeout {
            Timeout::Default => Timeout::DEFAULT,
            Timeout::Short(time) => time,
            Timeout::Long | Timeout::Never => return false,
        };
        op.via.parent.is_some() || op.ended().time - op.started.time + millis(1) >= timeout
    }

    /// Whether the node that started `op` completed its leave before `op` ended.
    pub(super) fn has_own_node_left(&self, op: &Op) -> bool {
        self.history.runs[op.via.run].left.is_some_and(|left| left < op.ended())
    }

    /// Whether `op` was open during a key removal, and for at least `drain_timeout` minus 1 s more.
    fn has_lost_its_key(&self, op: &Op) -> bool {
        let latest = op.ended().time.saturating_sub(self.plan.rpc.drain_timeout - secs(1));
        op.started.time < latest
            && self.was(&(op.started.time..latest), |it| it == Trouble::KeyRemoval)
    }

    /// Whether the plan sets a small `held_max`, and `op` is a stream or a large call, which counts
    /// against that memory limit.
    fn needs_memory(&self, op: &Op) -> bool {
        let is_large = op.order.len.max(op.order.part_len) > COPY_LEN_MAX;
        let kind = op.order.kind;
        self.plan.held_max.is_some() && (kind.is_stream() || kind.is_call() && is_large)
    }

    /// Whether `op` is a message that is queued without waiting, and the sender's backlog may have
    /// reached `request_budget`.
    fn fills_the_queue(&self, op: &Op) -> bool {
        let is_queued = matches!(op.order.kind, Kind::OneWay(_));
        is_queued && self.backlog(op, op.started.time) >= self.plan.rpc.request_budget as usize
    }

    /// Estimates the sender's backlog at `time`, in bytes: `op`, and the earlier accepted messages
    /// to the same host that may still be unacknowledged. Each message adds 256 bytes of overhead.
    pub(super) fn backlog(&self, op: &Op, time: Duration) -> usize {
        let report = if self.was_slow(&(time..time)) { secs(30) } else { millis(20) };
        let is_pending = |other: &&Op| {
            let is_alike = other.via.run == op.via.run && other.order.to == op.order.to;
            let settled = other.begun().map_or(other.ended().time + secs(30), |at| at.time);
            is_alike && other.order.kind.letter().is_some() && settled + report >= time
        };
        let accepted = |other: &&Op| other.is_ok() && other.ended() < op.ended();
        let earlier = self.history.ops.iter().filter(accepted).filter(is_pending);
        earlier.chain([op]).map(|op| op.order.len + 256).sum()
    }
}
