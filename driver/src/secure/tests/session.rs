//! The public [`Tls`] and [`Session`], with bytes carried by hand.

use std::assert_matches;
use std::io::ErrorKind;

use super::certificates::Authority;
use super::*;
use crate::secure::Session;

fn tls(secret: u8, also_accepted: &[u8]) -> Tls {
    let secret_of = |byte: &u8| Secret::from_bytes([*byte; 32]);
    let also_accepted: Vec<_> = also_accepted.iter().map(secret_of).collect();
    Tls::new("demo", &secret_of(&secret), &also_accepted)
}

fn encrypted(from: &mut Session, plain: &[u8]) -> Vec<u8> {
    assert_eq!(from.write(&[IoSlice::new(plain)]).expect("taken"), plain.len());
    let mut wire = Vec::new();
    from.write_tls(&mut wire).expect("a vector takes all");
    wire
}

/// Runs a handshake until it completes or fails, and returns both sessions.
fn meet(dialer: &Tls, acceptor: &Tls) -> [Session; 2] {
    let mut ends = [dialer.dial().expect("random bytes"), acceptor.accept()];
    for (from, to) in [(0, 1), (1, 0), (0, 1), (1, 0)] {
        let _taken_or_not = ends[from].write(&[IoSlice::new(b"hello")]);
        let mut wire = Vec::new();
        ends[from].write_tls(&mut wire).expect("a vector takes all");
        let mut left = &wire[..];
        while !left.is_empty() && ends[to].read_tls(&mut left).is_ok() {}
        let _read_or_not = ends[to].read(&mut [0; 64]);
    }
    ends
}

/// §5.13.2.
#[test]
fn a_common_secret_lets_in_and_another_is_refused_at_both_ends() {
    for mut end in meet(&tls(1, &[2]), &tls(2, &[])) {
        assert_eq!((end.is_handshaking(), end.poll_refusal()), (false, None));
        assert!(end.may_be(NodeId::new(7)));
    }
    for mut end in meet(&tls(1, &[2]), &tls(3, &[])) {
        assert_eq!(end.poll_refusal(), Some(RefusalReason::OtherSecret));
        assert_eq!(end.poll_refusal(), None, "it is reported once");
        assert_eq!(end.read(&mut [0; 8]).expect_err("refused").kind(), ErrorKind::InvalidData);
    }
}

/// §5.14.
#[test]
fn a_certificate_binds_the_peer_to_its_id() {
    let authority = Authority::new("ours");
    let tls = |id: u64, name| {
        authority.issue_to(id);
        Tls::with_certificates("demo", NodeId::new(id), &authority.certificates(name))
    };
    let [one, two] = meet(&tls(1, "1").expect("good"), &tls(2, "2").expect("good"));
    let ids = |end: &Session| [1, 2].map(|id| end.may_be(NodeId::new(id)));
    assert_eq!((ids(&one), ids(&two)), ([false, true], [true, false]));
    assert_matches!(tls(3, "1"), Err(CertificateFault::OtherName(_)));
}

/// Returns the length of each read of what `wire` holds, the bytes, and how the reads ended.
fn read_all(to: &mut Session, mut wire: &[u8]) -> (Vec<usize>, Vec<u8>, ErrorKind) {
    let mut lens = Vec::new();
    let mut came = Vec::new();
    let mut buf = vec![0; 128 << 10];
    loop {
        let read = match to.read(&mut buf) {
            Err(error) if error.kind() == ErrorKind::WouldBlock && !wire.is_empty() => {
                let before = wire.len();
                let taken = to.read_tls(&mut wire);
                if let Ok(taken) = taken {
                    assert_eq!(taken, before - wire.len(), "it counts what the input gave");
                    continue;
                }
                taken
            }
            read => read,
        };
        match read {
            Ok(len) => {
                lens.push(len);
                came.extend_from_slice(&buf[..len]);
            }
            Err(error) => return (lens, came, error.kind()),
        }
    }
}

#[test]
fn a_whole_transmit_is_one_write_and_four_records_are_one_read() {
    let [mut from, mut to] = meet(&tls(1, &[]), &tls(1, &[]));
    let len = chinwag_core::rpc::Config::default().transmit_len_max;
    let data: Vec<u8> = (0..251).cycle().take(len).collect();
    let (lens, came, end) = read_all(&mut to, &encrypted(&mut from, &data));
    assert_eq!((lens, end), (vec![64 << 10; 4], ErrorKind::WouldBlock));
    assert!(came == data);
    let more = [IoSlice::new(&data), IoSlice::new(b"more")];
    assert_eq!(from.write(&more).expect("taken"), len, "it holds no more than that");
}

/// §5.13.
#[test]
fn records_before_a_damaged_one_arrive_and_then_the_error() {
    let [mut from, mut to] = meet(&tls(1, &[]), &tls(1, &[]));
    let mut wire = encrypted(&mut from, &vec![9; 64 << 10]);
    wire[40_000] ^= 1;
    let (_, came, end) = read_all(&mut to, &wire);
    assert!(came == [9; 32 << 10], "{} bytes", came.len());
    assert_eq!((end, to.poll_refusal()), (ErrorKind::InvalidData, None));
}

/// §5.13.4.
#[test]
fn a_close_before_the_handshake_follows_what_was_written() {
    let tls = tls(1, &[]);
    let mut ends = [tls.dial().expect("random bytes"), tls.accept()];
    ends[0].write(&[IoSlice::new(b"hello")]).expect("taken");
    ends[0].close();
    for (from, to) in [(0, 1), (1, 0), (0, 1)] {
        let wire = encrypted(&mut ends[from], b"");
        assert_eq!(ends[to].read_tls(&mut &wire[..]).expect("good"), wire.len());
    }
    let reads = [(); 2].map(|()| ends[1].read(&mut [0; 8]).expect("bytes, and then the end"));
    assert_eq!(reads, [5, 0]);
}
