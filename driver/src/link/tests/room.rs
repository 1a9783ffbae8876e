//! Blocked senders are woken when a connection has capacity again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use super::*;

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Bytes free their space in the queue when the link's task takes them, even if the write blocks.
#[test]
fn a_sender_is_notified_of_room_while_the_stream_takes_nothing() {
    let tight = rpc::Config { outbound_len_max: 64 * 1024, ..rpc::Config::default() };
    let pair = Pair::new([tight, rpc::Config::default()]);
    let to = Destination::new(addr(2), Some(NodeId::new(2)));
    let link = pair.sides[0].links.find_or_dial(pair.runtime.now(), to).expect("a link");
    pair.runtime.run();
    let stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    let blocker = stream.write_blocker();
    pair.sides[1].links.accept(pair.runtime.now(), Box::new(stream));
    pair.runtime.run();

    let port = Arc::<Port>::default();
    let request = request(b"", Shape::CLIENT_STREAMING);
    let begun = link
        .begin(pair.runtime.now(), |it| it.request(pair.runtime.now(), request), Some(&port), None)
        .expect("it has room");
    let call = Call::new(link, begun);
    let ours = RemoteEnd::of_call(&call, port);
    pair.runtime.run();
    let woken = Arc::<Woken>::default();
    let waker = Waker::from(woken.clone());
    let chunk = Bytes::from(vec![1; 40_000]);
    let send = || ours.poll_send(&mut Context::from_waker(&waker), &chunk, &[]).is_ready();
    assert!(send(), "the first one makes the window larger");
    pair.runtime.run();

    blocker.block();
    let sent = (0..20).take_while(|_| send()).count();
    assert!((1..20).contains(&sent), "{sent} wait for the socket");
    assert!(!woken.0.load(Ordering::SeqCst));
    pair.runtime.run();
    assert!(woken.0.load(Ordering::SeqCst));
}

/// If consumed answers still counted against the limit, a long-lived connection would reach it.
#[test]
fn a_large_answer_that_is_taken_leaves_nothing_behind() {
    let tight = rpc::Config { message_len_max: 51_000, answers_out_max: 0, ..Default::default() };
    let pair = Pair::holding([tight, rpc::Config::default()], 0);
    let link = pair.connect();
    let body = [b"echo ", &[b'.'; 50_000][..]].concat().leak();
    for _ in 0..10 {
        assert_eq!(pair.call(&link, body).result.expect("answered").len(), 50_005);
    }
    let untaken = [(); 5].map(|()| pair.begin(&link, body).expect("it has room"));
    pair.runtime.run();
    let ended = untaken.map(|call| pair.runtime.block_on(call).1.result.is_ok());
    assert_eq!(ended, [true, true, true, true, false]);
}

/// The fake runtime polls tasks that nobody has woken, so other tests cannot see a missing wake.
#[test]
fn whatever_queues_bytes_wakes_the_task_of_the_link() {
    type Verb = fn(&Arc<Link>, &RemoteEnd, Now);
    let verbs: [(&str, Verb); 5] = [
        ("call", |link, _, now| {
            _ = link.begin(now, |it| it.request(now, request(b"", Shape::UNARY)), None, None);
        }),
        ("gossip", |link, _, now| _ = link.gossip(now, b"news")),
        ("finish", |_, end, _| end.finish()),
        ("go away", |link, _, now| link.go_away(now)),
        ("drain", |link, _, now| link.drain(now)),
    ];
    for (name, verb) in verbs {
        let pair = Pair::default();
        let link = pair.connect();
        let (_call, ours, _theirs) = pair.open(&link);
        let woken = Arc::<Woken>::default();
        link.task_waker.begin(&Waker::from(woken.clone()));
        verb(&link, &ours, pair.runtime.now());
        assert!(woken.0.load(Ordering::SeqCst), "{name}");
    }
}
