//! kinship's machine, with its settings for a local network, without its encryption.

use std::collections::BTreeMap;

use kinship_core::{
    Command, Config, Event, Identity, Instant, Node, Security, StreamEvent, StreamId, Transmit,
};

use super::{Machine, Net, Notice, addr, node_at, seeds};

/// The size of a frame's length prefix, in bytes.
const PREFIX_LEN: usize = 4;

/// A node that runs kinship.
pub struct Kinship {
    machine: Node,
    node: u32,
    /// The peer of each connection, and the peer's id for that connection.
    connections: BTreeMap<StreamId, (u32, StreamId)>,
    opened: u64,
}

/// A payload that travels between nodes.
pub enum Parcel {
    /// A datagram.
    Datagram(Vec<u8>),
    /// Length-prefixed frames on the receiver's connection `to`, which the sender calls `from`.
    Frames { to: StreamId, from: StreamId, bytes: Vec<u8> },
    /// The end of the receiver's connection.
    Close(StreamId),
}

impl Kinship {
    fn settle(&mut self, net: &mut Net<Self>) {
        while let Some(transmit) = self.machine.poll_transmit() {
            match transmit {
                Transmit::Datagram { to, payload } => {
                    net.send(to, payload.len(), Parcel::Datagram(payload));
                }
                Transmit::Connect { conn, to } => {
                    // The dialler's number and its own counter make the id unique at the receiver.
                    let index = u64::from(self.node) << 32 | self.opened;
                    self.opened += 1;
                    self.connections.insert(conn, (node_at(to), StreamId::inbound(index)));
                }
                Transmit::Stream { conn, frame } => {
                    if let Some(&(peer, to)) = self.connections.get(&conn) {
                        net.stream(
                            addr(peer),
                            frame.len(),
                            Parcel::Frames { to, from: conn, bytes: frame },
                        );
                    }
                }
                Transmit::Close { conn } => {
                    if let Some((peer, to)) = self.connections.remove(&conn) {
                        net.stream(addr(peer), 0, Parcel::Close(to));
                    }
                }
            }
        }
        while let Some(event) = self.machine.poll_event() {
            if let Event::MemberDead(member) = event {
                net.declare_dead(member.addr);
            }
        }
    }

    fn frames(&mut self, now: Instant, conn: StreamId, mut bytes: &[u8]) {
        while let Some((prefix, rest)) = bytes.split_first_chunk::<PREFIX_LEN>() {
            let (frame, rest) = rest.split_at(u32::from_be_bytes(*prefix) as usize);
            self.machine.handle_stream(now, conn, StreamEvent::Frame(frame));
            bytes = rest;
        }
    }
}

impl Machine for Kinship {
    type Parcel = Parcel;
    type Alarm = !;

    fn start(node: u32, _: u32, net: &mut Net<Self>) -> Self {
        let local = Identity::new(format!("node-{node:05}"), addr(node))
            .expect("a short name")
            .with_epoch(1);
        let (now, seed) = (at(net.now()), u64::from(node));
        let config = Config::lan(Security::InsecurePlaintext);
        let mut machine = Node::new(config, local, now, seed, &[7; 32]).expect("a preset is valid");
        if node > 0 {
            machine.command(now, Command::Join { seeds: seeds(node) });
        }
        let mut started = Self { machine, node, connections: BTreeMap::new(), opened: 0 };
        started.settle(net);
        started
    }

    fn receive(&mut self, from: u32, parcel: Parcel, net: &mut Net<Self>) {
        let now = at(net.now());
        match parcel {
            Parcel::Datagram(bytes) => self.machine.handle_datagram(now, addr(from), &bytes),
            Parcel::Frames { to, from: back, bytes } => {
                // An unknown inbound connection is new. An unknown outbound one has been closed.
                if to.is_inbound() {
                    self.connections.entry(to).or_insert((from, back));
                }
                if self.connections.contains_key(&to) {
                    self.frames(now, to, &bytes);
                }
            }
            Parcel::Close(conn) => {
                if self.connections.remove(&conn).is_some() {
                    self.machine.handle_stream(now, conn, StreamEvent::Closed);
                }
            }
        }
        self.settle(net);
    }

    fn alarm(&mut self, alarm: !, _: &mut Net<Self>) {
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
        self.machine.members().count()
    }

    fn connections(&self) -> Vec<u32> {
        self.connections.values().map(|&(peer, _)| peer).collect()
    }

    fn notice(&mut self, of: u32, notice: Notice<Parcel>, net: &mut Net<Self>) {
        let broken: Vec<StreamId> = match notice {
            Notice::Disconnected => {
                let with_it = self.connections.iter().filter(|(_, (peer, _))| *peer == of);
                with_it.map(|(&conn, _)| conn).collect()
            }
            Notice::Undelivered(Parcel::Frames { from, .. }) => vec![from],
            Notice::Undelivered(_) => Vec::new(),
        };
        for conn in broken {
            if self.connections.remove(&conn).is_some() {
                self.machine.handle_stream(at(net.now()), conn, StreamEvent::Failed);
            }
        }
        self.settle(net);
    }
}

fn at(nanos: u64) -> Instant {
    Instant::from_nanos(nanos)
}
