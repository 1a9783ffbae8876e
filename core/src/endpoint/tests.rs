//! The table's rules, case by case, and what the endpoint adds to its parts. Node 1 is the local
//! one, and node 2 its peer.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter::from_fn;
use core::net::SocketAddr;
use core::time::Duration;

use super::*;
use crate::clock::{SharedHlc, Timestamp};
use crate::id::{Epoch, NodeId};
use crate::membership::{Config, Destination, Event, Local, Member, Metadata};
use crate::rpc::{CloseReason, Hello, PeerHello};
use crate::seal::tests::RustCrypto;
use crate::seal::{KEY_ID_KEY, OVERHEAD, Refusal, Seal};
use crate::time::{Instant, Now, WallTime};
use crate::{rpc, seal};

const NOW: Instant = Instant::ZERO;
const PEER: NodeId = NodeId::new(2);

fn addr(host: u8) -> SocketAddr {
    ([10, 0, 0, host], 7_000).into()
}

fn to(id: u8) -> Destination {
    Destination::new(addr(id), Some(u64::from(id).into()))
}

fn member(epoch: u64) -> Member {
    Member::new(PEER, Epoch::new(epoch), addr(2))
}

fn hello(id: u8, epoch: u64) -> PeerHello {
    PeerHello {
        id: u64::from(id).into(),
        epoch: Epoch::new(epoch),
        addr: addr(id),
        is_guest: false,
        version: 1,
        in_flight_max: 1,
        message_len_max: 1,
        headers_len_max: 1,
        methods_max: 1,
        response_window: 1,
        request_budget: 1,
    }
}

impl Table {
    fn of(local: u64) -> Self {
        Self::new(local.into(), 16, 1)
    }

    fn greet(&mut self, id: ConnectionId, peer: &PeerHello) -> Result<(), WrongPeer> {
        let own = NodeId::new(1);
        let epoch = Epoch::new(1);
        let local =
            Hello { cluster: "test".into(), id: own, epoch, addr: addr(1), is_guest: false };
        self.handle_hello(NOW, id, &local, peer)
    }

    /// A connection from `host` whose peer has said hello.
    fn accept(&mut self, host: u8, peer: &PeerHello) -> ConnectionId {
        let id = self.handle_accepted(NOW, Some(addr(host)), |_| None).expect("there is room");
        self.greet(id, peer).expect("only a dial can fail");
        id
    }

    fn dial(&mut self, to: Destination) -> ConnectionId {
        self.connect(NOW, to).expect("there is room")
    }

    fn publish(&mut self, event: &Event) {
        self.handle_event(event);
        self.handle_published();
    }

    fn closes(&mut self) -> Vec<(ConnectionId, Close)> {
        let close = |it| if let Action::Close(id, how) = it { Some((id, how)) } else { None };
        from_fn(|| self.poll_action()).filter_map(close).collect()
    }
}

/// §4.9.5.
#[test]
fn the_later_run_stays_then_the_lower_diallers_then_the_newer() {
    // Each row has a description, the local id, whether this node dials the first connection, the
    // peer's epoch on each of the two connections, and whether the first connection stays.
    for (why, local, is_dialed, epochs, stays) in [
        ("the later run of the peer", 1, true, [5, 6], false),
        ("the later run, although it came first", 1, false, [6, 5], true),
        ("the one that this node dialled, whose id is lower", 1, true, [5, 5], true),
        ("the one that the peer dialled, whose id is lower", 3, true, [5, 5], false),
        ("the newer one of one dialler", 1, false, [5, 5], false),
    ] {
        let mut table = Table::of(local);
        let first = match is_dialed {
            true => table.dial(to(2)),
            false => table.accept(2, &hello(2, epochs[0])),
        };
        assert_eq!(table.greet(first, &hello(2, epochs[0])), Ok(()));
        let second = table.accept(2, &hello(2, epochs[1]));
        let (winner, loser) = if stays { (first, second) } else { (second, first) };
        assert_eq!(table.route(PEER), Some(winner), "{why}");
        assert_eq!(table.closes(), [(loser, Close::Superseded)], "{why}");
    }
}

/// §4.9.5.
#[test]
fn a_dial_to_where_the_peer_no_longer_is_loses_to_a_connection() {
    let mut table = Table::of(1);
    let dial = table.dial(Destination::new(addr(7), Some(PEER)));
    let accepted = table.accept(2, &hello(2, 5));
    assert_eq!(table.route(PEER), Some(accepted));
    assert_eq!(table.closes(), [(dial, Close::Superseded)]);
}

/// §4.9.5.
#[test]
fn a_hello_of_another_run_takes_no_calls() {
    let mut table = Table::of(1);
    table.publish(&Event::Joined(member(5)));
    let held = table.accept(2, &hello(2, 5));
    let others = [6, 4, u64::MAX >> 17].map(|epoch| table.accept(2, &hello(2, epoch)));
    assert_eq!((table.route(PEER), table.closes()), (Some(held), [].into()), "gossip may pass");

    table.handle_event(&Event::Joined(member(6)));
    assert_eq!(table.route(PEER), Some(others[0]), "the connection is there already");
    assert_eq!(table.closes(), [], "nobody can see the new run yet");
    table.handle_published();
    assert_eq!(table.closes(), [(held, Close::Gone), (others[1], Close::Gone)]);
    table.publish(&Event::Updated(member(6)));
    assert_eq!((table.route(PEER), table.closes()), (Some(others[0]), [].into()), "the same run");
    table.publish(&Event::Joined(member(5)));
    assert_eq!(table.route(PEER), None, "the displaced run has no calls, although it is later");
}

/// §4.9.5.
#[test]
fn a_copied_hello_takes_no_calls() {
    for is_connected in [false, true] {
        let mut table = Table::of(1);
        table.publish(&Event::Joined(member(5)));
        let dialed = is_connected.then(|| table.dial(to(2)));
        dialed.into_iter().for_each(|id| table.greet(id, &hello(2, 5)).expect("it is the peer"));
        table.accept(66, &hello(2, 5));
        assert_eq!(table.route(PEER), dialed);
        let from_home = table.accept(2, &hello(2, 5));
        assert_eq!(table.route(PEER), dialed.or(Some(from_home)));
    }
}

/// §4.9.5. A restarted node has a lower epoch because its clock is behind. Its table request is
/// answered on its own connection, although that of its previous run still seems open.
#[test]
fn an_answer_goes_back_over_the_connection_of_the_run_that_asked() {
    let mut table = Table::of(1);
    table.publish(&Event::Joined(member(5)));
    let [held, behind] = [5, 4].map(|epoch| table.accept(2, &hello(2, epoch)));
    let asker = |epoch: Option<u64>| Destination { epoch: epoch.map(Epoch::new), ..to(2) };
    let used = [None, Some(5), Some(4), Some(3)].map(|epoch| table.dial(asker(epoch)));
    assert_eq!(used, [held, held, behind, held]);
    table.publish(&Event::Died(member(5)));
    assert_eq!(table.dial(asker(Some(4))), behind, "the end of one run is not that of another");
}

/// §4.9.5.
#[test]
fn a_dial_that_reaches_somebody_else_fails_and_backs_off() {
    let seed = Destination::new(addr(1), None);
    let guest = PeerHello { is_guest: true, ..hello(2, 5) };
    for (target, peer, may_gossip, text) in [
        (to(2), hello(3, 5), false, "node 3 is there"),
        (to(2), hello(2, 6), true, "another run of it is there"),
        (to(2), guest, false, "another run of it is there"),
        (seed, hello(1, 1), false, "it is this node"),
    ] {
        let mut table = Table::of(1);
        table.publish(&Event::Joined(member(5)));
        let id = table.dial(target);
        let wrong = table.greet(id, &peer).expect_err(text);
        assert!(wrong.may_gossip == may_gossip && wrong.to_string().ends_with(text), "{wrong}");
        assert_eq!((table.route(PEER), table.reach(NOW, target)), (None, Reach::Failed), "{text}");
        table.closes();
        table.dial(target);
        let Some(Action::Dial { not_before, trouble, .. }) = table.poll_action() else {
            panic!("{text}: it is dialled again");
        };
        assert!(not_before > NOW && trouble == Some(wrong.to_string()), "{text}");
    }
}

#[test]
fn a_run_that_is_gone_loses_its_connections_once_that_is_published() {
    for (event, how) in
        [(Event::Died(member(5)), Close::Gone), (Event::Left(member(5)), Close::Left)]
    {
        let mut table = Table::of(1);
        table.publish(&Event::Joined(member(5)));
        let id = table.accept(2, &hello(2, 5));
        table.handle_event(&event);
        assert_eq!((table.route(PEER), table.closes()), (Some(id), [].into()));
        table.handle_published();
        assert_eq!((table.route(PEER), table.closes()), (None, [(id, how)].into()));
    }
}

#[test]
fn a_run_that_is_back_before_its_death_is_published_is_still_held() {
    let mut table = Table::of(1);
    for event in [Event::Joined(member(5)), Event::Died(member(5)), Event::Joined(member(5))] {
        table.handle_event(&event);
    }
    table.handle_published();
    table.accept(2, &hello(2, 6));
    assert_eq!(table.route(PEER), None);
}

/// §5.7.8.
#[test]
fn the_stranger_that_is_idle_longest_gives_way_and_no_member_does() {
    let mut table = Table::of(1);
    table.publish(&Event::Joined(member(5)));
    let of_member = table.accept(2, &hello(2, 5));
    let strangers = [10, 11, 12, 13, 14, 15, 16, 17].map(|id| table.accept(id, &hello(id, 5)));
    // Older connections have been idle for longer. The oldest is a member's and `strangers[0]` is
    // busy, so `strangers[1]` must be closed.
    let idle_since = |id: ConnectionId| (id != strangers[0]).then(|| Instant::from_nanos(id.0));
    let mut knock = |at| table.handle_accepted(at, Some(addr(99)), idle_since);
    assert_eq!(knock(NOW + STRANGER_IDLE_MIN), Err(NoConnection::TooMany));
    assert!(knock(NOW + 2 * STRANGER_IDLE_MIN).is_ok());
    assert_eq!(table.closes(), [(strangers[1], Close::Gone)]);
    assert_eq!((table.len(), table.route(PEER)), (9, Some(of_member)));
}

/// §4.15.1.
#[test]
fn lifelines_are_dialled_but_not_during_a_backoff() {
    let mut table = Table::of(1);
    assert!(!table.keep(NOW, &[to(2)]));
    let first = table.route(PEER).expect("it is dialled");
    assert!(table.handle_closed(NOW, first, None), "the dial has failed");
    assert!(!table.keep(NOW, &[to(2)]) && table.is_empty());
    table.keep(NOW + BACKOFF_MIN, &[to(2)]);
    let second = table.route(PEER).expect("it is dialled again");
    assert_eq!(table.greet(second, &hello(2, 5)), Ok(()));
    assert!(table.keep(NOW, &[to(2)]) && table.is_lifeline(second));
    assert!(table.keep(NOW, &[]) && !table.is_lifeline(second));
}

fn at(millis: u64) -> Now {
    let since = Duration::from_millis(millis);
    Now { mono: NOW + since, wall: WallTime::from_nanos(1_700_000_000 << 30) + since }
}

/// Node `id`, with the secret of the cluster.
fn sealed(id: u8) -> Endpoint<RustCrypto> {
    let config = Config::lan();
    let own = NodeId::new(id.into());
    let started = Timestamp::at(at(0).wall);
    let seal = Seal::new(RustCrypto::default(), &config.cluster, own, &[7; 32], started);
    let epoch = Epoch::at(at(0).wall);
    let metadata = Metadata::new();
    let local = Local { id: own, epoch, addr: addr(id), metadata };
    let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
    Endpoint::new(config, local, Some(seal), clock, 1, at(0)).expect("it is valid")
}

fn join(endpoint: &mut Endpoint<RustCrypto>, seed: SocketAddr) {
    endpoint.membership_mut().join(at(0));
    endpoint.handle_timeout(at(0), |_| None);
    assert!(endpoint.poll_lookup());
    endpoint.handle_report(at(0), Report::Seeds([seed].into()));
}

/// §2.6.
#[test]
fn an_endpoint_with_a_seal_announces_its_key_and_hears_nothing_in_clear() {
    let mut endpoint = sealed(1);
    let key = endpoint.seal_mut().map(|seal| seal.key_in_use().to_string());
    assert_eq!(endpoint.membership().local().metadata.get(KEY_ID_KEY), key.as_deref());
    let len_max = endpoint.membership().config().datagram_len_max;
    assert_eq!(len_max + OVERHEAD, Config::lan().datagram_len_max);
    assert_eq!(endpoint.handle_datagram(at(0), addr(2), &mut [1; 64]), Err(Refusal::Plain));
}

/// §2.8.
#[test]
fn no_datagram_leaves_without_randomness() {
    // Node 1 learns of node 2 over a connection that it has accepted.
    let [mut near, mut far] = [1, 2].map(sealed);
    join(&mut far, addr(1));
    let id = near.handle_accepted(at(0), addr(2), |_| None).expect("there is room");
    let peer = PeerHello { epoch: far.membership().local().epoch, ..hello(2, 0) };
    near.handle_connection(at(0), id, &rpc::Event::Connected(peer));
    let mut buf = Vec::new();
    while let Some(output) = far.poll_output(at(0), &mut buf) {
        if let Output::Gossip(..) = output {
            near.handle_connection(at(0), id, &rpc::Event::Gossip(buf.clone().into()));
        }
    }
    let mut outputs = Vec::new();
    for now in (0..100).map(|step| at(step * 100)) {
        near.handle_timeout(now, |_| None);
        while let Some(output) = near.poll_output(now, &mut buf) {
            if output == Output::Random && outputs.contains(&Output::Unsealed) {
                near.handle_report(now, Report::Random([9; 32]));
            }
            if let Output::Datagram(_) | Output::Random | Output::Unsealed = output {
                outputs.push(output);
            }
        }
    }
    let wanted = [Output::Random, Output::Unsealed, Output::Random, Output::Datagram(addr(2))];
    assert_eq!(outputs[..4], wanted);
    let seal::Stats { sealed, .. } = near.seal_mut().expect("it has one").stats();
    assert_eq!(sealed, outputs.len() as u64 - 3);
}

/// §4.8.
#[test]
fn a_dial_comes_before_its_gossip_and_its_end_backs_off() {
    let mut endpoint = sealed(1);
    let seed = Destination::new(addr(2), None);
    let mut buf = Vec::new();
    join(&mut endpoint, seed.addr);
    let outputs: Vec<_> = from_fn(|| endpoint.poll_output(at(0), &mut buf)).collect();
    let id = ConnectionId(0);
    let dial = Action::Dial { id, to: seed, not_before: NOW, trouble: None };
    assert_eq!(outputs, [Output::Action(dial), Output::Gossip(id, seed)]);
    endpoint.handle_connection(at(0), id, &rpc::Event::Closed(CloseReason::Lost));
    assert!(endpoint.table(|table| table.is_empty() && table.is_backing_off(NOW, seed)));
    assert_eq!(endpoint.membership().sizes().exchanges, 0, "nothing waits for the answer");
}
