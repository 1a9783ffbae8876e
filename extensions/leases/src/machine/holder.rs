//! [`Holder`]: the state machine that requests slots from the voters and renews their leases.

use std::collections::VecDeque;

use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::{Instant, Now};

use super::line::Line;
use super::slot::{Common, Slot};
use super::tenure::{Phase, Reply, Tenure};
use super::{Answer, Ask, Event, Term, Ticket, majority, shortened};

/// The state machine that acquires and renews one node's leases on the slots of one name.
///
/// Call [`Holder::handle_timeout`] after any other input, and at the time that
/// [`Holder::poll_timeout`] returns. Then take the events, and send each voter the requests that
/// [`Holder::poll_asks`] returns. Voters are numbered from 0.
#[derive(Debug)]
pub struct Holder {
    slots: Vec<Slot>,
    common: Common,
    /// The time of the last [`Holder::handle_timeout`].
    advanced: Instant,
    is_stalled: bool,
}

impl Holder {
    /// Returns a holder of `count` slots that does not compete yet.
    pub fn new(term: Term, voters: usize, count: u32, seed: u64) -> Self {
        let common = Common {
            term,
            rng: Rng::new(seed),
            lines: (0..voters).map(|_| Line::default()).collect(),
            events: VecDeque::new(),
            is_competing: false,
            pause_until: Instant::ZERO,
        };
        let slots = (0..count).map(|_| Slot::default()).collect();
        Self { slots, common, advanced: Instant::ZERO, is_stalled: false }
    }

    /// Starts or continues competing, and sets the slots to request: the slot numbers for which
    /// `is_first_owner` returns `true`.
    pub fn compete(&mut self, mut is_first_owner: impl FnMut(u32) -> bool) {
        self.common.is_competing = true;
        (0..).zip(&mut self.slots).for_each(|(at, slot)| slot.is_wanted = is_first_owner(at));
    }

    /// Stops requesting slots. The next `handle_timeout` marks all held leases as ending.
    pub fn withdraw(&mut self) {
        self.compete(|_| false);
        (self.common.is_competing, self.is_stalled) = (false, false);
    }

    /// Starts to take over the slot of the previous holder's lease `before`, and keeps trying for a
    /// quarter of the term (rule 8). Returns `false` if the slot does not exist, or if this node
    /// already holds it or is taking it over.
    pub fn inherit(&mut self, now: Instant, before: Ticket) -> bool {
        let Some(slot) = self.slots.get_mut(before.slot as usize) else { return false };
        if slot.heir_of.is_some() || slot.leases.iter().any(|it| it.phase != Phase::Passing) {
            return false;
        }
        slot.undo(now, &mut self.common);
        (slot.heir_of, slot.ask_at) = (Some((before, now + self.common.term.window() * 2)), now);
        true
    }

    /// Stops holding a lease, but keeps renewing it until [`Holder::release`], so that the slot
    /// stays reserved for the next holder.
    pub fn pass(&mut self, ticket: Ticket) {
        let leases = self.slots[ticket.slot as usize].leases.iter_mut();
        leases.filter(|it| it.ticket == ticket).for_each(|it| it.phase = Phase::Passing);
    }

    /// Gives an ending lease [`Term::ending_max`] from now, unless it has lapsed.
    pub fn extend(&mut self, now: Instant, ticket: Ticket) {
        let leases = self.slots[ticket.slot as usize].leases.iter_mut();
        for lease in leases.filter(|it| it.ticket == ticket && now < it.until) {
            if let Phase::Ending(at) = &mut lease.phase {
                *at = now + self.common.term.ending_max();
            }
        }
    }

    /// Removes a lease, and queues its release for all voters. Does nothing if it is already
    /// removed.
    pub fn release(&mut self, now: Instant, ticket: Ticket) {
        let slot = &mut self.slots[ticket.slot as usize];
        if let Some(at) = slot.leases.iter().position(|it| it.ticket == ticket) {
            slot.leases.remove(at);
            self.common.ask_all(Ask::Release, ticket); // rule 4
            if slot.heir_of.is_none() {
                slot.ask_at = self.common.pause(now);
            }
        }
    }

    /// Applies the reply of `voter` to the last message sent to it, which can win or extend leases.
    /// `answer` is `None` if the call has failed.
    pub fn handle_answer(&mut self, now: Instant, voter: usize, answer: Option<&Answer>) {
        let Common { term, lines, events, .. } = &mut self.common;
        let Some((sent, asks)) = lines[voter].sent.take() else { return };
        let answer = answer.filter(|answer| answer.verdicts.len() == asks.len());
        let prompt = answer.filter(|_| now < sent + shortened(term.window()));
        lines[voter].is_ready = prompt.is_some_and(|answer| answer.is_ready);
        lines[voter].silent_since.take_if(|_| prompt.is_some());
        for (at, (ask, ticket)) in asks.into_iter().enumerate() {
            let slot = &mut self.slots[ticket.slot as usize];
            let mut tenures = slot.leases.iter_mut().chain(&mut slot.attempt);
            let tenure = tenures.find(|it| it.ticket == ticket);
            let (Some(tenure), Ask::Renew | Ask::Attempt | Ask::Inherit(_)) = (tenure, ask) else {
                continue;
            };
            let reply = answer.map_or(Reply::Lost, |answer| Reply::Said(answer.verdicts[at]));
            tenure.count(now, *term, (voter, sent), reply);
            if let Some(lease) = slot.attempt.take_if(|it| it.phase == Phase::Held) {
                slot.leases.push(lease);
                let is_heir = slot.heir_of.take().is_some();
                events.push_back(if is_heir {
                    Event::Inherited(ticket)
                } else {
                    Event::Won(ticket)
                });
            }
        }
    }

    /// Advances every slot to `now`, which can start attempts and end leases. Also updates whether
    /// this node is stalled (cut off from a majority of the voters).
    pub fn handle_timeout(&mut self, now: Now) {
        self.advanced = now.mono;
        let can_move = self.has_majority(|line| line.is_ready);
        for (number, slot) in (0..).zip(&mut self.slots) {
            slot.advance(now, number, can_move, &mut self.common);
        }
        let voters = self.common.lines.len();
        let mut leases = self.slots.iter().flat_map(|slot| &slot.leases);
        self.is_stalled = self.common.is_competing
            && voters - self.silent_voters().count() < majority(voters)
            && leases.all(|lease| lease.phase != Phase::Held);
    }

    /// Returns the requests to send to `voter`, including renewals that are due. Returns `None` if
    /// nothing is due, or until [`Holder::handle_answer`] has completed the previous message. A
    /// node that is cut off from the voters gets an empty list, to send as a probe.
    pub fn poll_asks(&mut self, now: Instant, voter: usize) -> Option<Vec<(Ask, Ticket)>> {
        let line = &mut self.common.lines[voter];
        if line.sent.is_some() {
            return None;
        }
        let mut is_due = false;
        if now >= line.renew_at {
            is_due = self.is_stalled; // an empty message checks if the voter is reachable
            let leases = self.slots.iter().flat_map(|slot| &slot.leases);
            for lease in leases.filter(|lease| now < lease.until) {
                line.queued.entry(lease.ticket).or_insert(Ask::Renew);
                is_due = true;
            }
        }
        if is_due {
            line.renew_at = now + self.common.term.window(); // rule 3
        }
        (is_due || !line.queued.is_empty()).then(|| line.send(now))
    }

    /// Removes and returns the oldest unreported change in this node's leases, if any.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.common.events.pop_front()
    }

    /// Returns the next time at which to call [`Holder::handle_timeout`], if any.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let Common { lines, term, .. } = &self.common;
        let lines = lines.iter().flat_map(|line| [Some(line.renew_at), line.silent_at(*term)]);
        let slots = self.slots.iter().flat_map(|slot| slot.deadlines(*term));
        lines.flatten().chain(slots).filter(|at| *at > self.advanced).min()
    }

    /// Returns whether this node has reached no majority of the voters for half a term, and all its
    /// leases are ending. Other nodes should then request its slots (rule 9).
    pub fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Returns the indices of the voters that count as unreachable: for half a term, they have
    /// answered no message within an eighth of the term.
    pub fn silent_voters(&self) -> impl Iterator<Item = usize> {
        let silences = self.common.lines.iter().map(|line| line.silent_at(self.common.term));
        (0..)
            .zip(silences)
            .filter(|(_, at)| at.is_some_and(|at| at <= self.advanced))
            .map(|it| it.0)
    }

    /// Returns the unexpired lease that this node holds on `slot`, if any. A lease that is being
    /// handed over does not count.
    pub fn held(&self, now: Instant, slot: u32) -> Option<Ticket> {
        let leases = &self.slots.get(slot as usize)?.leases;
        leases.iter().find(|lease| lease.is_held(now)).map(|lease| lease.ticket)
    }

    /// Returns whether a majority's grants of this lease are unexpired, also if the lease is no
    /// longer held because it is being handed over.
    pub fn is_granted(&self, now: Instant, ticket: Ticket) -> bool {
        let is_granted = |lease: &Tenure| lease.ticket == ticket && now < lease.until;
        self.slots[ticket.slot as usize].leases.iter().any(is_granted)
    }

    /// Returns whether the lease should be given up soon, is being handed over, or has ended.
    pub fn is_ending(&self, now: Instant, ticket: Ticket) -> bool {
        let lasts = |it: &Tenure| it.ticket == ticket && it.phase == Phase::Held && now < it.until;
        !self.slots[ticket.slot as usize].leases.iter().any(lasts)
    }

    /// Returns the number of slots that this node holds, and the number that it is trying to
    /// acquire.
    pub fn counts(&self, now: Instant) -> (usize, usize) {
        let leases = self.slots.iter().flat_map(|slot| &slot.leases);
        let asking = self.slots.iter().filter(|slot| slot.is_asking());
        (leases.filter(|lease| lease.is_held(now)).count(), asking.count())
    }

    /// Returns whether this node has finished giving up its slots: it neither has nor requests a
    /// lease, and a majority of the voters has no request (such as a release) queued or in flight.
    pub fn is_settled(&self) -> bool {
        let is_free = |slot: &Slot| slot.leases.is_empty() && !slot.is_asking();
        self.slots.iter().all(is_free) && self.has_majority(Line::is_idle)
    }

    fn has_majority(&self, is_so: impl Fn(&Line) -> bool) -> bool {
        let lines = &self.common.lines;
        lines.iter().filter(|line| is_so(line)).count() >= majority(lines.len())
    }
}
