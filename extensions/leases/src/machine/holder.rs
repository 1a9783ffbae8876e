//! [`Holder`]: the state machine that requests slots from the voters and renews their leases.

use std::collections::{BTreeMap, VecDeque};

use chinwag::NodeId;
use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::{Instant, Now};

use super::acquisition::{Acquisition, Phase, Response};
use super::outbox::VoterOutbox;
use super::slot::{Common, Slot};
use super::{Answer, Ask, Event, LeaseId, Quorum, Request, Term, Verdict, shortened};

/// The state machine that acquires and renews one node's leases on the slots of one name.
///
/// Call [`Holder::handle_timeout`] after any other input, and at the time that
/// [`Holder::poll_timeout`] returns. Then take the events, and send the requests that
/// [`Holder::poll_request`] returns.
#[derive(Debug)]
pub struct Holder {
    slots: Vec<Slot>,
    common: Common,
    /// The time of the last [`Holder::handle_timeout`].
    advanced: Instant,
    is_stalled: bool,
}

/// A holder's reaction to the offer of another lease's slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// The holder asks the voters. One of the events `Inherited`, `NotInherited` and `Superseded`
    /// follows.
    Begun,
    /// The holder has inherited this lease before, so the offer is a repetition.
    Done,
    /// The holder has had a later lease of the slot.
    Superseded,
    /// The holder still uses the slot or is taking it over, or the slot does not exist.
    Busy,
}

impl Holder {
    /// Returns a holder of `count` slots that does not compete yet.
    pub fn new(term: Term, count: u32, seed: u64) -> Self {
        let common = Common {
            term,
            rng: Rng::new(seed),
            outboxes: BTreeMap::new(),
            events: VecDeque::new(),
            is_competing: false,
            pause_until: Instant::ZERO,
        };
        let slots = (0..count).map(|_| Slot::default()).collect();
        Self { slots, common, advanced: Instant::ZERO, is_stalled: false }
    }

    /// Starts or continues competing, and sets the slots to request: the slot numbers for which
    /// `is_first_owner` returns `true`. This ends no lease: see [`Holder::vacate`].
    pub fn compete(&mut self, mut is_first_owner: impl FnMut(u32) -> bool) {
        self.common.is_competing = true;
        for (number, slot) in (0..).zip(&mut self.slots) {
            slot.want(is_first_owner(number));
        }
    }

    /// Stops requesting slots. The next `handle_timeout` marks all held leases as ending.
    pub fn withdraw(&mut self) {
        self.compete(|_| false);
        self.common.is_competing = false;
        self.is_stalled = false;
    }

    /// Returns the slots on which this node has a healthy lease, but is not the first owner.
    pub fn misplaced(&mut self, now: Instant) -> Vec<u32> {
        let leases = self.slots.iter_mut().filter_map(|slot| slot.misplaced(now));
        leases.map(|lease| lease.lease_id.slot).collect()
    }

    /// Marks the lease on `slot` as ending, if it is [misplaced](Holder::misplaced). Call it once
    /// the first owner has said that it is stable (rule 7).
    pub fn vacate(&mut self, now: Instant, slot: u32) {
        if let Some(lease) = self.slots[slot as usize].misplaced(now) {
            self.common.end(now, lease);
        }
    }

    /// Starts to take over the slot of the previous holder's lease `before`, and keeps trying for a
    /// quarter of the term (rule 8).
    pub fn inherit(&mut self, now: Instant, before: LeaseId) -> Takeover {
        let Some(slot) = self.slots.get_mut(before.slot as usize) else { return Takeover::Busy };

        let (latest_token, inherited_from) = slot.latest;
        if inherited_from == Some(before) {
            return Takeover::Done;
        }
        if latest_token > before.token {
            return Takeover::Superseded;
        }

        // An unread event about the last offer would be mistaken for the outcome of this one.
        let outcomes = [Event::Superseded(before.slot), Event::NotInherited(before.slot)];
        let is_unread = self.common.events.iter().any(|event| outcomes.contains(event));
        if is_unread || slot.heir_of.is_some() || !slot.leases.iter().all(Acquisition::is_passed) {
            return Takeover::Busy;
        }

        slot.undo(now, &mut self.common);
        slot.heir_of = Some((before, now + self.common.term.window() * 2));
        slot.ask_at = now;
        Takeover::Begun
    }

    /// Stops holding a lease, but keeps renewing it, so that the slot stays reserved for the next
    /// holder.
    pub fn pass(&mut self, lease_id: LeaseId) {
        if let Some(lease) = self.lease(lease_id) {
            lease.phase = Phase::Reserved;
        }
    }

    /// Stops renewing a lease that was passed, but does not release it. An heir can still inherit
    /// it, until a stable node wins the slot.
    pub fn unreserve(&mut self, lease_id: LeaseId) {
        if let Some(lease) = self.lease(lease_id) {
            lease.phase = Phase::Unreserved;
        }
    }

    /// Keeps the present lease on `slot` from being misplaced before `until`.
    pub fn keep(&mut self, slot: u32, until: Instant) {
        self.slots[slot as usize].leases.iter_mut().for_each(|lease| lease.stays_until = until);
    }

    /// Gives each ending lease for which `is_used` returns `true` at least a window from now.
    pub fn extend(&mut self, now: Instant, is_used: impl Fn(LeaseId) -> bool) {
        for lease in self.slots.iter_mut().flat_map(|slot| &mut slot.leases) {
            if is_used(lease.lease_id) {
                lease.extend_ending(now + self.common.term.window());
            }
        }
    }

    /// Keeps an ending lease from becoming overdue before `until`.
    pub fn extend_until(&mut self, lease_id: LeaseId, until: Instant) {
        if let Some(lease) = self.lease(lease_id) {
            lease.extend_ending(until);
        }
    }

    /// Removes a lease, and queues its release for all voters. Does nothing if it is already
    /// removed.
    pub fn release(&mut self, now: Instant, lease_id: LeaseId) {
        let slot = &mut self.slots[lease_id.slot as usize];
        if let Some(at) = slot.leases.iter().position(|lease| lease.lease_id == lease_id) {
            slot.leases.remove(at);
            self.common.release(lease_id); // rule 4
            if slot.heir_of.is_none() {
                slot.ask_at = self.common.pause(now);
            }
        }
    }

    /// Applies the reply of `voter` to the last message sent to it, which can win or extend leases.
    /// `answer` is `None` if the call has failed.
    pub fn handle_answer(
        &mut self,
        now: Now,
        quorum: &mut Quorum,
        voter: NodeId,
        answer: Option<&Answer>,
    ) {
        let term = self.common.term;
        let Some(outbox) = self.common.outboxes.get_mut(&voter) else { return };
        let Some((sent, asks)) = outbox.sent.take() else { return };

        // The answer's lists come into force before its grants are counted (rule 12).
        let is_valid = answer.is_some_and(|answer| {
            answer.verdicts.len() == asks.len()
                && quorum.handle_answer(now.mono, (voter, sent.mono), answer)
        });
        let answer = if is_valid { answer } else { None };

        // An invalid answer counts as a failed call, and a late one does not end a silence.
        outbox.is_failing = answer.is_none();
        if outbox.is_failing {
            outbox.repeat_undos(&asks);
        } else if now.mono < sent.mono + shortened(term.window()) {
            outbox.silent_since = None;
        }

        for (at, (ask, lease_id)) in asks.into_iter().enumerate() {
            let slot = &mut self.slots[lease_id.slot as usize];
            let mut all = slot.leases.iter_mut().chain(&mut slot.attempt);
            let Some(acquisition) = all.find(|it| it.lease_id == lease_id) else {
                continue;
            };
            if matches!(ask, Ask::Undo | Ask::Release) {
                continue;
            }

            let reply = answer.map_or(Response::Lost, |answer| Response::Said(answer.verdicts[at]));
            acquisition.count(now, (term, quorum), (voter, sent), reply);
            self.conclude(now.mono, lease_id, reply);
        }
    }

    /// Acts on a counted `reply`, if `lease_id` is the present attempt of its slot.
    fn conclude(&mut self, now: Instant, lease_id: LeaseId, reply: Response) {
        let slot = &mut self.slots[lease_id.slot as usize];
        if slot.attempt.as_ref().is_none_or(|attempt| attempt.lease_id != lease_id) {
            return;
        }

        // An attempt that a quorum has granted in time becomes a lease (rule 1).
        if let Some(lease) = slot.attempt.take_if(|attempt| attempt.phase == Phase::Held) {
            let before = slot.heir_of.take().map(|(before, _)| before);
            slot.leases.push(lease);
            slot.latest = (lease_id.token, before);

            let event =
                if before.is_some() { Event::Inherited(lease_id) } else { Event::Won(lease_id) };
            self.common.events.push_back(event);
            return;
        }

        match reply {
            Response::Said(Verdict::HeldBy(holder)) => slot.held_by = Some(holder),
            // A later lease has begun, so no further attempt can inherit the offered one (rule 8).
            Response::Said(Verdict::Superseded) if slot.heir_of.is_some() => {
                slot.heir_of = None;
                slot.undo(now, &mut self.common);
                self.common.events.push_back(Event::Superseded(lease_id.slot));
            }
            _ => {}
        }
    }

    /// Advances every slot to `now`, which can start attempts and end leases. Also updates whether
    /// this node is stalled (cut off from a quorum).
    pub fn handle_timeout(&mut self, now: Now, quorum: &Quorum) {
        self.advanced = now.mono;

        let outboxes = &mut self.common.outboxes;
        // An outbox stays until its call has ended, or a later call could get its answer.
        outboxes.retain(|id, it| it.sent.is_some() || quorum.voters().any(|voter| voter == *id));
        for voter in quorum.voters() {
            outboxes.entry(voter).or_default();
        }

        for (number, slot) in (0..).zip(&mut self.slots) {
            slot.advance(now, number, quorum, &mut self.common);
        }

        // A node is not stalled while it still has a healthy lease (rule 11).
        let Common { outboxes, term, is_competing, .. } = &self.common;
        let answers = |id| outboxes[&id].silent_at(*term).is_none_or(|at| now.mono < at);
        let mut leases = self.slots.iter().flat_map(|slot| &slot.leases);
        self.is_stalled = *is_competing
            && !quorum.agreed(answers)
            && leases.all(|lease| lease.phase != Phase::Held);
    }

    /// Returns the next message to send, with its voter, and includes the renewals that are due. A
    /// voter gets no other message until [`Holder::handle_answer`] has completed this one.
    pub fn poll_request(&mut self, now: Now, quorum: &Quorum) -> Option<(NodeId, Request)> {
        for (voter, outbox) in &mut self.common.outboxes {
            if outbox.sent.is_some() {
                continue;
            }

            let mut is_due = false;
            if now.mono >= outbox.renew_at {
                let has_renewals = queue_renewals(now, &mut self.slots, outbox);
                // Even an empty message shows whether a silent voter is back.
                is_due = has_renewals || outbox.silent_since.is_some();
            }
            if is_due {
                outbox.renew_at = now.mono + self.common.term.window(); // rule 3
            }

            // Other requests go out at once, but a failing voter gets one message per window.
            if is_due || (!outbox.queued.is_empty() && !outbox.is_failing) {
                let asks = outbox.send(now);
                return Some((*voter, quorum.request(now.mono, *voter, asks)));
            }
        }

        None
    }

    /// Removes and returns the oldest unreported change in this node's leases, if any.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.common.events.pop_front()
    }

    /// Returns the next time at which to call [`Holder::handle_timeout`], if any.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let Common { outboxes, term, .. } = &self.common;
        let outboxes =
            outboxes.values().flat_map(|outbox| [Some(outbox.renew_at), outbox.silent_at(*term)]);
        let slots = self.slots.iter().flat_map(|slot| slot.deadlines(*term));
        outboxes.flatten().chain(slots).filter(|at| *at > self.advanced).min()
    }

    /// Returns whether this node has reached no quorum for half a term, and all its leases are
    /// ending. Other nodes should then request its slots (rule 11).
    pub fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Returns the unexpired lease that this node holds on `slot`, if any. A lease that is being
    /// handed over does not count.
    pub fn held(&mut self, now: Now, slot: u32) -> Option<LeaseId> {
        let slot = self.slots.get_mut(slot as usize)?;
        let lease = slot.leases.iter_mut().find(|acquisition| !acquisition.is_passed())?;
        lease.lasts(now).then_some(lease.lease_id)
    }

    /// Returns whether `slot` is reserved for a hand-over by this node.
    pub fn is_reserved(&self, slot: u32) -> bool {
        self.slots[slot as usize].leases.iter().any(|lease| lease.phase == Phase::Reserved)
    }

    /// Returns the node that holds `slot` according to a voter, if this node requests it in vain.
    pub fn held_by(&self, slot: u32) -> Option<NodeId> {
        self.slots.get(slot as usize)?.held_by
    }

    /// Returns whether the lease should be given up soon, is being handed over, or has ended.
    pub fn is_ending(&mut self, now: Now, lease_id: LeaseId) -> bool {
        !self.lease(lease_id).is_some_and(|lease| lease.phase == Phase::Held && lease.lasts(now))
    }

    /// Returns the number of slots that this node held at the last [`Holder::handle_timeout`], and
    /// the number that it is trying to acquire.
    pub fn counts(&self) -> (usize, usize) {
        let leases = self.slots.iter().flat_map(|slot| &slot.leases);
        let held = leases.filter(|lease| !lease.is_passed() && !lease.has_lapsed).count();
        let asking = self.slots.iter().filter(|slot| slot.is_asking()).count();
        (held, asking)
    }

    /// Returns whether this node has a lease that it has not given up.
    pub fn has_leases(&self) -> bool {
        self.slots.iter().any(|slot| !slot.leases.is_empty())
    }

    /// Returns whether this node has finished giving up its slots: it neither has nor requests a
    /// lease, and it waits for no quorum to answer a request, such as a release.
    pub fn is_settled(&self, quorum: &Quorum) -> bool {
        !self.has_leases()
            && !self.slots.iter().any(Slot::is_asking)
            && quorum.agreed(|id| self.common.outboxes.get(&id).is_none_or(VoterOutbox::is_done))
    }

    fn lease(&mut self, lease_id: LeaseId) -> Option<&mut Acquisition> {
        let slot = &mut self.slots[lease_id.slot as usize];
        slot.leases.iter_mut().find(|lease| lease.lease_id == lease_id)
    }
}

/// Queues a renewal in `outbox` for each lease of `slots` that is still renewed. Returns whether
/// there is such a lease.
fn queue_renewals(now: Now, slots: &mut [Slot], outbox: &mut VoterOutbox) -> bool {
    let mut has_renewals = false;
    for lease in slots.iter_mut().flat_map(|slot| &mut slot.leases) {
        if lease.phase != Phase::Unreserved && lease.lasts(now) {
            let ask = if lease.is_passed() { Ask::Reserve } else { Ask::Renew };
            outbox.queued.entry(lease.lease_id).or_insert(ask);
            has_renewals = true;
        }
    }
    has_renewals
}
