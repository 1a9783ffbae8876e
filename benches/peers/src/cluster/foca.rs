//! foca's machine, with its settings for a local network.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use foca::{
    Config, Error, Identity, NoCustomBroadcast, Notification, PostcardCodec, Runtime, Timer,
};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};

use super::{Machine, Net, addr, seeds};

/// A node that runs foca.
pub struct Foca {
    machine: foca::Foca<Name, PostcardCodec, SmallRng, NoCustomBroadcast>,
}

/// A node's identity: its address and how often it has rejoined. foca needs a new identity to
/// rejoin after a death, and its examples use such a counter too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Name {
    addr: SocketAddr,
    returns: u16,
}

impl Name {
    fn first(addr: SocketAddr) -> Self {
        Self { addr, returns: 0 }
    }
}

impl Identity for Name {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self { returns: self.returns.wrapping_add(1), ..*self })
    }

    fn addr(&self) -> SocketAddr {
        self.addr
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.returns > adversary.returns
    }
}

impl Runtime<Name> for &mut Net<Foca> {
    fn notify(&mut self, notification: Notification<'_, Name>) {
        if let Notification::MemberDown(member) = notification {
            self.declare_dead(member.addr);
        }
    }

    fn send_to(&mut self, to: Name, data: &[u8]) {
        let mut bytes = self.buffer();
        bytes.extend_from_slice(data);
        self.send(to.addr, data.len(), bytes);
    }

    fn submit_after(&mut self, event: Timer<Name>, after: Duration) {
        self.set_alarm(after, event);
    }
}

impl Machine for Foca {
    type Parcel = Vec<u8>;
    type Alarm = Timer<Name>;

    fn start(node: u32, nodes: u32, net: &mut Net<Self>) -> Self {
        let size = NonZeroU32::new(nodes).expect("some");
        let rng = SmallRng::seed_from_u64(u64::from(node));
        let (name, config) = (Name::first(addr(node)), Config::new_lan(size));
        let mut machine = foca::Foca::new(name, config, rng, PostcardCodec);
        for seed in seeds(node) {
            machine.announce(Name::first(seed), &mut *net).expect("an announcement fits");
        }
        Self { machine }
    }

    fn receive(&mut self, _: u32, bytes: Vec<u8>, net: &mut Net<Self>) {
        match self.machine.handle_data(&bytes, &mut *net) {
            // After a rejoin, messages that involve this node's former identity can cause these
            // errors.
            Ok(()) | Err(Error::DataFromOurselves | Error::IndirectForOurselves) => {}
            Err(error) => panic!("its own kind says nothing else that is wrong: {error}"),
        }
        net.give_back(bytes);
    }

    fn alarm(&mut self, alarm: Timer<Name>, net: &mut Net<Self>) {
        self.machine.handle_timer(alarm, net).expect("its own timer");
    }

    fn deadline(&self) -> Option<u64> {
        None
    }

    fn wake(&mut self, _: &mut Net<Self>) {
        unreachable!("it reports no deadline");
    }

    fn live_count(&self) -> usize {
        self.machine.num_members() + 1
    }
}
