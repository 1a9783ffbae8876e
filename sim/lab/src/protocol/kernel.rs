//! The simulated kernels. A kernel closes the connections of an ended process and refuses new ones.
//! It does neither for a paused process (`docs/protocol.md` §4.15).

use std::net::SocketAddr;
use std::time::Duration;

use chinwag_core::membership::{Dialed, Membership, StreamEnd, StreamPeer};
use chinwag_core::time::Now;
use chinwag_sim::__internals::base::choices::Site;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::Check;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::fault::POWER_CUT;
use chinwag_sim::__internals::network::LATENCY_MIN;

use super::{Hashed, World, WorldEvent};

/// The time after which an unanswered dial fails, as in the driver.
const DIAL_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The time after which a notice to a paused or blocked process is retried.
const LATER: Duration = Duration::from_millis(20);

/// A notification from the kernel to a node about one of its connections.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Notice {
    /// The connection to this peer was reset.
    Lost(StreamPeer),
    /// The kernel of this peer has closed the connection, without a go-away frame.
    Closed(StreamPeer),
    /// The result of dialling this address.
    Dialed(SocketAddr, Dialed),
}

impl Notice {
    pub(crate) fn deliver(self, machine: &mut Membership, now: Now) {
        match self {
            Self::Lost(peer) => machine.handle_closed(now, peer, StreamEnd::Broken),
            Self::Closed(peer) => machine.handle_closed(now, peer, StreamEnd::Orderly),
            Self::Dialed(addr, dialed) => machine.handle_dialed(now, addr, dialed),
        }
    }
}

impl World {
    /// Performs the dials that the state machine of `node` requests, and schedules their results.
    pub(super) fn dial_wanted(&mut self, node: HostId) {
        while let Some(machine) = &mut self.hosts[node].machine
            && let Some(addr) = machine.poll_dial()
        {
            let dialed = self.dial(node, addr);
            let takes = if dialed == Dialed::Failed { DIAL_TIMEOUT } else { 2 * LATENCY_MIN };
            self.notify(node, takes, Notice::Dialed(addr, dialed));
        }
    }

    /// Returns the result of a dial from `node` to the address `to`, under the current faults.
    fn dial(&mut self, node: HostId, to: SocketAddr) -> Dialed {
        let Some(there) = self.network.addresses.host_at(self.now, to) else {
            return Dialed::Failed;
        };
        if self.network.descriptor(node).is_err() {
            return Dialed::Failed;
        }
        if self.network.refuses(node, there) {
            return Dialed::Refused;
        }

        // A host that is down or unreachable sends no answer, so the dial times out.
        let host = &self.hosts[there];
        let is_up = host.listens_on(to.port());
        let is_opening = true;
        if host.is_off || self.network.stops_stream(node, there, is_opening) {
            return Dialed::Failed;
        }

        if is_up || self.network.is_proxied(node, there) {
            return Dialed::Connected;
        }
        Dialed::Refused
    }

    /// Schedules a lost-connection notice for each peer connected to `node`, whose process is
    /// ending. Peers get none if the host is down too.
    pub(super) fn close_connections(&mut self, node: HostId) {
        for other in self.all_hosts() {
            if other != node && self.are_connected(node, other) {
                self.end_connection(node, other, Notice::Closed);
            }
        }
    }

    /// Returns whether `other` runs, and either node keeps a lifeline (idle connection) to the
    /// other.
    fn are_connected(&self, node: HostId, other: HostId) -> bool {
        let keeps = |one: HostId, other: HostId| {
            let Some(machine) = &self.hosts[one].machine else { return false };
            machine.lifelines().iter().any(|to| to.id == Some(id(other)))
        };
        self.hosts[other].machine.is_some() && (keeps(node, other) || keeps(other, node))
    }

    /// Resets the connection that `other` has to `node`.
    pub(super) fn break_connection(&mut self, node: HostId, other: HostId) {
        self.end_connection(node, other, Notice::Lost);
    }

    /// Schedules the `notice` to `other` that its connection to `node` has ended, unless the host
    /// of `node` is down or the path is cut.
    fn end_connection(&mut self, node: HostId, other: HostId, notice: fn(StreamPeer) -> Notice) {
        let host = &self.hosts[node];
        let Some(machine) = &host.machine else { return };
        let is_opening = false;
        if host.is_off || self.network.is_stream_cut(node, other, is_opening) {
            return;
        }

        let addr = self.network.addresses.home(node, host.port);
        let local = machine.local();
        let peer = StreamPeer { id: local.id, epoch: local.epoch, addr };
        self.notify(other, LATENCY_MIN, notice(peer));
    }

    fn notify(&mut self, node: HostId, takes: Duration, said: Notice) {
        let generation = self.hosts[node].generation;
        self.queue.push(self.now + takes, WorldEvent::Notice(node, generation, Box::new(said)));
    }

    /// Delivers the notice `said` to `node`. Drops it if process number `generation` has ended, and
    /// retries later if the process cannot read.
    pub(super) fn take_notice(
        &mut self,
        node: HostId,
        generation: u32,
        said: Box<Notice>,
    ) -> Check {
        let host = &self.hosts[node];
        if host.generation != generation || host.machine.is_none() {
            return Ok(());
        }
        if !host.conditions.can_read() {
            self.queue.push(self.now + LATER, WorldEvent::Notice(node, generation, said));
            return Ok(());
        }

        self.hash.add(self.now, Hashed::Notice.at(node), 0);
        self.feed(node, |machine, now| said.deliver(machine, now))
    }

    /// Decides at random whether the host of the crashing `node` goes down too, and so refuses no
    /// connections.
    pub(super) fn loses_power(&mut self, node: HostId) -> bool {
        let nth = self.hosts[node].generation;
        self.choose(Site::PowerCut, node, nth, POWER_CUT) > 0
    }
}
