//! A link without a node: two tables of links over streams in memory, and an [`Answerer`] in the
//! place of services.

mod endings;
mod moving;
mod room;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::__driver::drain::{Connections, OpenWork};
use chinwag_core::__driver::{ConnectionExt, TableExt};
use chinwag_core::clock::SharedHlc;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::{self, Destination, Member};
use chinwag_core::rpc::{
    self, Body, Code, Event, Fingerprint, Headers, InboundId, Request, RequestError, Shape,
    Sharing, Status, StreamRef,
};
use chinwag_core::time::Now;

use super::call::Call;
use super::handle::Link;
use super::one_way::channels::Watch;
use super::serve::{Inbound, Serve};
use super::state::ports::{Port, Ports};
use super::streams::RemoteEnd;
use super::table::Links;
use super::task::LinkTask;
use crate::base::runtime::Runtime;
use crate::base::runtime::fake::FakeRuntime;
use crate::base::sync::lock;
use crate::life::owned_task::OwnedTask;
use crate::life::state::{NodeParts, NodeState};
use crate::message::answer::Response;

/// What an [`Answerer`] has seen of its connections, in order.
type Seen = Arc<Mutex<Vec<String>>>;

/// Answers a request by its body: `echo…` gets its own bytes, `refuse…` a failure, `hold…` nothing.
/// `slow…` takes a second and gets nothing. The chunks of a stream are echoed.
#[derive(Default)]
struct Answerer {
    runtime: Arc<FakeRuntime>,
    seen: Seen,
    ends: Arc<Mutex<Vec<RemoteEnd>>>,
    /// For each one-way message, whether a leave would have waited at the moment of its delivery.
    were_awaited: Mutex<Vec<bool>>,
}

impl Serve for Answerer {
    fn inbound(self: Arc<Self>, link: &Arc<Link>) -> Box<dyn Inbound> {
        Box::new(Answers { answerer: self, link: link.clone() })
    }
}

struct Answers {
    answerer: Arc<Answerer>,
    link: Arc<Link>,
}

impl Answers {
    fn answer(&self, now: Now, id: InboundId, body: &Bytes, shape: Shape) {
        let text = String::from_utf8_lossy(body).into_owned();
        lock(&self.answerer.seen).push(format!("request {text}"));
        if shape.is_streaming() {
            lock(&self.answerer.ends).extend(RemoteEnd::of_inbound(&self.link, id));
        } else if text.starts_with("echo") {
            let result = Ok(body.clone().into());
            let response =
                Response { headers: Headers::new(), attachments: Vec::new().into(), result };
            self.link.respond(now, id, &response);
        } else if text.starts_with("slow") {
            let runtime = &self.answerer.runtime;
            lock(&self.answerer.seen)
                .push(format!("{:?} late", runtime.now().mono.since(now.mono)));
            runtime.advance(Duration::from_secs(1));
        } else if text.starts_with("refuse") {
            let refused = Status::never_ran(Code::Overloaded, "as asked");
            self.link.respond(now, id, &refused.into());
        }
    }
}

impl Inbound for Answers {
    fn handle(&mut self, now: Now, events: &mut VecDeque<Event>) -> usize {
        for event in events {
            match event {
                Event::Request { id, body, shape, .. } => self.answer(now, *id, body, *shape),
                Event::OneWay { body, .. } => {
                    let text = String::from_utf8_lossy(body);
                    lock(&self.answerer.seen).push(format!("one-way message {text}"));
                    lock(&self.answerer.were_awaited).push(self.link.state.lock().is_dispatching);
                }
                Event::Cancelled(_) => lock(&self.answerer.seen).push("cancelled".into()),
                _ => {}
            }
        }
        0
    }

    fn finish(&mut self) {
        lock(&self.answerer.seen).push("finished".into());
    }
}

struct Side {
    links: Arc<Links>,
    answerer: Arc<Answerer>,
}

/// Two sides on one runtime; the first dials the second.
struct Pair {
    runtime: Arc<FakeRuntime>,
    sides: [Side; 2],
}

const CONNECTIONS_MAX: usize = 2;

impl Pair {
    fn new(configs: [rpc::Config; 2]) -> Self {
        Self::holding(configs, usize::MAX)
    }

    /// The first side holds at most `held_max` bytes for its peers.
    fn holding(configs: [rpc::Config; 2], held_max: usize) -> Self {
        let runtime = Arc::<FakeRuntime>::default();
        let mut id = 0;
        let sides = configs.map(|config| {
            id += 1;
            let parts = NodeParts {
                runtime: runtime.clone(),
                id: NodeId::new(id),
                epoch: Epoch::new(1),
                addr: addr(id),
                is_guest: false,
                bound: addr(id),
                cluster: "test".into(),
                security: None,
                rpc: Arc::new(config),
                clock: Arc::new(SharedHlc::new(Duration::from_millis(500))),
                seeds: crate::life::seeds::SeedList::default(),
                held_max: if id == 1 { held_max } else { usize::MAX },
                limits_unsent: true,
            };
            let answerer = Arc::new(Answerer { runtime: runtime.clone(), ..Answerer::default() });
            let serve: Arc<dyn Serve> = answerer.clone();
            let node = Arc::new(NodeState::new(parts, id));
            let serve = Arc::downgrade(&serve);
            let links = Arc::new(Links::new(node, serve, LinkTask::spawn, id, CONNECTIONS_MAX));
            Side { links, answerer }
        });
        Self { runtime, sides }
    }

    /// Returns the first side's link to the second, after the exchange of hellos.
    fn connect(&self) -> Arc<Link> {
        let to = Destination::new(addr(2), Some(NodeId::new(2)));
        let link = self.sides[0].links.find_or_dial(self.runtime.now(), to).expect("a link");
        self.runtime.run();
        let stream = lock(&self.runtime.dialed).pop().expect("it was dialled");
        self.sides[1].links.accept(self.runtime.now(), Box::new(stream));
        self.runtime.run();
        link
    }

    fn begin(&self, link: &Arc<Link>, body: &'static [u8]) -> Result<Call, RequestError> {
        let begun = link.begin(
            self.runtime.now(),
            |it| it.request(self.runtime.now(), request(body, Shape::UNARY)),
            None,
            None,
        )?;
        Ok(Call::new(link.clone(), begun))
    }

    fn call(&self, link: &Arc<Link>, body: &'static [u8]) -> Response {
        let call = self.begin(link, body).expect("it has room");
        self.runtime.block_on(call).1
    }

    /// Opens a stream to the second side. Returns the call, the caller's end and the handler's.
    fn open(&self, link: &Arc<Link>) -> (Call, RemoteEnd, RemoteEnd) {
        let port = Arc::<Port>::default();
        let request = request(b"", Shape::BIDIRECTIONAL);
        let begun = link.begin(
            self.runtime.now(),
            |it| it.request(self.runtime.now(), request),
            Some(&port),
            None,
        );
        let call = Call::new(link.clone(), begun.expect("it has room"));
        let ours = RemoteEnd::of_call(&call, port);
        self.runtime.run();
        (call, ours, lock(&self.sides[1].answerer.ends).pop().expect("it is open"))
    }

    fn seen(&self) -> Vec<String> {
        std::mem::take(&mut *lock(&self.sides[1].answerer.seen))
    }
}

impl Default for Pair {
    fn default() -> Self {
        Self::new([(); 2].map(|()| rpc::Config::default()))
    }
}

fn addr(id: u64) -> std::net::SocketAddr {
    ([10, 0, 0, 1], u16::try_from(id).expect("a small id")).into()
}

pub(crate) fn request(body: &'static [u8], shape: Shape) -> Request<'static> {
    Request {
        service: "service",
        method: "method",
        fingerprint: Fingerprint::new(1),
        headers: Headers::new(),
        deadline: None,
        body: Body::Borrowed(body),
        attachments: &[],
        shape,
        chunk_len_max: 0,
        depth: 0,
        caller: 0,
        sharing: Sharing::default(),
    }
}

/// `docs/protocol.md` §5.4.
#[test]
fn a_request_is_handed_on_and_its_answer_comes_back() {
    let pair = Pair::default();
    let link = pair.connect();
    assert_eq!(link.peer().map(|peer| peer.id), Some(NodeId::new(2)));
    assert_eq!(pair.call(&link, b"echo 1").result, Ok(Bytes::from_static(b"echo 1")));
    assert_eq!(pair.seen(), ["request echo 1"]);
    let again = pair.sides[0].links.find(NodeId::new(2)).expect("it is kept");
    assert!(Arc::ptr_eq(&link, &again));
}

/// §5.14.3. The hello names node 1. It is accepted with node 1's certificate, and refused with node
/// 9's.
#[test]
fn a_hello_with_another_id_than_the_certificate_ends_the_connection() {
    for (proven, is_taken) in [(1, true), (9, false)] {
        let pair = Pair::default();
        let to = Destination::new(addr(2), Some(NodeId::new(2)));
        let link = pair.sides[0].links.find_or_dial(pair.runtime.now(), to).expect("a link");
        pair.runtime.run();
        let call = pair.begin(&link, b"echo 1").expect("it waits");
        let mut stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
        stream.proven = Some(NodeId::new(proven));
        pair.sides[1].links.accept(pair.runtime.now(), Box::new(stream));
        pair.runtime.run();
        assert_eq!(pair.sides[1].links.len(), usize::from(is_taken));
        assert_eq!(pair.sides[1].links.find(NodeId::new(1)).is_some(), is_taken);
        assert_eq!(pair.seen().contains(&"request echo 1".to_owned()), is_taken);
        assert_eq!(pair.runtime.block_on(call).1.result.is_ok(), is_taken);
    }
}

#[test]
fn a_refusal_says_what_the_other_side_said() {
    let pair = Pair::default();
    let link = pair.connect();
    let status = pair.call(&link, b"refuse").result.expect_err("refused");
    let kind = (status.code, status.may_have_run(), status.message.as_str());
    assert_eq!(kind, (Code::Overloaded, false, "as asked"));
}

/// `docs/protocol.md` §5.4.
#[test]
fn dropping_a_call_cancels_it_at_the_other_side() {
    let pair = Pair::default();
    let link = pair.connect();
    let call = pair.begin(&link, b"hold").expect("it has room");
    pair.runtime.run();
    assert_eq!(pair.seen(), ["request hold"]);
    assert!(link.is_busy());
    drop(call);
    pair.runtime.run();
    assert_eq!(pair.seen(), ["cancelled"]);
    assert!(!link.is_busy());
}

#[test]
fn both_directions_of_a_stream_carry_chunks_and_end() {
    let pair = Pair::default();
    let link = pair.connect();
    let (call, ours, theirs) = pair.open(&link);
    for (from, to) in [(&ours, &theirs), (&theirs, &ours)] {
        let chunk = Bytes::from_static(b"chunk");
        let sent =
            pair.runtime.block_on(std::future::poll_fn(|cx| from.poll_send(cx, &chunk, &[])));
        assert_eq!(sent, Ok(()));
        pair.runtime.run();
        let taken = std::future::poll_fn(|cx| to.port.incoming.poll_take(cx));
        let arrival = pair.runtime.block_on(taken).expect("not the end").expect("not a failure");
        assert_eq!(arrival.body, chunk);
        to.release(arrival.held);
    }
    ours.finish();
    pair.runtime.run();
    let end = pair.runtime.block_on(std::future::poll_fn(|cx| theirs.port.incoming.poll_take(cx)));
    assert!(end.is_none(), "the caller has finished");
    let StreamRef::Inbound(id) = theirs.stream else { panic!("an inbound call") };
    theirs.link.respond(pair.runtime.now(), id, &Status::new(Code::AppError, "done").into());
    let (_, response) = pair.runtime.block_on(call);
    assert_eq!(response.error(), Some(Code::AppError));
    let end = pair.runtime.block_on(std::future::poll_fn(|cx| ours.port.incoming.poll_take(cx)));
    let status = end.expect("the failure").map(|chunk| chunk.body).expect_err("no chunk");
    assert_eq!(status.code, Code::AppError);
}

/// `docs/protocol.md` §5.9.
#[test]
fn a_connection_that_is_lost_ends_what_is_open_on_both_sides() {
    let pair = Pair::default();
    let link = pair.connect();
    let call = pair.begin(&link, b"hold").expect("it has room");
    pair.runtime.run();
    let tasks = pair.runtime.tasks_count();
    assert_eq!(tasks, 2, "one for each end of the connection");
    // The second side's node ends, which closes its end of the stream.
    assert!(pair.sides[1].links.node.life.close());
    pair.sides[1].links.close();
    let (_, response) = pair.runtime.block_on(call);
    assert_eq!(response.error(), Some(Code::ConnectionLost));
    pair.runtime.run();
    assert_eq!(pair.seen(), ["request hold", "finished"]);
    assert_eq!((pair.sides[0].links.len(), pair.sides[1].links.len()), (0, 0));
    assert_eq!(pair.runtime.tasks_count(), 0);
    assert!(!link.is_usable() && pair.sides[0].links.find(NodeId::new(2)).is_none());
}

/// A call on a full connection gets the next free slot, even if it is not polled
/// (`docs/protocol.md` §5.12.2).
#[test]
fn a_call_waits_in_its_connection_until_another_has_ended() {
    let few = rpc::Config { in_flight_max: 1, ..rpc::Config::default() };
    let pair = Pair::new([rpc::Config::default(), few]);
    let link = pair.connect();
    let first = pair.begin(&link, b"hold").expect("taken");
    let [second, third] =
        [b"echo 2", b"echo 3"].map(|body| pair.begin(&link, body).expect("taken"));
    pair.runtime.run();
    assert_eq!(pair.seen(), ["request hold"]);
    drop(first);
    pair.runtime.run();
    assert_eq!(pair.seen(), ["cancelled", "request echo 2", "request echo 3"], "nobody has polled");
    for (call, body) in [(third, &b"echo 3"[..]), (second, b"echo 2")] {
        assert_eq!(pair.runtime.block_on(call).1.result, Ok(Bytes::from_static(body)));
    }
}

/// The owner of a `Bytes` may call the node from its `Drop`, so no lock may be held then.
#[test]
fn what_users_gave_is_dropped_where_the_link_is_not_locked() {
    struct Owner(Vec<u8>, Arc<Link>, Arc<std::sync::atomic::AtomicUsize>);

    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    impl Drop for Owner {
        fn drop(&mut self) {
            // This locks the link, so it deadlocks if the lock is already held.
            self.1.is_busy();
            self.2.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        }
    }

    let pair = Pair::default();
    let link = pair.connect();
    let dropped = Arc::<std::sync::atomic::AtomicUsize>::default();
    let owned = |len: usize| Bytes::from_owner(Owner(vec![1; len], link.clone(), dropped.clone()));
    let now = pair.runtime.now();
    // The first body is copied, the second is written without a copy, and the third is cancelled
    // while queued. Each has attachments.
    for (len, is_given_up) in [(10, false), (100_000, false), (100_000, true)] {
        let attachments = [owned(20), owned(0)];
        let body = Body::Owned(owned(len));
        let request = Request { body, attachments: &attachments, ..request(b"", Shape::UNARY) };
        let call = Call::new(
            link.clone(),
            link.begin(now, |it| it.request(now, request), None, None).expect("taken"),
        );
        drop(attachments);
        if is_given_up {
            drop(call);
        } else {
            pair.runtime.run();
            drop(call);
        }
    }
    pair.runtime.run();
    let refused =
        Request { service: "", body: Body::Owned(owned(10)), ..request(b"", Shape::UNARY) };
    assert!(link.begin(now, |it| it.request(now, refused), None, None).is_err());
    assert_eq!(dropped.load(std::sync::atomic::Ordering::SeqCst), 10);
}

/// A leave can check for open work from another thread, after the link's task has parsed the
/// message and the go-away, but before it has delivered the message.
#[test]
fn a_leave_waits_for_a_message_that_arrives_together_with_the_go_away() {
    let pair = Pair::default();
    let link = pair.connect();
    let leaver = &pair.sides[1];
    let accepted = leaver.links.find(NodeId::new(1)).expect("it is connected");
    let mut records =
        chinwag_core::__driver::rpc::channel::Records::<()>::new(&leaver.links.node.rpc, 0);
    accepted.name_record(|origin| records.connect(origin));
    accepted.task_waker.wake();
    pair.runtime.run();

    let now = pair.runtime.now();
    leaver.links.node.life.leave.skip_to_announcement();
    leaver.links.drain(now);
    one_way(&link, now).expect("there is room");
    link.drain(now);
    pair.runtime.run();
    assert_eq!(*lock(&leaver.answerer.were_awaited), [true]);
    assert!(!leaver.links.is_dispatching() && !leaver.links.awaits_go_away());
}

fn progress_of_close(links: &Links) -> Connections {
    let mut work = OpenWork::default();
    links.add_to(&mut work);
    work.connections
}

/// A peer that has received the leaving node's hello may call before it learns of the leave. Those
/// calls must be answered (docs/protocol.md §5.9.5).
#[test]
fn a_leave_waits_for_the_hello_and_the_go_away_of_a_peer_that_was_dialled() {
    let pair = Pair::default();
    let links = &pair.sides[0].links;
    let to = Destination::new(addr(2), Some(NodeId::new(2)));
    links.find_or_dial(pair.runtime.now(), to).expect("a link");
    assert_eq!(progress_of_close(links), Connections::Finished, "nobody has heard of it");
    pair.runtime.run();
    links.drain(pair.runtime.now());
    assert_eq!(progress_of_close(links), Connections::AwaitingPeers, "the peer may have the hello");
    let stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    pair.sides[1].links.accept(pair.runtime.now(), Box::new(stream));
    pair.runtime.run();
    assert_eq!(
        progress_of_close(links),
        Connections::Finished,
        "it is open, and nothing is under way"
    );
    links.drain(pair.runtime.now());
    assert_ne!(progress_of_close(links), Connections::Finished, "until the peer has gone away too");
    pair.runtime.run();
    assert_eq!(progress_of_close(links), Connections::Finished);
    assert_eq!(links.len(), 0);
}

/// Membership has emitted `event`, and the view with it is published.
fn publish(links: &Arc<Links>, event: &membership::Event) {
    links.table(|table| {
        table.handle_event(event);
        table.handle_published();
    });
}

fn hold(links: &Arc<Links>, member: &Member) {
    publish(links, &membership::Event::Updated(member.clone()));
}

/// docs/protocol.md §4.9.5: a dial that reaches the wrong node fails and starts a backoff.
#[test]
fn a_dial_that_ends_elsewhere_backs_off() {
    let pair = Pair::default();
    let links = &pair.sides[0].links;
    let to = Destination::new(addr(2), Some(NodeId::new(9)));
    let link = links.find_or_dial(pair.runtime.now(), to).expect("a link");
    pair.runtime.run();
    let stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    pair.sides[1].links.accept(pair.runtime.now(), Box::new(stream));
    pair.runtime.run();
    assert!(links.find(NodeId::new(9)).is_none() && links.find(NodeId::new(2)).is_none());
    assert!(link.trouble().is_some_and(|trouble| trouble.contains("node 2 ")));
    links.find_or_dial(pair.runtime.now(), to).expect("a link");
    pair.runtime.run();
    assert!(lock(&pair.runtime.dialed).is_empty(), "the next dial waits");
}

/// Without the backoff, each call would dial the wrong member again.
#[test]
fn a_dial_that_reaches_another_member_has_failed_and_backs_off() {
    let pair = Pair::default();
    // Node 2 has taken over node 7's address.
    let to = Destination::new(addr(2), Some(NodeId::new(7)));
    let find = || pair.sides[0].links.find_or_dial(pair.runtime.now(), to).expect("a link");
    let link = find();
    let mut dials = 0;
    let call = pair.begin(&link, b"echo").expect("it waits");
    for _ in 0..100 {
        find();
        pair.runtime.run();
        for stream in std::mem::take(&mut *lock(&pair.runtime.dialed)) {
            dials += 1;
            pair.sides[1].links.accept(pair.runtime.now(), Box::new(stream));
        }
        pair.runtime.run();
    }
    assert_eq!(dials, 1, "the next one waits for its time");
    let status = pair.runtime.block_on(call).1.result.expect_err("it is not there");
    assert!(status.never_sent(), "{status}");
    assert_eq!(status.message, format!("cannot connect to node 7 at {}: node 2 is there", addr(2)));
    assert!(pair.seen().iter().all(|seen| !seen.starts_with("request")), "it does not get there");
    // The backoff does not delay a dial to node 2 itself.
    pair.connect();
    assert_eq!(pair.sides[0].links.counters.dials_failed.get(), 1);
}

/// A seed may lead to the node itself: that dial has failed.
#[test]
fn a_dial_that_reaches_the_node_itself_has_failed() {
    let pair = Pair::default();
    let links = &pair.sides[0].links;
    let to = Destination::new(addr(1), None);
    let link = links.find_or_dial(pair.runtime.now(), to).expect("a link");
    pair.runtime.run();
    let stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    links.accept(pair.runtime.now(), Box::new(stream));
    pair.runtime.run();
    assert!(link.trouble().is_some_and(|trouble| trouble.ends_with("it is this node")));
    assert_eq!(links.counters.dials_failed.get(), 1);
}

/// docs/protocol.md §4.9.5: a dial that is routed back to the node itself fails.
#[test]
fn a_dial_that_is_led_back_takes_no_calls() {
    let pair = Pair::default();
    let links = &pair.sides[0].links;
    let now = pair.runtime.now();
    let to = Destination::new(addr(2), Some(NodeId::new(2)));
    let link = links.find_or_dial(now, to).expect("a link");
    let call = pair.begin(&link, b"echo").expect("it waits");
    pair.runtime.run();
    let stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    links.accept(now, Box::new(stream));
    pair.runtime.run();
    let status = pair.runtime.block_on(call).1.result.expect_err("it is not there");
    assert!(status.never_sent(), "{status}");
    assert!(pair.seen().iter().all(|seen| !seen.starts_with("request")), "it does not get there");
    assert!(links.find(NodeId::new(2)).is_none());
}

/// docs/protocol.md §4.9.5: calls and one-way messages queued for one run of a peer are not sent to
/// another run at the same address.
#[test]
fn what_waits_for_one_run_does_not_go_to_another() {
    for is_one_way in [true, false] {
        let pair = Pair::default();
        let links = &pair.sides[0].links;
        let now = pair.runtime.now();
        let epoch = pair.sides[1].links.node.epoch().get();
        hold(links, &Member::new(NodeId::new(2), Epoch::new(epoch + 1), addr(2)));
        let to = Destination::new(addr(2), Some(NodeId::new(2)));
        let link = links.find_or_dial(now, to).expect("a link");
        let mut watch = None;
        let waiting = if is_one_way {
            Watch::renew(&mut watch, &link, Waker::noop());
            None
        } else {
            Some(pair.begin(&link, b"echo").expect("it waits"))
        };
        pair.connect();
        let seen = pair.seen();
        assert!(
            !seen.iter().any(|seen| seen.contains("note") || seen.contains("echo")),
            "{seen:?}"
        );
        assert_eq!(links.counters.dials_failed.get(), 1, "the dial has failed");
        let why = format!("cannot connect to node 2 at {}: another run of it is there", addr(2));
        assert_eq!(link.trouble(), Some(why));
        drop(waiting);
        // If nothing is queued, the connection is kept for gossip.
        let pair = Pair::default();
        let links = &pair.sides[0].links;
        hold(links, &Member::new(NodeId::new(2), Epoch::new(epoch + 1), addr(2)));
        let link = pair.connect();
        assert_eq!(links.counters.dials_failed.get(), 0);
        assert!(links.find(NodeId::new(2)).is_none(), "calls are not routed to it");
        // Another thread has found the link before the hello came, and uses it only now.
        assert_eq!(pair.begin(&link, b"echo").err(), Some(RequestError::GoingAway));
        assert!(!link.state.lock().takes_messages());
        hold(links, &Member::new(NodeId::new(2), Epoch::new(epoch), addr(2)));
        assert!(pair.call(&link, b"echo").result.is_ok(), "that run is held now");
    }
}

/// A finished task is unregistered. A pending task is dropped when the node ends.
#[test]
fn a_task_of_the_node_is_registered_until_it_ends() {
    let pair = Pair::default();
    let node = &pair.sides[0].links.node;
    OwnedTask::spawn(node, Box::pin(async {}));
    OwnedTask::spawn(node, Box::pin(std::future::pending()));
    pair.runtime.run();
    assert_eq!((pair.runtime.tasks_count(), node.life.owned.len()), (1, 1));
    assert!(node.life.close());
    node.life.owned.wake_all();
    pair.runtime.run();
    assert_eq!((pair.runtime.tasks_count(), node.life.owned.len()), (0, 0));
}

/// docs/protocol.md §4.9.5: a dial to the peer's old address carries no calls, and is made once.
#[test]
fn calls_do_not_wait_for_a_dial_to_another_address() {
    let pair = Pair::default();
    let links = &pair.sides[0].links;
    let now = pair.runtime.now();
    let id = NodeId::new(2);
    let epoch = pair.sides[1].links.node.epoch();
    hold(links, &Member::new(id, epoch, addr(2)));
    let find = |at| links.find_or_dial(now, Destination::new(addr(at), Some(id)));
    let elsewhere = find(7).expect("a link");
    assert_eq!(find(7).expect("a link").key, elsewhere.key);
    assert!(links.find(id).is_none());
    let home = find(2).expect("a link");
    assert_ne!(home.key, elsewhere.key);
    assert_eq!(find(2).expect("a link").key, home.key);
    assert_eq!(links.find(id).expect("a link").key, home.key);
}

/// docs/protocol.md §5.7.1: the call is made before the peer's hello announces the limit.
#[test]
fn what_turns_out_to_be_too_large_names_size_and_limit() {
    let small = rpc::Config { message_len_max: 10_000, ..rpc::Config::default() };
    let pair = Pair::new([rpc::Config::default(), small]);
    let to = Destination::new(addr(2), Some(NodeId::new(2)));
    let link = pair.sides[0].links.find_or_dial(pair.runtime.now(), to).expect("a link");
    let call = pair.begin(&link, &[7; 12_000]).expect("it waits");
    pair.connect();
    let status = pair.runtime.block_on(call).1.result.expect_err("it is too large");
    assert_eq!(status.message, "the message has 12000 bytes, and the peer accepts 10000");
}

#[test]
fn the_clock_is_read_again_after_handlers_have_run() {
    let pair = Pair::default();
    let link = pair.connect();
    // The body is so large that each request needs a separate read.
    let body: &[u8] = [b"slow", &[b'.'; 40_000][..]].concat().leak();
    let _calls = [(); 2].map(|()| pair.begin(&link, body).expect("it has room"));
    pair.runtime.run();
    let late: Vec<_> = pair.seen().into_iter().filter(|seen| seen.ends_with("late")).collect();
    assert_eq!(late, ["0ns late"; 2]);
}

/// Gives `link` a one-way message that belongs to no channel, and so goes over no other link.
#[cfg(feature = "secure")]
pub(crate) fn one_way(link: &Link, now: Now) -> Result<(), RequestError> {
    link.state.lock().machine.try_one_way(now, request(b"", Shape::UNARY))?;
    link.task_waker.wake();
    Ok(())
}
