//! Nodes with a secret on real sockets: the bytes sent, the peers accepted, and key rotation.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use chinwag_conformance::probe::{Echo, PATIENCE, Probe, patient, sees};
use chinwag_conformance::tools::Tally;
use chinwag_tests::authority::Authority;
use chinwag_tests::keys::secret;
use chinwag_tokio::error::{KeyError, RemoveKeyError};
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::{Event, NodeId, Secret, Tokio, chinwag};

use crate::recording::{Record, Recording};

type Node = chinwag::Node;

/// A node of the cluster `whispers`, with or without a secret.
async fn start(id: u64, secret: Option<Secret>, seeds: &[&Node], record: &Record) -> Node {
    let runtime = Tokio::new(tokio::runtime::Handle::current());
    let builder = Node::builder(id, ([127, 0, 0, 1], 0).into())
        .cluster("whispers")
        .metadata_entry("password", "hunter2")
        .config(patient())
        .seeds(seeds.iter().map(|node| node.local_addr().to_string()));
    let builder = match secret {
        Some(secret) => builder.secret(secret),
        None => builder,
    };
    let node = builder.start_on(Arc::new(Recording(runtime, record.clone()))).await;
    let node = node.expect("starts");
    node.add_service(Probe::default()).expect("added");
    node
}

async fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let waited = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waited).await.unwrap_or_else(|_| panic!("{what}"));
}

fn contains(record: &Record, wanted: &[u8]) -> bool {
    record.sent().windows(wanted.len()).any(|it| it == wanted)
}

/// Returns the traffic of two nodes that exchange names, metadata, a broadcast, a message and a
/// call.
async fn whisper(secret: Option<Secret>) -> Record {
    let record = Record::default();
    let one = start(0x0123_4567_89ab_cdef, secret.clone(), &[], &record).await;
    let two = start(2, secret, &[&one], &record).await;
    sees(&one, 1).await;
    sees(&two, 1).await;
    let mut watch = two.watch();
    one.broadcast(b"a word to all").expect("sent");
    one.send(2, b"a word to one").expect("sent");
    let mut heard = 0;
    while heard < 2 {
        let event = tokio::time::timeout(PATIENCE, watch.next()).await.expect("in time");
        heard += usize::from(matches!(
            event.expect("an event"),
            Event::Broadcast { .. } | Event::Message { .. }
        ));
    }
    let client = one.client::<Probe>(2);
    let echoed = client.call(&Echo { text: "a word in a call".into() }).await.expect("answered");
    assert_eq!(echoed.text, "a word in a call");
    one.leave().await.expect("left");
    record
}

#[tokio::test]
async fn nothing_leaves_a_node_in_clear() {
    let words: [&[u8]; 9] = [
        b"whispers",
        b"password",
        b"hunter2",
        b"a word to all",
        b"a word to one",
        b"a word in a call",
        b"probe",
        b"echo",
        // The id of node 1, as it travels.
        &0x0123_4567_89ab_cdef_u64.to_le_bytes(),
    ];
    // As a control, every word must be found in unencrypted traffic.
    let clear = whisper(None).await;
    for word in words {
        assert!(
            contains(&clear, word),
            "{:?} is not found in clear",
            word.escape_ascii().to_string()
        );
    }
    let encrypted = whisper(Some(secret(1))).await;
    for word in words {
        assert!(!contains(&encrypted, word), "{:?}", word.escape_ascii().to_string());
    }
}

#[tokio::test]
async fn who_has_another_secret_or_none_is_not_let_in() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let record = Record::default();
    let one = start(1, Some(secret(1)), &[], &record).await;
    let other = start(2, Some(secret(2)), &[&one], &record).await;
    let plain = start(3, None, &[&one], &record).await;
    eventually("both ends have refused", || {
        other.stats().handshakes_refused > 0 && one.stats().handshakes_refused > 1
    })
    .await;
    let two = start(4, Some(secret(1)), &[&one], &record).await;
    sees(&two, 1).await;
    sees(&one, 1).await;
    assert_eq!(one.members().members()[0].id, NodeId::new(4));
    for outsider in [&other, &plain] {
        assert!(outsider.members().members().is_empty());
        let found = outsider.stats();
        assert_eq!(found.membership.datagrams_out, 0, "nobody to send one to");
    }
}

/// A stalled handshake times out, and delays no other connection (`docs/protocol.md` §5.13.3).
#[tokio::test]
async fn a_handshake_that_stands_still_ends() {
    use std::io::{Read as _, Write as _};
    let rpc = rpc::Config { hello_timeout: Duration::from_millis(500), ..rpc::Config::default() };
    let runtime = Tokio::new(tokio::runtime::Handle::current());
    let one = Node::builder(1, ([127, 0, 0, 1], 0).into()).cluster("whispers").rpc(rpc);
    let one = one.config(patient()).secret(secret(1)).start_on(Arc::new(runtime)).await;
    let one = one.expect("starts");
    one.add_service(Probe::default()).expect("added");
    let begin = |beginning: &[u8]| {
        let mut stream = std::net::TcpStream::connect(one.local_addr()).expect("it listens");
        stream.write_all(beginning).expect("it is read");
        stream
    };
    // The peer sends nothing, part of a TLS record, or part of a ClientHello of 512 bytes.
    let beginnings = [&b""[..], b"\x16\x03", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"];
    let slow: Vec<_> = beginnings.iter().cycle().take(60).map(|bytes| begin(bytes)).collect();
    let two = start(2, Some(secret(1)), &[&one], &Record::default()).await;
    sees(&two, 1).await;
    let echoed = two.client::<Probe>(1).call(&Echo { text: "at once".into() }).await;
    assert_eq!(echoed.expect("answered").text, "at once");
    let ended = tokio::task::spawn_blocking(move || {
        for mut stream in slow {
            stream.set_read_timeout(Some(PATIENCE)).expect("set");
            // An alert may come before the end, or a reset in its place.
            let mut rest = Vec::new();
            if let Err(error) = stream.read_to_end(&mut rest) {
                assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "it does not end");
            }
        }
    });
    ended.await.expect("all have ended");
}

/// A datagram that was not sealed with the secret has no effect.
#[tokio::test]
async fn a_datagram_in_clear_is_not_heard() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let record = Record::default();
    let clear = Record::default();
    // An unencrypted cluster of the same name supplies well-formed datagrams.
    let liar = start(1, None, &[], &clear).await;
    let helper = start(2, None, &[&liar], &clear).await;
    sees(&liar, 1).await;
    sees(&helper, 1).await;
    let one = start(3, Some(secret(1)), &[], &record).await;
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let recorded = clear.sent();
    for datagram in recorded.chunks(200).take(50) {
        socket.send_to(datagram, one.local_addr()).expect("sent");
    }
    for first in [0x81, 0x80, 0xff] {
        socket.send_to(&[first; 100], one.local_addr()).expect("sent");
    }
    eventually("they are counted", || {
        let seal = one.stats().seal;
        let sealed_form = seal.malformed + seal.unknown_key + seal.forged;
        sealed_form >= 3 && seal.plain > 0
    })
    .await;
    assert_eq!(one.stats().membership.datagrams_in, 0);
    assert!(one.members().members().is_empty());
}

/// Rotates the key ten times while every node calls every other one (`docs/protocol.md` §5.13.5).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_change_under_load_and_no_call_fails() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let record = Record::default();
    let one = start(1, Some(secret(0)), &[], &record).await;
    let two = start(2, Some(secret(0)), &[&one], &record).await;
    let three = start(3, Some(secret(0)), &[&one], &record).await;
    let nodes = [&one, &two, &three];
    for node in nodes {
        sees(node, 2).await;
    }
    let mut watches: Vec<_> = nodes.iter().map(|node| node.watch()).collect();
    let is_over = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let (mut callers, mut answered) = (Vec::new(), Vec::new());
    for (from, to) in [(&one, 2), (&two, 3), (&three, 1), (&two, 1)] {
        let (client, is_over) = (from.client::<Probe>(to).timeout(PATIENCE), is_over.clone());
        let calls = Arc::new(Tally::default());
        answered.push(calls.clone());
        callers.push(tokio::spawn(async move {
            while !is_over.load(std::sync::atomic::Ordering::SeqCst) {
                client.call(&Echo { text: "on".into() }).await.expect("no call fails");
                calls.add();
                tokio::task::yield_now().await;
            }
            calls.count()
        }));
    }
    for round in 1..=10 {
        let old = one.security().expect("encrypted").key_in_use();
        let mut new = old;
        for node in nodes {
            new = node.security().expect("encrypted").install(&secret(round)).expect("room");
        }
        assert_ne!(new, old);
        for node in nodes {
            let security = node.security().expect("encrypted");
            assert_eq!(security.remove(old), Err(RemoveKeyError::Key(KeyError::InUse(old))));
            security.use_key(new).expect("installed");
        }
        // Wait for two more answers per caller: the second is sure to use a new connection. A
        // request that is unread on an old connection when its key is removed is sent again, but it
        // would run out of attempts if that happened in every rotation.
        for calls in &answered {
            let wanted = calls.count() + 2;
            eventually("calls go on", || calls.count() >= wanted).await;
        }
        for node in nodes {
            // The removal fails until every member is known to use the new key.
            eventually("nobody uses the old key", || {
                node.security().expect("encrypted").remove(old).is_ok()
            })
            .await;
        }
        assert_eq!(two.security().expect("encrypted").keys(), [new]);
    }
    is_over.store(true, std::sync::atomic::Ordering::SeqCst);
    for caller in callers {
        assert!(caller.await.expect("no caller panics") > 10);
    }
    for watch in &mut watches {
        while let Some(event) = watch.try_next() {
            // A node that is short of CPU may be suspected briefly.
            let is_trouble = matches!(event, Event::Died(_) | Event::Left(_));
            assert!(!is_trouble, "{event:?}");
        }
    }
}

#[tokio::test]
async fn a_key_that_a_member_uses_is_not_removed_by_mistake() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let record = Record::default();
    let one = start(1, Some(secret(0)), &[], &record).await;
    let two = start(2, Some(secret(0)), &[&one], &record).await;
    sees(&one, 1).await;
    sees(&two, 1).await;
    let security = one.security().expect("encrypted");
    let old = security.key_in_use();
    let new = security.install(&secret(1)).expect("room");
    two.security().expect("encrypted").install(&secret(1)).expect("room");
    security.use_key(new).expect("installed");
    eventually("two has been heard", || security.peers() == [(NodeId::new(2), old)]).await;
    let refused = security.remove(old).expect_err("two uses it");
    assert_eq!(refused, RemoveKeyError::StillUsed(old, vec![NodeId::new(2)]));
    assert!(refused.to_string().contains("still used by 1 live member"), "{refused}");
    two.security().expect("encrypted").use_key(new).expect("installed");
    eventually("two uses the new one", || security.remove(old).is_ok()).await;
}

/// §5.14.4.
#[tokio::test]
async fn nodes_with_certificates_meet_and_read_them_again() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let authority = Authority::new("whispers", 1..=2);
    let begin = async |id: u64, seeds: &[&Node]| {
        let node = Node::builder(id, ([127, 0, 0, 1], 0).into())
            .cluster("whispers")
            .config(patient())
            .seeds(seeds.iter().map(|node| node.local_addr().to_string()))
            .secret(secret(1))
            .certificates(authority.certificates(id));
        let runtime = Tokio::new(tokio::runtime::Handle::current());
        let node = node.start_on(Arc::new(runtime)).await.expect("starts");
        node.add_service(Probe::default()).expect("added");
        node
    };
    let one = begin(1, &[]).await;
    let two = begin(2, &[&one]).await;
    sees(&one, 1).await;
    sees(&two, 1).await;
    let echoed = one.client::<Probe>(2).call(&Echo { text: "by name".into() }).await;
    assert_eq!(echoed.expect("answered").text, "by name");

    // The secret alone does not open a connection.
    let outsider = start(3, Some(secret(1)), &[&one], &Record::default()).await;
    eventually("both ends have refused", || {
        outsider.stats().handshakes_refused > 0 && one.stats().handshakes_refused > 0
    })
    .await;
    assert!(outsider.members().members().is_empty());
    assert_eq!(one.members().members().len(), 1);
    let reload = |node: &Node| {
        let security = node.security().expect("encrypted");
        security.reload_certificates().expect("they are good")
    };
    assert!(!reload(&one), "they are the same files");
    // Replace all files with those of another certificate authority.
    let other = Authority::with_root(200, "whispers", 1..=2);
    for name in ["roots.pem", "revoked.pem", "1.pem", "1.key", "2.pem", "2.key"] {
        std::fs::copy(other.path(name), authority.path(name)).expect("copied");
    }
    assert!(reload(&one) && reload(&two));
    let echoed = one.client::<Probe>(2).call(&Echo { text: "again".into() }).await;
    assert_eq!(echoed.expect("answered over a new connection").text, "again");
}
