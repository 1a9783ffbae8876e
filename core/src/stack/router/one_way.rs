//! Finds the links for this node's one-way messages (`docs/protocol.md` §5.6.2).

use alloc::format;
use alloc::string::ToString;

use super::Router;
use crate::endpoint::ConnectionId;
use crate::id::{Epoch, NodeId};
use crate::rpc::channel::Carrier;
use crate::rpc::{Code, Loss, Request, Status};
use crate::seal::Cryptography;
use crate::stack::ids::FlushId;
use crate::stack::link::Link;
use crate::stack::outboxes::Address;
use crate::stack::sender::Sender;
use crate::time::Now;

impl<C: Cryptography> Router<C> {
    /// Queues a message for the peer's present run, and sends it if there is capacity.
    pub(in crate::stack) fn one_way(
        &mut self,
        now: Now,
        address @ (peer, _): Address,
        request: Request<'_>,
    ) -> Result<(), Status> {
        let (id, run) = self.find_run(now, peer)?;
        let message = self.outboxes.make_message(request);

        let checked = match self.links.get_mut(id).filter(|link| link.peer().is_some()) {
            Some(link) => Carrier::Connection(&mut link.connection).check(&message),
            None => message.check(&self.config),
        };
        checked.map_err(|error| Status::unsent(error.code(), error.to_string()))?;

        let channel = self.outboxes.channel(&self.config, address, run);
        if !channel.may_queue(&message) {
            let why = format!(
                "too many one-way messages wait for node {peer} (`request_budget`, \
                 `waiting_len_max`): `flush`, and send again after `Flushed`"
            );
            return Err(Status::unsent(Code::Overloaded, why));
        }
        channel.queue(now.mono, message);

        // The connection must know of the message before it reads a `GoAway`, to delay its own.
        while self.tend_next_outbox(now) {}
        Ok(())
    }

    pub(in crate::stack) fn flush(
        &mut self,
        address @ (peer, _): Address,
    ) -> Result<FlushId, Status> {
        // The losses of a forgotten member are forgotten too, so a success could be wrong.
        if self.endpoint.membership().get(peer).is_none() && !self.outboxes.contains(address) {
            return Err(self.not_a_member(peer));
        }
        Ok(self.outboxes.flush(address))
    }

    /// Lets the senders of the next due outbox act. Returns whether there was one.
    #[inline]
    pub(super) fn tend_next_outbox(&mut self, now: Now) -> bool {
        let Some((address @ (peer, _), mut senders)) = self.outboxes.take_due() else {
            return false;
        };

        for (&run, sender) in &mut senders {
            let route = self.find(peer);
            if sender.pump(now, &mut self.links, route) {
                self.find_link(now, peer, run, sender);
            }
        }
        self.outboxes.put_back(address, senders, &self.links, &mut self.inbox);
        true
    }

    /// Lets the senders act on the end of the connection `id` at once, because the link may be
    /// removed before their turn.
    pub(super) fn hear_last_receipts(&mut self, now: Now, id: ConnectionId) {
        if let Some(member) = self.links.get(id).and_then(Link::member) {
            self.outboxes.handle_change(member);
            while self.tend_next_outbox(now) {}
        }
    }

    /// Reports all remaining messages as lost, because the node has left and closed its links.
    pub(in crate::stack) fn give_up_messages(&mut self, now: Now) {
        self.outboxes.handle_change_of_all();
        while let Some((address, mut senders)) = self.outboxes.take_due() {
            for sender in senders.values_mut() {
                sender.pump(now, &mut self.links, None);
                sender.handle_unreachable(&mut self.links, Loss::ShutDown);
            }
            self.outboxes.put_back(address, senders, &self.links, &mut self.inbox);
        }
    }

    /// Moves `sender` to a link to the run `run` of `peer`, or tells it why there is none.
    fn find_link(&mut self, now: Now, peer: NodeId, run: Epoch, sender: &mut Sender) {
        match self.find_run(now, peer) {
            Ok((id, found)) if found == run => sender.move_to(now, &mut self.links, id),
            // This node is at its limit of connections.
            Err(status) if status.code == Code::Overloaded => sender.retry_later(now),
            Err(_) if self.live_run(peer) == Some(run) => {
                sender.handle_failed_dial(now, &mut self.links);
            }
            // The peer has restarted, or is no member any more.
            Ok(_) | Err(_) => sender.handle_unreachable(&mut self.links, Loss::Gone),
        }
    }

    /// Returns the link to `peer`, which may still be dialling, and the run that it leads to.
    fn find_run(&mut self, now: Now, peer: NodeId) -> Result<(ConnectionId, Epoch), Status> {
        if let Some(id) = self.find(peer)
            && let Some(hello) = self.links.get(id).and_then(Link::peer)
        {
            return Ok((id, hello.epoch));
        }

        let run = self.live_run(peer).ok_or_else(|| self.not_a_member(peer))?;
        Ok((self.find_or_dial(now, peer)?, run))
    }

    fn live_run(&self, peer: NodeId) -> Option<Epoch> {
        let member = self.endpoint.membership().get(peer)?;
        member.state.is_live().then_some(member.epoch)
    }
}
