//! [`SendScheduler`]: schedules stream chunks and large bodies so that they do not delay small
//! messages (`docs/protocol.md` §5.10), and so that background calls yield to others (§5.16).
//!
//! ```text
//!   messages --> flow of their call --> ring: turns --> frame buffer, at the next write
//!                                        |  ^   ^
//!                      no credit: parked -  |   - no lane: queued
//! ```
//!
//! A [`Flow`] is the send queue of one call or mailbox. The flows of each [`Priority`] are served
//! round-robin. In one *turn*, a flow sends one fragment, or as many whole messages as fit into a
//! fragment's length. If only very long messages are queued, a turn fills the write, so that the
//! peer reads less often.
//!
//! A *lane* is one of a few numbered slots for messages that are sent in fragments.
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

mod background_share;
mod flow;
mod lanes;
mod late;
mod message;
mod outgoing;
mod rotation;
mod turn;

use hashbrown::HashTable;

use crate::rpc::flow::credit::{Outflow, TakenBack};
use crate::rpc::types::config::Config;
use crate::rpc::types::priority::{ByPriority, Priority};
use crate::rpc::types::trash::Trash;
use crate::rpc::wire::message::Message;
use crate::slots::Slots;
use crate::time::Instant;
use background_share::BackgroundShare;
use flow::{Flow, Key, UnderWay};
use lanes::Lanes;
pub(crate) use message::Owner;
use message::hash;
pub(crate) use outgoing::Outgoing;
use rotation::Rotation;

/// The chunks and large messages of one connection that wait for the socket.
#[derive(Debug, Default)]
pub(crate) struct SendScheduler {
    flows: Slots<Flow>,
    /// Indexes into `flows`, to find the flow of a call or mailbox by its hash.
    index: HashTable<u32>,
    rotations: ByPriority<Rotation>,
    background_share: BackgroundShare,
    lanes: Lanes,
    turn_len: usize,
    outbound_len_max: usize,
    /// The serial number of the newest flow.
    serial: u32,
    /// The offset in the outgoing byte stream at which a flow last sent, or became ready while no
    /// other was. It shows how long small messages have delayed the flows.
    turned_at: u64,
    /// The credit that the peer has granted for large responses.
    answers: Outflow,
    /// The number of the peer's calls that have a response or chunk queued.
    inbound_count: u32,
}

impl SendScheduler {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            lanes: Lanes::new(config.interleaved_max),
            turn_len: config.fragment_len,
            outbound_len_max: config.outbound_len_max,
            ..Self::default()
        }
    }

    /// Returns the queued bytes of all calls and mailboxes, counting bodies and frame headers.
    pub(crate) fn len(&self) -> usize {
        self.rotations.normal.queued_bytes.all + self.rotations.background.queued_bytes.all
    }

    /// Returns whether another large message of this `priority` might have to wait for a lane,
    /// because that priority has at least as many flows as lanes.
    #[inline]
    pub(crate) fn are_lanes_wanted(&self, priority: Priority) -> bool {
        self.rotations[priority].flow_count >= u32::from(self.lanes.count_of(priority))
    }

    /// Returns the queued bytes of this `priority` that wait for the socket: all but the responses
    /// that wait for credit.
    #[inline]
    pub(crate) fn socket_len(&self, priority: Priority) -> usize {
        let queued_bytes = &self.rotations[priority].queued_bytes;
        queued_bytes.all - queued_bytes.parked
    }

    /// Returns the queued bytes of all responses.
    #[inline]
    pub(crate) fn answers_len(&self) -> usize {
        self.answers_len_of(Priority::Normal) + self.answers_len_of(Priority::Background)
    }

    /// Returns the queued bytes of the responses of this `priority`.
    #[inline]
    pub(crate) fn answers_len_of(&self, priority: Priority) -> usize {
        self.rotations[priority].queued_bytes.answers
    }

    /// Returns the number of the peer's calls that have a response or chunk queued.
    pub(crate) fn inbound_count(&self) -> u32 {
        self.inbound_count
    }

    /// Returns the number of flows that are ready to send. It may include removed ones.
    pub(crate) fn ready_count(&self) -> u32 {
        let count = self.rotations.normal.ring.len() + self.rotations.background.ring.len();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Returns whether any queued data, or the abort of a partly sent message, may be ready to
    /// send.
    #[inline]
    pub(crate) fn is_ready(&self) -> bool {
        self.lanes.has_aborts() || (!self.index.is_empty() && self.has_ready_flow())
    }

    fn has_ready_flow(&self) -> bool {
        self.has_ready_flow_of(Priority::Normal) || self.has_ready_flow_of(Priority::Background)
    }

    #[inline]
    fn has_ready_flow_of(&self, priority: Priority) -> bool {
        self.rotations[priority].is_ready(&self.flows, &self.lanes)
    }

    /// Returns whether `owner` has any queued messages.
    #[inline]
    pub(crate) fn has(&self, owner: Owner) -> bool {
        !self.index.is_empty() && self.find(owner).is_some()
    }

    /// Returns whether the request of this call is still queued, wholly or in part.
    pub(crate) fn has_request(&self, owner: Owner) -> bool {
        self.find(owner).is_some_and(|at| self.flow(at).has_request())
    }

    /// Returns whether any request or one-way message is still queued, wholly or in part.
    pub(crate) fn has_new_calls(&self) -> bool {
        self.flows.iter().any(Flow::has_new_call)
    }

    /// Returns whether queued chunks or large bodies must be sent next, because three fragment
    /// lengths of small messages have overtaken them (§5.10.6). `position` is the frame buffer's
    /// current offset.
    #[inline]
    pub(crate) fn is_overdue(&self, position: u64) -> bool {
        self.is_ready() && position - self.turned_at >= 3 * self.turn_len as u64
    }

    /// Appends `message` to the flow of `owner`, creating it with `priority` if needed. `position`
    /// is the frame buffer's current offset.
    fn push(
        &mut self,
        now: Instant,
        owner: Owner,
        priority: Priority,
        message: Message,
        position: u64,
    ) {
        if !self.is_ready() {
            self.turned_at = position;
        }

        if let Some(at) = self.find(owner) {
            // The flow's own priority counts: a faulty peer may reuse the id of a call whose
            // response is still queued.
            let priority = self.flow(at).priority;
            self.rotations[priority].queued_bytes.add(&message, message.len());
            self.flow_mut(at).queue.push_back(message);
            return;
        }

        let rotation = &mut self.rotations[priority];
        rotation.queued_bytes.add(&message, message.len());
        rotation.flow_count += 1;
        self.inbound_count += u32::from(matches!(owner, Owner::Inbound(_)));

        self.serial = self.serial.wrapping_add(1);
        let at = self.flows.insert(Flow::new(now, owner, priority, self.serial, message));
        rotation.ring.push_back(Key { at, serial: self.serial });

        let flows = &self.flows;
        let hash_of = |&at: &u32| flows.get(at as usize).map_or(0, |flow| hash(flow.owner));
        self.index.insert_unique(hash(owner), at, hash_of);
    }

    /// Sets the initial credit for large responses to the `window` bytes from the peer's hello.
    pub(crate) fn open_answers(&mut self, window: u32) {
        self.answers = Outflow::new(window);
    }

    /// Raises the cumulative credit for large responses to `total` bytes, and reschedules the
    /// responses that waited for it. Fails if `total` is lower than before.
    pub(crate) fn grant_answers(&mut self, total: u64) -> Result<(), &'static str> {
        self.answers.raise(total).map_err(|TakenBack| TakenBack::RULE)?;

        self.unpark(Priority::Normal);
        self.unpark(Priority::Background);
        Ok(())
    }

    fn unpark(&mut self, priority: Priority) {
        for key in core::mem::take(&mut self.rotations[priority].parked) {
            if key.flow(&self.flows).is_some() {
                self.flow_mut(key.at).is_parked = false;
                self.rotations[priority].ring.push_back(key);
            }
        }
        self.rotations[priority].queued_bytes.parked = 0;
    }

    /// Records that the call `owner` is given up, in case its request or response is still queued.
    pub(crate) fn handle_given_up(&mut self, now: Instant, owner: Owner) {
        let Some(at) = self.find(owner) else { return };
        let &Flow { priority, since, .. } = self.flow(at);
        if let Some(since) = since {
            self.rotations[priority].late.handle_given_up(now.since(since));
        }
    }

    /// Discards the queued messages of an ended call, and aborts a partly sent one (§5.10.8). Their
    /// buffers go to `trash`, to be dropped outside locks. Returns whether the call's request was
    /// not completely sent.
    pub(crate) fn drop_call(&mut self, owner: Owner, trash: &mut Trash) -> bool {
        let Some(at) = self.find(owner) else { return false };
        let flow = self.flow(at);
        let has_request = flow.has_request();

        if let Some(UnderWay { lane, .. }) = flow.under_way {
            self.lanes.abort(lane);
        }
        self.remove(at, trash);
        has_request
    }

    /// Resets the scheduler, and moves the buffers of all queued messages to `trash`, to be dropped
    /// outside locks.
    pub(crate) fn clear(&mut self, config: &Config, trash: &mut Trash) {
        for flow in self.flows.drain() {
            flow.queue.into_messages().for_each(|message| message.content.discard(trash));
        }
        *self = Self::new(config);
    }

    fn flow(&self, at: u32) -> &Flow {
        self.flows.get(at as usize).expect("a flow that was found")
    }

    fn flow_mut(&mut self, at: u32) -> &mut Flow {
        self.flows.get_mut(at as usize).expect("a flow that was found")
    }

    fn find(&self, owner: Owner) -> Option<u32> {
        if self.index.is_empty() {
            return None;
        }
        self.index.find(hash(owner), |&at| self.flow(at).owner == owner).copied()
    }

    /// Removes the flow at index `at`. Its remaining buffers go to `trash`, to be dropped outside
    /// locks.
    fn remove(&mut self, at: u32, trash: &mut Trash) {
        let owner = self.flow(at).owner;
        if let Ok(entry) = self.index.find_entry(hash(owner), |&other| other == at) {
            entry.remove();
        }
        let Some(flow) = self.flows.remove_if(at, |_| true) else { return };
        self.inbound_count -= u32::from(matches!(owner, Owner::Inbound(_)));

        let rotation = &mut self.rotations[flow.priority];
        for (nth, message) in flow.queue.into_messages().enumerate() {
            // Only the first message can be partly sent, or wait for credit.
            let is_first = nth == 0;
            let unsent_len = match flow.under_way {
                Some(under_way) if is_first => under_way.unsent_len,
                _ => message.len(),
            };
            rotation.queued_bytes.sub(&message, unsent_len);
            if flow.is_parked && is_first {
                rotation.queued_bytes.parked -= unsent_len;
            }
            message.content.discard(trash);
        }

        rotation.handle_removed(&self.flows);
    }
}
