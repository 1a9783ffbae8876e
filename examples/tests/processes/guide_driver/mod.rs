//! The program of `docs/embedding.md`, beside a node on tokio. `driver.rs` and `program.rs` have its
//! text, which `tests/repository` compares with the guide.
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it is a driver's job")]

mod member;

use std::error::Error;
use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use chinwag::messages::{Layouts, Method};
use chinwag::protocol::membership::Event::{LeaveCompleted, Left};
use chinwag::protocol::stack::{Call, Event, Stack};
use chinwag::protocol::time::Now;
use chinwag::server::{Handler, Methods};
use chinwag::tokio::Node;
use chinwag::{Bytes, Context, Raw, Service, Status};
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::common::{ANY_PORT, PATIENCE};

const CALLS: usize = 8;
const ANSWER: &[u8] = &[7; 64 * 1024];

/// The whole program.
#[expect(clippy::print_stdout, reason = "the guide shows the answer")]
mod shown {
    include!("driver.rs");
    include!("program.rs");

    #[tokio::test]
    async fn the_program_answers_a_call_and_leaves() {
        // `main` has fixed ports, so only its nodes run.
        let _ = main;
        let seed = super::start_node().await;
        let seeds = [seed.local_addr()];
        let first = std::thread::spawn(move || super::on_any_port(|addr| run(1, addr, &seeds)));
        let second = std::thread::spawn(move || super::on_any_port(|addr| run(2, addr, &seeds)));

        super::join(first).await;
        let is_member = |view: &chinwag::cluster::Snapshot| view.get(2.into()).is_some();
        seed.wait_for(is_member, super::PATIENCE).await.expect("it has joined");
        seed.evict(2).expect("it is a member");
        super::join(second).await;
    }
}

/// The guide's driver with another user.
#[expect(unused_imports, reason = "some are for `program.rs`")]
mod scripted {
    include!("driver.rs");

    use std::cell::RefCell;

    type OnEvent = Box<dyn FnMut(&mut Stack, Now, Event)>;

    thread_local! {
        static ON_EVENT: RefCell<OnEvent> = RefCell::new(Box::new(|_, _, _| {}));
    }

    /// Runs node 1 on this thread until it has left.
    pub(super) fn serve(seed: SocketAddr, user: impl FnMut(&mut Stack, Now, Event) + 'static) {
        ON_EVENT.set(Box::new(user));
        super::on_any_port(|addr| run(1, addr, &[seed]));
    }

    fn on_event(stack: &mut Stack, now: Now, event: Event) {
        ON_EVENT.with_borrow_mut(|user| user(stack, now, event));
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Leaver {
    Caller,
    Driver,
}

/// A user that keeps its requests until the members know of either node's leave.
struct User {
    leaver: Leaver,
    requests: Vec<Call>,
    has_all_requests: Option<oneshot::Sender<()>>,
    will_answer: Option<oneshot::Sender<()>>,
    is_caller_busy: mpsc::Receiver<()>,
}

impl User {
    fn on_event(&mut self, stack: &mut Stack, now: Now, event: Event) {
        match event {
            Event::Request(call, request) if request.method().service == Large::NAME => {
                self.requests.push(call);
                if self.requests.len() == CALLS {
                    _ = self.has_all_requests.take().map(|signal| signal.send(()));
                    if self.leaver == Leaver::Driver {
                        stack.leave(now);
                    }
                }
            }
            Event::Request(call, _) => {
                let refusal = Status::new(chinwag::Code::UnknownService, "no such service");
                _ = stack.respond(now, call, Err(refusal));
            }
            Event::Membership(Left(_) | LeaveCompleted { .. }) => self.answer_and_leave(stack, now),
            _ => {}
        }
    }

    /// Waits until the caller is busy, and then answers. The driver's thread ends with the leave.
    fn answer_and_leave(&mut self, stack: &mut Stack, now: Now) {
        let Some(will_answer) = self.will_answer.take() else { return };
        will_answer.send(()).expect("the caller waits");
        self.is_caller_busy.recv_timeout(PATIENCE).expect("the caller gets busy");

        for call in self.requests.drain(..) {
            stack.respond(now, call, Ok(ANSWER.into())).expect("the call is open");
        }
        stack.leave(now);
    }
}

/// The service that the driver's user plays.
struct Large;

impl Service for Large {
    const NAME: &'static str = "large";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Get>();
    }
}

struct Get;

impl Method for Get {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "get";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<Get> for Large {
    async fn handle(&self, _: &Context, _: Bytes) -> Result<Raw, Status> {
        Ok(Raw(ANSWER.into()))
    }
}

async fn start_node() -> Node {
    Node::builder(9, ANY_PORT.parse().expect("an address")).start().await.expect("it starts")
}

/// Runs a driver until it has left. Tries again if its TCP port is in use for UDP.
fn on_any_port(run: impl Fn(&str) -> Result<(), Box<dyn Error>>) {
    while let Err(error) = run(ANY_PORT) {
        let kind = error.downcast_ref().map(io::Error::kind);
        assert_eq!(kind, Some(io::ErrorKind::AddrInUse), "{error}");
    }
}

async fn join(driver: JoinHandle<()>) {
    let has_ended = async {
        while !driver.is_finished() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, has_ended).await.expect("the driver exits");
    driver.join().expect("it has not panicked");
}

/// Makes calls to a driver, whose answers are written while `leaver` leaves and the caller is busy.
/// Returns how many of them are lost.
async fn lost_answers(leaver: Leaver) -> usize {
    let node = start_node().await;
    let seed = node.local_addr();
    let (has_all_requests, all_requests) = oneshot::channel();
    let (will_answer, answers_are_next) = oneshot::channel();
    let (get_busy, is_caller_busy) = mpsc::channel();
    let mut user = User {
        leaver,
        requests: Vec::new(),
        has_all_requests: Some(has_all_requests),
        will_answer: Some(will_answer),
        is_caller_busy,
    };
    let on_event = move |stack: &mut Stack, now, event| user.on_event(stack, now, event);
    let driver = thread::spawn(move || scripted::serve(seed, on_event));
    node.wait_for(|view| view.live() == 2, PATIENCE).await.expect("it joins");

    let client = node.client::<Large>(1).timeout(PATIENCE);
    let empty = Raw::default();
    let calls = join_all((0..CALLS).map(|_| client.call_method::<Get>(&empty)));
    let leave = async {
        all_requests.await.expect("the requests arrive");
        if leaver == Leaver::Caller {
            node.leave().await.expect("it leaves");
        }
    };
    let be_busy = async {
        answers_are_next.await.expect("the driver is about to answer");
        get_busy.send(()).expect("the driver waits");
        // This blocks the node's only thread. A shorter or longer time loses no answer either.
        thread::sleep(Duration::from_millis(300));
    };
    let all = async { tokio::join!(calls, leave, be_busy) };
    let (answers, (), ()) = timeout(PATIENCE, all).await.expect("every call ends");

    join(driver).await;
    answers.iter().filter(|answer| answer.as_deref() != Ok(ANSWER)).count()
}

#[tokio::test]
async fn a_busy_caller_that_leaves_gets_all_its_answers() {
    assert_eq!(lost_answers(Leaver::Caller).await, 0);
}

#[tokio::test]
async fn a_driver_that_stops_at_its_exit_loses_no_answer() {
    assert_eq!(lost_answers(Leaver::Driver).await, 0);
}

#[tokio::test]
async fn one_way_messages_arrive_beyond_their_window() {
    const COUNT: usize = 400;
    let node = start_node().await;
    let seed = node.local_addr();
    let mut arrived = 0;
    let count = move |stack: &mut Stack, now, event| {
        arrived += usize::from(matches!(event, Event::OneWay(_)));
        if arrived == COUNT {
            stack.leave(now);
        }
    };
    let driver = thread::spawn(move || scripted::serve(seed, count));
    node.wait_for(|view| view.live() == 2, PATIENCE).await.expect("it joins");

    let mut client = node.client::<Large>(1).timeout(PATIENCE).sender();
    let message = Raw(ANSWER[..8_000].into());
    for _ in 0..COUNT {
        client.request::<Get>(&message).wait_and_send_one_way().await.expect("it is sent");
    }
    client.flush().await.expect("all are confirmed");
    join(driver).await;
}
