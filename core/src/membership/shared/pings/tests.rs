use super::*;
use crate::id::{Epoch, NodeId};
use crate::membership::shared::outbox::{Destination, Plane};
use crate::membership::tests::bench::Bench;

const TARGET: Run = Run { id: NodeId::new(1), epoch: Epoch::new(5) };
const ENDS: Instant = Instant::from_nanos(100);

fn speaker(run: Run) -> Speaker {
    let reply = Destination::new(Bench::node(1).1, None);
    Speaker { run, reply, plane: Plane::Datagram, slot: None, is_proven: true }
}

fn ping(seq: u32, purpose: &Purpose) -> Ping {
    Ping { seq, target: TARGET, purpose: purpose.clone(), sent: Instant::ZERO, ends: ENDS }
}

/// Each purpose, and whether its ping is answered by a third member, by another run of the target,
/// by a second ack, and after a sweep at its deadline.
fn purposes() -> [(Purpose, [bool; 4]); 8] {
    let relay = Relay { asker: speaker(TARGET), asker_seq: 0, nack_at: None };
    let (addr, messages, broadcasts) = (Bench::node(1).1, Vec::new(), Vec::new());
    let question = Question { addr, messages, broadcasts, is_accuser: false };
    [
        (Purpose::Probe { is_timed: true }, [true, false, true, false]),
        (Purpose::Relay(relay.into()), [false, false, false, true]),
        (Purpose::Check, [false, false, true, false]),
        (Purpose::Address(question.into()), [false, false, false, true]),
        (Purpose::Reconnect, [false, true, false, false]),
        (Purpose::Link, [false, true, false, false]),
        (Purpose::Observe, [false, false, true, false]),
        (Purpose::Contact, [false, true, true, false]),
    ]
}

#[test]
fn each_purpose_takes_the_acks_that_its_row_says() {
    let (third, later) =
        (Run { id: NodeId::new(2), ..TARGET }, Run { epoch: Epoch::new(6), ..TARGET });
    for (purpose, expected) in purposes() {
        let fresh = || Pings { open: alloc::vec![ping(7, &purpose)], due: None };
        let takes =
            |pings: &mut Pings, from, subject| pings.answer(&speaker(from), 7, subject).is_some();
        let (mut answered, mut swept) = (fresh(), fresh());
        assert!(answered.answer(&speaker(TARGET), 8, TARGET).is_none(), "another number");
        assert!(!takes(&mut answered, third, third), "another member");
        assert!(takes(&mut answered, TARGET, TARGET));
        swept.sweep(ENDS);
        let found = [
            takes(&mut fresh(), third, TARGET),
            takes(&mut fresh(), later, later),
            takes(&mut answered, TARGET, TARGET),
            takes(&mut swept, TARGET, TARGET),
        ];
        assert_eq!(found, expected, "{purpose:?}");
    }
}

#[test]
fn a_purpose_at_its_limit_gives_up_its_oldest_ping_and_no_other() {
    let (mut pings, mut seqs, mut kept) = (Pings::default(), 0.., Vec::<u32>::new());
    for (purpose, _) in purposes() {
        let sent: Vec<u32> = seqs.by_ref().take(purpose.count_max() + 1).collect();
        sent.iter().for_each(|&seq| pings.insert(ping(seq, &purpose)));
        kept.extend(&sent[1..]);
    }
    assert_eq!(pings.open.iter().map(|ping| ping.seq).collect::<Vec<_>>(), kept);
}
