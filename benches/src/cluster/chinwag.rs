//! The machine of `chinwag-core`, with its settings for a local network.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::{
    Config, Destination, Dialed, Event, Local, Membership, Metadata, Plane, StreamPeer,
};
use chinwag_core::time::{Instant, Now, WallTime};

use super::{Machine, Net, Notice, addr, seeds};

/// A day in 2026.
const TODAY: u64 = 1_790_000_000_000_000_000;
const EPOCH: Epoch = Epoch::new(1_700_000_000_000);

/// A node that runs chinwag's membership.
pub struct Chinwag {
    machine: Membership,
    seeds: Vec<SocketAddr>,
}

/// A payload, and how it travels.
pub struct Parcel {
    plane: Plane,
    bytes: Vec<u8>,
}

impl Chinwag {
    /// A node with the settings that know a silent death soonest; else as [`Machine::start`].
    pub fn start_fast(node: u32, _: u32, net: &mut Net<Self>) -> Self {
        Self::start_with(Config::fast(), node, net)
    }

    fn start_with(config: Config, node: u32, net: &mut Net<Self>) -> Self {
        let local =
            Local { id: id(node), epoch: EPOCH, addr: addr(node), metadata: Metadata::new() };
        let clock = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));
        let seed = u64::from(node) + 1;
        let machine =
            Membership::new(config, local, clock, seed, at(net.now())).expect("a preset is valid");
        let mut started = Self { machine, seeds: seeds(node) };
        if !started.seeds.is_empty() {
            started.machine.join(at(net.now()));
            started.machine.handle_timeout(at(net.now()));
        }
        started.settle(net);
        started
    }

    /// What a driver does after every input.
    fn settle(&mut self, net: &mut Net<Self>) {
        let now = at(net.now());
        loop {
            let mut bytes = net.buffer();
            let Some(transmit) = self.machine.poll_transmit(now, &mut bytes) else {
                net.give_back(bytes);
                break;
            };
            let (to, plane, len) = (transmit.to.addr, transmit.plane, bytes.len());
            match plane {
                Plane::Datagram => net.send(to, len, Parcel { plane, bytes }),
                Plane::Stream => net.stream(to, len, Parcel { plane, bytes }),
            }
        }
        while let Some(event) = self.machine.poll_event() {
            if let Event::Died(member) = event {
                net.declare_dead(member.addr);
            }
        }
        while let Some(addr) = self.machine.poll_dial() {
            net.dial(addr);
        }
        if self.machine.poll_lookup() {
            self.machine.handle_seeds(now, &self.seeds);
            self.settle(net);
        }
    }
}

impl Machine for Chinwag {
    type Parcel = Parcel;
    type Alarm = Infallible;

    fn start(node: u32, _: u32, net: &mut Net<Self>) -> Self {
        Self::start_with(Config::lan(), node, net)
    }

    fn receive(&mut self, from: u32, parcel: Parcel, net: &mut Net<Self>) {
        let now = at(net.now());
        match parcel.plane {
            Plane::Datagram => self.machine.handle_datagram(now, addr(from), &parcel.bytes),
            Plane::Stream => self.machine.handle_stream(now, peer(from), &parcel.bytes),
        }
        net.give_back(parcel.bytes);
        self.settle(net);
    }

    fn alarm(&mut self, alarm: Infallible, _: &mut Net<Self>) {
        match alarm {}
    }

    fn deadline(&self) -> Option<u64> {
        self.machine.poll_timeout().map(Instant::as_nanos)
    }

    fn wake(&mut self, net: &mut Net<Self>) {
        self.machine.handle_timeout(at(net.now()));
        self.settle(net);
    }

    fn live_count(&self) -> usize {
        // Its own count leaves itself out.
        self.machine.live_count() + 1
    }

    fn connections(&self) -> Vec<u32> {
        let observed = self.machine.lifelines().iter().filter_map(|to| to.id);
        observed.map(node_of).collect()
    }

    fn notice(&mut self, of: u32, notice: Notice<Parcel>, net: &mut Net<Self>) {
        let now = at(net.now());
        match notice {
            Notice::Disconnected => self.machine.handle_lost(now, peer(of)),
            Notice::Dialed(dialed) => self.machine.handle_dialed(now, addr(of), dialed),
            Notice::Undelivered(parcel, dialed) => {
                self.machine.handle_stream_failed(now, Destination::new(addr(of), Some(id(of))));
                if dialed == Dialed::Refused {
                    self.machine.handle_refused(now, addr(of));
                }
                net.give_back(parcel.bytes);
            }
        }
        self.settle(net);
    }
}

fn at(nanos: u64) -> Now {
    Now { mono: Instant::from_nanos(nanos), wall: WallTime::from_nanos(TODAY + nanos) }
}

fn id(node: u32) -> NodeId {
    NodeId::new(u64::from(node) + 1)
}

fn node_of(id: NodeId) -> u32 {
    u32::try_from(id.get() - 1).expect("nodes are counted in 32 bits")
}

fn peer(node: u32) -> StreamPeer {
    StreamPeer { id: id(node), epoch: EPOCH, addr: addr(node) }
}
