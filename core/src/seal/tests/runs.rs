//! §2.7, §2.9: the key that is chosen for a peer, and sessions that begin by the stamps of its run.

use super::*;

const TWO: NodeId = NodeId::new(2);

/// A datagram of run 0 of node `from`, stamped at `secs`.
fn of_run(seal: &mut Seal<RustCrypto>, from: u64, to: u64, secs: u64) -> Vec<u8> {
    let mut datagram = payload(from, secs, 20);
    datagram[17..23].fill(0);
    assert!(seal.seal(NodeId::new(to), &mut datagram));
    datagram
}

fn key_of(datagram: &[u8]) -> KeyId {
    KeyId::new(u32::from_le_bytes(datagram[1..5].try_into().unwrap()))
}

/// Node `id` with both keys, using the new one.
fn switched(id: u64) -> (Seal<RustCrypto>, KeyId, KeyId) {
    let mut seal = node(id, 0);
    let old = seal.key_in_use();
    let new = seal.install(&OTHER).unwrap();
    seal.use_key(new).unwrap();
    (seal, old, new)
}

/// §2.7.
#[test]
fn a_member_is_sealed_for_with_the_key_that_it_announces() {
    let (mut one, old, new) = switched(1);
    let mut two = node(2, 0);
    one.handle_member(TWO, Epoch::new(0), Some(old));
    assert!(open(&mut two, &of_run(&mut one, 1, 2, 1), 1).unwrap().is_proven());
    assert_eq!(key_of(&of_run(&mut one, 1, 3, 1)), new, "nothing is known of node 3");
    one.handle_gone(TWO);
    assert_eq!(key_of(&of_run(&mut one, 1, 2, 2)), old, "it may only have paused");
    one.remove(old).unwrap();
    assert_eq!(key_of(&of_run(&mut one, 1, 2, 3)), new);
}

/// §2.7.
#[test]
fn a_datagram_under_the_key_in_use_outweighs_late_metadata() {
    let (mut one, old, new) = switched(1);
    let (mut two, ..) = switched(2);
    one.handle_member(TWO, Epoch::new(0), Some(old));
    assert!(open(&mut one, &of_run(&mut two, 2, 1, 1), 1).is_ok());
    assert_eq!(key_of(&of_run(&mut one, 1, 2, 2)), new);
    one.handle_member(TWO, Epoch::new(5), Some(old));
    assert_eq!(key_of(&of_run(&mut one, 1, 2, 6)), old, "a later run has shown nothing");
}

/// §2.8. A salt with a counter that begins again would repeat nonces.
#[test]
fn no_two_sessions_share_a_salt() {
    let (mut one, old, _) = switched(1);
    one.handle_member(TWO, Epoch::new(0), Some(old));
    let mut datagrams = [2, 3].map(|to| of_run(&mut one, 1, to, 1)).to_vec();
    one.remove(old).unwrap();
    one.install(&SECRET).unwrap();
    datagrams.push(of_run(&mut one, 1, 2, 2));
    let salts: BTreeSet<_> = datagrams.iter().map(|it| it.last_chunk::<SALT_LEN>()).collect();
    assert_eq!(salts.len(), 3);
}

/// §2.9.
#[test]
fn a_later_stamp_of_a_proven_run_begins_a_session_whatever_the_clocks_say() {
    // In the first case, the sender's clock is behind. In the second, the receiver's clock was
    // ahead when the receiver started.
    for (started, ahead) in [(0, 120), (5_000, 0)] {
        let mut one = node(1, 0);
        let mut two = node(2, started);
        let withheld = of_run(&mut one, 1, 2, 5);
        one.handle_random(at(9), Epoch::new(0), &[1; 32]);
        let proof = open(&mut two, &of_run(&mut one, 1, 2, 10), 10 + ahead).unwrap();
        assert!(!proof.is_proven());
        two.prove(&proof);
        one.handle_random(at(600), Epoch::new(0), &[2; 32]);
        let later = of_run(&mut one, 1, 2, 600);
        assert!(open(&mut two, &later, 600 + ahead).unwrap().is_proven());
        assert_eq!(open(&mut two, &later, 600 + ahead), Err(Refusal::Replayed));
        assert!(!open(&mut two, &withheld, 600 + ahead).unwrap().is_proven());
        let of_another_run = sealed(&mut node_of(CLUSTER, 1, 601, 3), 2, 601);
        assert!(!open(&mut two, &of_another_run, 601 + ahead).unwrap().is_proven());
    }
}
