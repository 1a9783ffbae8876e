//! [`Node`]: the machines of one process, with its clocks and its open calls.

use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::time::{Instant, Now, WallTime};
use chinwag_leases::machine::{Answer, Holder, LeaseId, Quorum, Request, Voter, VoterList};

use super::{SLOTS, T, TERM, W};

/// The two clocks of a host.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    pub(super) now: Now,
    /// The rates of the monotonic clock and of the wall clock, in hundredths of true time.
    pub(super) rates: (u32, u32),
}

impl Clock {
    /// Returns clocks with these rates in percent, whose wall time is `ahead` of the true time.
    pub fn new(ahead: Duration, rate: u32, wall_rate: u32) -> Self {
        let now = Now { mono: Instant::ZERO, wall: WallTime::UNIX_EPOCH + T + ahead };
        Self { now, rates: (rate, wall_rate) }
    }

    /// Lets `time` pass. The monotonic clock of a suspended host stands still.
    pub(super) fn advance(&mut self, time: Duration, is_suspended: bool) {
        self.now.wall = self.now.wall + time * self.rates.1 / 100;
        if !is_suspended {
            self.now.mono = self.now.mono + time * self.rates.0 / 100;
        }
    }

    pub(super) fn set_back(&mut self, time: Duration) {
        self.now.wall = self.now.wall - time;
    }
}

pub(super) struct Node {
    pub(super) clock: Clock,
    pub(super) voter: Voter,
    pub(super) quorum: Quorum,
    pub(super) holder: Holder,
    pub(super) calls: Vec<Call>,
    /// The time of the next poll of the voters.
    poll_at: Instant,
    /// The leases that the program has, and has not passed on.
    pub(super) leases: Vec<LeaseId>,
    /// The leases that the program has passed on and not released, each with the time of that.
    pub(super) passed: Vec<(LeaseId, Instant)>,
    /// The lease that the holder is to inherit, for each slot.
    pub(super) heir_of: [Option<LeaseId>; SLOTS as usize],
}

/// A call to a voter that has not ended yet.
pub(super) struct Call {
    pub(super) to: usize,
    pub(super) sent: Instant,
    /// Whether the call is the node's poll of the voter, and not a message of its holder.
    is_poll: bool,
    pub(super) request: Request,
    /// The answer, once the request has reached the voter.
    pub(super) answer: Option<Answer>,
}

pub(super) fn id(host: usize) -> NodeId {
    NodeId::new(host as u64)
}

fn host(id: NodeId) -> usize {
    usize::try_from(id.get()).expect("ids are indices")
}

impl Node {
    pub(super) fn new(clock: Clock, voters: &[usize], seed: u64) -> Self {
        Self {
            clock,
            voter: Voter::new(clock.now, TERM, seed << 32),
            quorum: Quorum::new(TERM, VoterList(voters.iter().copied().map(id).collect())),
            holder: Holder::new(TERM, SLOTS, seed),
            calls: Vec::new(),
            poll_at: Instant::ZERO,
            leases: Vec::new(),
            passed: Vec::new(),
            heir_of: Default::default(),
        }
    }

    /// Advances the holder, and begins the calls that are due.
    pub(super) fn advance(&mut self) {
        let now = self.clock.now;
        self.holder.handle_timeout(now, &self.quorum);
        let call =
            |to, is_poll, request| Call { to, sent: now.mono, is_poll, request, answer: None };
        while let Some((voter, request)) = self.holder.poll_request(now, &self.quorum) {
            let is_open = self.calls.iter().any(|it| !it.is_poll && it.to == host(voter));
            assert!(!is_open, "two calls are under way");
            self.calls.push(call(host(voter), false, request));
        }
        assert!(self.holder.poll_timeout().is_none_or(|at| at > now.mono), "a deadline is past");
        if now.mono >= self.poll_at && !self.calls.iter().any(|call| call.is_poll) {
            self.poll_at = now.mono + if self.quorum.has_contact(now.mono) { T / 2 } else { W / 2 };
            for voter in self.quorum.voters() {
                let request = self.quorum.request(now.mono, voter, Vec::new());
                self.calls.push(call(host(voter), true, request));
            }
        }
    }

    /// Ends `call` with `answer`, or with a failure if that is `None`.
    pub(super) fn finish(&mut self, call: &Call, answer: Option<&Answer>) {
        let (now, voter) = (self.clock.now, id(call.to));
        if !call.is_poll {
            self.holder.handle_answer(now, &mut self.quorum, voter, answer);
        } else if let Some(answer) = answer {
            assert!(self.quorum.handle_answer(now.mono, (voter, call.sent), answer), "{answer:?}");
        }
    }
}
