//! [`Drain`]: the phases of a graceful leave (`docs/protocol.md` §4.11.5, §5.9.5).
//!
//! A leaving node finishes the work that it has accepted, and then closes its connections. This
//! machine decides when each wait is over. Telling the members is the job of
//! [`Membership::leave`](crate::membership::Membership::leave).

pub mod link;
pub mod subscription;

use core::time::Duration;

use crate::rpc::Config;
use crate::time::Instant;

/// The longest time for which guards delay the announcement. It is one call's default timeout.
pub const GUARD_WAIT_MAX: Duration = Duration::from_secs(5);

/// The message with which a leaving node refuses a call. Balanced callers recognise a leaver by it,
/// so it must not change.
pub const LEAVING: &str = "the called node is leaving";

/// The last part of `drain_timeout`, in which a leave no longer waits for handlers. It is reserved
/// for tasks that hold a guard in order to act after the handlers. Without it, one stuck handler
/// would leave no time to send the other handlers' last writes and publications.
const AFTER_HANDLERS_TIME: Duration = Duration::from_secs(2);

/// The node's calls to itself delay the guards for one part in this many of `drain_timeout`. Such a
/// call may be a long poll, which would otherwise leave the guards only the reserved time.
const OWN_CALLS_SHARE: u32 = 3;

/// The least time for which a leave waits for the hello of an accepted connection. A peer sends
/// its hello at once and may have sent calls after it, while a port scanner sends none.
const HELLO_WAIT_MIN: Duration = Duration::from_millis(500);
/// The round trips that are added to [`HELLO_WAIT_MIN`]. They cover a TLS handshake.
const HELLO_ROUND_TRIPS: u32 = 4;

/// A phase of a leave, with the driver's action in it. A leave goes through all of them, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Phase {
    /// No leave has begun.
    Serving,
    /// [`Drain::leave`] enters it. Tell the node's tasks. Peers see no change yet.
    Begun,
    /// Announce the leave, go away on every connection, and refuse new calls.
    Announced,
    /// Let the guards act that have waited for the handlers.
    HandlersEnded,
    /// Let the last guards act, even if a late one is still held.
    GuardsEnded,
    /// Stop waiting for guards. The node can still call, until [`Drain::finish`].
    WorkEnded,
    /// Hold back the node's own new calls and messages.
    Drained,
    /// Accept no connection. Whenever no call is open, go away on every connection and cancel the
    /// idle downloads, which are its calls without a deadline that only read chunks.
    Closing,
    /// Report that the leave is complete.
    Left,
}

/// The waits of a leave that the user's guards prolong at present.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Guards {
    /// Whether a guard delays the announcement.
    pub before_announcement: bool,
    /// Whether a guard counts like an open handler.
    pub with_handlers: bool,
    /// Whether a guard acts after the handlers.
    pub after_handlers: bool,
    /// Whether a guard acts after those. No time is reserved for it.
    pub late: bool,
    /// Whether a guard acts after the handlers, and also waits for the late guards.
    pub last: bool,
}

/// How far a node's connections have closed. Accepted ones without a hello do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Connections {
    /// No connection has anything left to do.
    #[default]
    Finished,
    /// Some connection waits for its peer's hello or `GoAway`, and none is busy.
    AwaitingPeers,
    /// Some connection has an open stream, unwritten bytes, or a close in progress.
    Busy,
}

/// A driver's report of everything that a leave can wait for. The default is an idle node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenWork {
    /// The guards that are held.
    pub guards: Guards,
    /// Whether an accepted call or one-way message has not been handled to its end. Only
    /// [`Phase::Announced`] reads it, and ignores the fields below while it is set.
    pub has_handlers: bool,
    /// Whether a unary call of the node to itself is open that began before the announcement. It
    /// counts as a handler only while the drain [awaits such calls](Drain::awaits_own_calls).
    pub has_own_calls: bool,
    /// Whether a call or message is open in either direction, other than the node's downloads.
    /// It is read from [`Phase::Drained`] on, where the fields below are ignored while it is set.
    pub has_calls: bool,
    /// The state of the connections.
    pub connections: Connections,
    /// When bytes last came from any peer whose `GoAway` is awaited, if there is such a peer.
    pub awaited_peers_heard_at: Option<Instant>,
    /// When the latest connection was accepted whose peer has sent no hello.
    pub awaits_hello_since: Option<Instant>,
    /// The longest round trip to a member.
    pub round_trip_max: Duration,
    /// Whether no member answers the node, so that it need not wait for any (§4.11.7).
    pub is_cut_off: bool,
}

/// The state machine of a node's leave.
///
/// The driver calls [`poll_phase`](Self::poll_phase) until that returns `None`, and acts on each
/// phase. It does so again after any other input, whenever the open work changes, and at
/// [`poll_timeout`](Self::poll_timeout).
///
/// ```
/// use chinwag_core::__driver::drain::{Drain, OpenWork, Phase};
/// use chinwag_core::{rpc::Config, time::Instant};
///
/// let mut drain = Drain::new(&Config::default());
/// let now = Instant::ZERO;
/// let mut work = OpenWork::default();
/// work.has_handlers = true;
/// drain.leave(now);
/// assert_eq!(drain.poll_phase(now, &work), Some(Phase::Announced));
/// drain.handle_acknowledged();
/// assert_eq!(drain.poll_phase(now, &work), None);
/// assert_eq!(drain.poll_timeout(), drain.deadline());
///
/// work.has_handlers = false;
/// drain.finish();
/// while drain.poll_phase(now, &work).is_some() {}
/// assert_eq!(drain.phase(), Phase::Left);
/// ```
#[derive(Clone, Debug)]
pub struct Drain {
    timeout: Duration,
    /// How long the peers may send nothing before the leave stops waiting for their `GoAway`s.
    silence_max: Duration,
    phase: Phase,
    begun_at: Instant,
    announced_at: Instant,
    /// The end of the present phase, if the open work stays as it was last reported.
    phase_ends_at: Option<Instant>,
    may_finish: bool,
    is_evicted: bool,
    is_acknowledged: bool,
}

impl Drain {
    /// Returns the machine of a node that serves.
    pub fn new(config: &Config) -> Self {
        Self {
            timeout: config.drain_timeout,
            silence_max: config.keepalive_calls,
            phase: Phase::Serving,
            begun_at: Instant::ZERO,
            announced_at: Instant::ZERO,
            phase_ends_at: None,
            may_finish: false,
            is_evicted: false,
            is_acknowledged: false,
        }
    }

    /// Enters [`Phase::Begun`], unless a leave has begun.
    pub fn leave(&mut self, now: Instant) {
        if self.phase == Phase::Serving {
            self.phase = Phase::Begun;
            self.begun_at = now;
        }
    }

    /// Lets the leave go on from [`Phase::WorkEnded`], because the user waits for its end.
    pub fn finish(&mut self) {
        self.may_finish = true;
    }

    /// Handles [`Event::Evicted`](crate::membership::Event::Evicted). It begins a leave too, which
    /// waits for no guard.
    pub fn handle_evicted(&mut self, now: Instant) {
        self.is_evicted = true;
        self.leave(now);
    }

    /// Handles [`Event::LeaveCompleted`](crate::membership::Event::LeaveCompleted). No leave is
    /// complete without it, even after the deadline.
    pub fn handle_acknowledged(&mut self) {
        self.is_acknowledged = true;
    }

    /// Enters the next phase and returns it, if the present one is over. Acting on a phase changes
    /// the open work, so report that anew for each call.
    pub fn poll_phase(&mut self, now: Instant, work: &OpenWork) -> Option<Phase> {
        self.phase_ends_at = None;
        let deadline = self.deadline()?;
        let (next, wait) = self.next_phase(work, deadline)?;

        // An evicted node does not wait for its work, only for its connections to close.
        let may_wait = !self.is_evicted || next > Phase::WorkEnded;
        if may_wait {
            self.phase_ends_at = wait.map(|until| until.min(deadline)).filter(|until| now < *until);
        }
        if self.phase_ends_at.is_some() {
            return None;
        }

        if next == Phase::Announced {
            self.announced_at = now;
        }
        self.phase = next;
        Some(next)
    }

    /// Returns the next phase, and the time until which `work` delays it. Returns `None` if time
    /// alone cannot end the present phase.
    fn next_phase(&self, work: &OpenWork, deadline: Instant) -> Option<(Phase, Option<Instant>)> {
        let Guards { before_announcement, with_handlers, after_handlers, late, last } = work.guards;
        let has_guards_before_last = with_handlers || after_handlers || late;

        Some(match self.phase {
            Phase::Begun => {
                (Phase::Announced, before_announcement.then(|| self.begun_at + GUARD_WAIT_MAX))
            }
            Phase::Announced => (Phase::HandlersEnded, self.awaits_handlers_until(work, deadline)),
            // The last guards wait for all others, but keep the reserved time for their own work.
            Phase::HandlersEnded => {
                (Phase::GuardsEnded, has_guards_before_last.then(|| deadline - self.reserved()))
            }
            Phase::GuardsEnded => {
                let has_guards = has_guards_before_last || last;
                (Phase::WorkEnded, has_guards.then_some(deadline))
            }
            Phase::WorkEnded if self.may_finish => (Phase::Drained, None),
            Phase::Drained => (Phase::Closing, work.has_calls.then_some(deadline)),
            Phase::Closing if self.is_acknowledged => {
                (Phase::Left, self.awaits_connections_until(work, deadline))
            }
            // Only `leave` ends `Serving`, only `finish` ends `WorkEnded`, and `Closing` needs
            // `handle_acknowledged`.
            Phase::Serving | Phase::WorkEnded | Phase::Closing | Phase::Left => return None,
        })
    }

    /// Returns the last part of `drain_timeout`, which is kept for guards that act after the
    /// handlers.
    fn reserved(&self) -> Duration {
        AFTER_HANDLERS_TIME.min(self.timeout / 4)
    }

    /// Returns until when the leave waits for handlers, or `None` if none is open or can begin.
    fn awaits_handlers_until(&self, work: &OpenWork, deadline: Instant) -> Option<Instant> {
        let needs_reserve = work.guards.after_handlers || work.guards.last;
        let latest = if needs_reserve { deadline - self.reserved() } else { deadline };
        if work.has_handlers || work.guards.with_handlers || !self.is_acknowledged {
            return Some(latest);
        }

        // Wait for each peer's `GoAway`, because the peer can send new requests until then.
        let peers = work.awaited_peers_heard_at.and(self.awaits_peers_until(work));
        let own_calls = work.has_own_calls.then(|| self.own_calls_end_at());
        peers.max(own_calls).map(|until| until.min(latest))
    }

    fn own_calls_end_at(&self) -> Instant {
        self.announced_at + self.timeout / OWN_CALLS_SHARE
    }

    /// Returns whether the node's unary calls to itself count as handlers at `now`. They do until a
    /// third of `drain_timeout` after the announcement, and then delay only [`Phase::Closing`].
    pub fn awaits_own_calls(&self, now: Instant) -> bool {
        self.phase < Phase::Announced || now < self.own_calls_end_at()
    }

    /// Returns until when the leave waits for its connections to close, or `None` if it need not.
    fn awaits_connections_until(&self, work: &OpenWork, deadline: Instant) -> Option<Instant> {
        let connections = match work.connections {
            _ if work.has_calls => Some(deadline),
            Connections::Busy => Some(deadline),
            Connections::AwaitingPeers => self.awaits_peers_until(work),
            Connections::Finished => None,
        };

        // The peer of an accepted connection may already be sending, although its hello has not
        // arrived yet.
        let round_trips = work.round_trip_max.saturating_mul(HELLO_ROUND_TRIPS);
        let silent_since = if work.is_cut_off { None } else { work.awaits_hello_since };
        connections.max(silent_since.map(|at| at + HELLO_WAIT_MIN + round_trips))
    }

    /// Returns when the peers have been silent for so long that the leave stops waiting for them.
    /// Returns `None` if the node is cut off, and so waits for no peer.
    fn awaits_peers_until(&self, work: &OpenWork) -> Option<Instant> {
        let heard_at = work.awaited_peers_heard_at.unwrap_or(self.announced_at);
        (!work.is_cut_off).then(|| heard_at.max(self.announced_at) + self.silence_max)
    }

    /// Returns when the present phase ends, if nothing has changed since the last
    /// [`poll_phase`](Self::poll_phase).
    pub const fn poll_timeout(&self) -> Option<Instant> {
        self.phase_ends_at
    }

    /// Returns the present phase.
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the end of [`Config::drain_timeout`], or `None` if no leave has begun.
    pub fn deadline(&self) -> Option<Instant> {
        (self.phase >= Phase::Begun).then(|| self.begun_at + self.timeout)
    }
}
