//! A stack is an ordinary member for the streams, checks and notices of nodes, and for guests.

use std::thread;

use chinwag::messages::stream_fingerprint;
use chinwag::protocol::rpc::{Fingerprint, Request};
use chinwag::protocol::stack::{Event, Stack};
use chinwag::protocol::time::Now;
use chinwag::server::{Methods, StreamHandler};
use chinwag::tokio::Guest;
use chinwag::{Bytes, Code, Context, Incoming, Outgoing, Raw, Service, Status, View, message};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{Large, join, scripted, start_node};
use crate::common::PATIENCE;

/// The service that the driver's user plays.
struct Mirror;

impl Service for Mirror {
    const NAME: &'static str = "mirror";

    fn methods(methods: &mut Methods<Self>) {
        methods.add_stream::<Reflect>();
    }
}

#[message(name = "reflect", reply = Raw, incoming = Raw, outgoing = Raw)]
struct Reflect;

impl StreamHandler<Reflect> for Mirror {
    async fn handle(
        &self,
        _: &Context,
        _: View<Reflect>,
        _: Incoming<Raw>,
        _: Outgoing<Raw>,
    ) -> Result<Raw, Status> {
        Err(Status::new(Code::Internal, "only the driver's user has this service"))
    }
}

/// A request that the user has seen.
#[derive(Debug, PartialEq, Eq)]
enum Seen {
    Stream { is_guest: bool },
    Check,
    Notice,
}

/// Sends each chunk back, and refuses other requests as the guide says.
fn serve(stack: &mut Stack, now: Now, event: Event) -> Option<Seen> {
    match event {
        Event::Request(call, request) => {
            let name = request.method();
            if name.service != Mirror::NAME {
                _ = stack.respond(now, call, Err(Status::new(Code::UnknownService, "not here")));
                return (name.service == Large::NAME).then_some(Seen::Notice);
            }
            assert_eq!(name.method, "reflect");
            if name.fingerprint.get() != stream_fingerprint::<Reflect>().get() {
                _ = stack.respond(now, call, Err(Status::new(Code::SchemaMismatch, "other types")));
                return Some(Seen::Check);
            }
            return Some(Seen::Stream { is_guest: request.is_guest });
        }
        Event::Chunk { call, body, .. } => stack.send(now, call, body.into()).expect("room"),
        Event::Finished(call) => stack.respond(now, call, Ok(b"end".into())).expect("it is open"),
        _ => {}
    }
    None
}

async fn use_mirror(mirror: chinwag::Balanced<Mirror>) {
    let mut stream = mirror.timeout(PATIENCE).open(&Reflect).await.expect("it opens");
    let chunk = Raw(Bytes::from_static(b"chunk"));
    stream.send(&chunk).await.expect("it is sent");
    assert_eq!(stream.next().await.expect("a chunk").expect("no failure"), "chunk");
    stream.finish();
    assert_eq!(stream.reply().await.expect("it is answered").body, "end");
}

#[tokio::test]
async fn nodes_and_guests_find_its_service_and_stream_to_it() {
    let node = start_node().await;
    let seed = node.local_addr();
    let (report, mut reports) = mpsc::unbounded_channel();
    let user = move |stack: &mut Stack, now, event| {
        // A refused call earns a notice once the node adds the service.
        if let Event::Membership(chinwag::Event::Joined(member)) = &event {
            let get = Request::new(Large::NAME, "get", Fingerprint::new(1), b"".into());
            stack.call(now, member.id, get).expect("it is a member");
        }
        let is_refused = matches!(event, Event::Response { .. });
        let seen = serve(stack, now, event);
        if seen.is_some() || is_refused {
            _ = report.send(seen);
        }
    };
    let driver = thread::spawn(move || scripted::serve(seed, user));
    let mut next = async || timeout(PATIENCE, reports.recv()).await.expect("in time").flatten();

    assert_eq!(next().await, None, "its call is refused");
    node.wait_for(|view| view.live() == 2, PATIENCE).await.expect("it joins");
    node.add_service(Large).expect("its first service");
    assert_eq!(next().await, Some(Seen::Notice));

    use_mirror(node.balanced()).await;
    assert_eq!(next().await, Some(Seen::Check));
    assert_eq!(next().await, Some(Seen::Stream { is_guest: false }));

    let guest = Guest::builder([seed.to_string()]).connect().await.expect("it connects");
    use_mirror(guest.balanced()).await;
    assert_eq!(next().await, Some(Seen::Check));
    assert_eq!(next().await, Some(Seen::Stream { is_guest: true }));

    node.evict(1).expect("it is a member");
    join(driver).await;
}
