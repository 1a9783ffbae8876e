//! Forged claims and requests that the tests of several features share.

use alloc::vec::Vec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::shared::context::context;
use crate::membership::tests::forge::{self, Forge, messages};
use crate::membership::tests::net::{Net, addr, id};
use crate::membership::{Membership, State};
use crate::time::Now;
use crate::wire::datagram::{Message, Run, encode};
use crate::wire::update::{Accusers, Details, Update};

/// A claim that `about` is gone for `age` seconds, from `at`.
pub(crate) fn departure(
    about: NodeId,
    epoch: Epoch,
    state: State,
    at: usize,
    age: u32,
) -> Update<'static> {
    let incarnation = Incarnation::ZERO;
    let details = Details { incarnation, versions: 0x11, addr: addr(at), metadata: b"" };
    Update {
        id: about,
        epoch,
        incarnation,
        state,
        accusers: Accusers::new(),
        cause: None,
        age: Some(age),
        details: Some(details),
    }
}

/// Returns a payload in which node 2 and then fifteen others leave. One more tombstone displaces
/// node 2's, and a non-member may make only one such claim (§4.9.9).
pub(crate) fn departures(forge: &Forge, epoch: Epoch) -> Vec<u8> {
    forge.payload(|bytes| {
        encode::update(bytes, &departure(id(2), epoch, State::Left, 2, 0));
        for count in 0..15 {
            let id = NodeId::new(100 + count);
            encode::update(bytes, &departure(id, Epoch::new(9), State::Left, 99, 0));
        }
    })
}

/// Begins an exchange with node 0.
pub(crate) fn ask_for_table(machine: &mut Membership, now: Now) {
    let table = machine.claims.table();
    let to = table.destination(table.find(id(0)).unwrap());
    machine.sync.begin(&mut context!(machine, now), to);
}

pub(crate) fn departure_of(net: &Net, subject: usize, age: u32) -> Update<'static> {
    let incarnation = Incarnation::new(9);
    let details = Details { incarnation, versions: 0x11, addr: addr(subject), metadata: b"" };
    Update {
        id: id(subject),
        epoch: net.hosts[0].machine.local().epoch,
        incarnation,
        state: State::Left,
        accusers: Accusers::new(),
        cause: None,
        age: Some(age),
        details: Some(details),
    }
}

pub(crate) fn run(net: &Net, host: usize) -> Run {
    let local = net.hosts[host].machine.local();
    Run { id: local.id, epoch: local.epoch }
}

/// Returns the sequence number and target of host 0's current ping, from the tap.
pub(crate) fn ping_of_host_0(net: &Net) -> Option<(u32, Run)> {
    net.tap.as_ref()?.iter().filter(|(from, ..)| *from == 0).find_map(|(_, _, bytes)| {
        messages(bytes).iter().find_map(|message| match message {
            Message::Ping { seq, target } => Some((*seq, forge::pinged(net, *target))),
            _ => None,
        })
    })
}
