//! Every client sends the headers and attachments of a request, and returns those of the reply.

use std::sync::{Arc, Mutex};

use chinwag::client::{Reply, Request};
use chinwag::messages::Method;
use chinwag::{ByView, Bytes, Context, Outgoing, View, message, service};

use super::*;

#[message(name = "echo", reply = u64, idempotent)]
struct Echo {
    /// The node whose handler never returns, or 0.
    hangs_at: u64,
}

#[message(name = "list", outgoing = u64)]
struct List;

#[message(name = "note")]
struct Note;

/// A service that answers with the headers and the attachments of each request.
#[derive(Clone, Default)]
struct Mirror {
    /// The ids of the nodes that have begun a handler.
    begun: Arc<Mutex<Vec<u64>>>,
}

#[service(name = "mirror", own_mailbox)]
impl Mirror {
    /// Returns the id of its node.
    async fn echo(&self, cx: &Context, echo: View<Echo>) -> u64 {
        let id = self.reflect(cx);
        if echo.hangs_at == id {
            std::future::pending::<()>().await;
        }
        id
    }

    async fn list(&self, cx: &Context, _list: View<List>, _numbers: Outgoing<u64>) {
        self.reflect(cx);
    }

    #[method(one_way)]
    async fn note(&self, cx: &Context, _note: View<Note>) {
        assert_eq!(cx.headers().get("request"), Some(&b"r"[..]));
        assert_eq!(cx.attachments(), attachments());
        self.reflect(cx);
    }
}

impl Mirror {
    fn reflect(&self, cx: &Context) -> u64 {
        for (key, value) in cx.headers().iter() {
            cx.set_header(key, value).expect("it fits");
        }
        for attachment in cx.attachments() {
            cx.attach(attachment.clone());
        }

        let id = cx.runtime().id().get();
        self.begun.lock().expect("no handler panics").push(id);
        id
    }

    fn begun(&self) -> Vec<u64> {
        self.begun.lock().expect("no handler panics").clone()
    }
}

const ECHO: Echo = Echo { hangs_at: 0 };

/// Starts `count` nodes, of which those with the ids `servers` have the returned service.
async fn mirrors(world: &World, count: usize, servers: &[u64]) -> (Vec<Node>, Mirror) {
    let (nodes, _) = cluster(world, count).await;
    let mirror = Mirror::default();
    for node in nodes.iter().filter(|node| servers.contains(&node.id().get())) {
        node.add_service(mirror.clone()).expect("added");
    }
    (nodes, mirror)
}

fn attachments() -> [Bytes; 2] {
    [Bytes::from_static(b"short"), Bytes::from(vec![7; 100_000])]
}

/// Adds the header and the attachments that [`assert_reflected`] expects.
fn loaded<C, M: Method>(request: Request<'_, C, M>) -> Request<'_, C, M> {
    let request = request.header("request", b"r").expect("it fits");
    attachments().into_iter().fold(request, Request::attach)
}

#[track_caller]
fn assert_reflected<M: Method>(reply: &Reply<M>) {
    assert_eq!(reply.headers.get("request"), Some(&b"r"[..]));
    assert_eq!(reply.attachments, attachments());
}

#[test]
fn a_balanced_call_carries_headers_and_attachments_to_a_peer_and_to_its_own_node() {
    check(0..1, |world| async move {
        let (nodes, _) = mirrors(&world, 2, &[1, 2]).await;
        let client = nodes[0].balanced::<Mirror>().including_local();
        let client = client.header("client", b"c").expect("it fits");
        let view = View::of(&ECHO).expect("encoded");

        let mut servers = Vec::new();
        for is_view in [false, false, true, true] {
            let request = match is_view {
                true => client.by_view().request::<Echo>(&view),
                false => client.request::<Echo>(&ECHO),
            };
            let reply = loaded(request).send().await.expect("answered");
            assert_reflected(&reply);
            assert_eq!(reply.headers.get("client"), Some(&b"c"[..]));
            servers.push(reply.body.to_native());
        }
        servers.sort_unstable();
        assert_eq!(servers, [1, 1, 2, 2]);
    });
}

#[test]
fn a_retry_after_a_refusal_carries_them_again() {
    check(0..1, |world| async move {
        let (nodes, _) = mirrors(&world, 4, &[4]).await;
        let client = nodes[0].balanced::<Mirror>();
        for _ in 0..3 {
            let reply = loaded(client.request::<Echo>(&ECHO)).send().await.expect("answered");
            assert_reflected(&reply);
        }
        assert!(nodes[0].stats().retries > 0);
    });
}

#[test]
fn a_retry_after_the_loss_of_a_member_carries_them_again() {
    check(0..1, |world| async move {
        let (nodes, mirror) = mirrors(&world, 3, &[2, 3]).await;
        let owner = nodes[0].balanced::<Mirror>().timeout(FAR).by_key("key");
        let first = owner.call(&ECHO).await.expect("answered").to_native();

        let echo = Echo { hangs_at: first };
        let crash = async {
            world.run_for(millis(100)).await;
            nodes[usize::try_from(first - 1).expect("small")].shutdown().await;
        };
        let (reply, ()) = join(loaded(owner.request::<Echo>(&echo)).send(), crash).await;

        assert_reflected(&reply.expect("the other member answers"));
        assert_eq!(mirror.begun(), [first, first, 5 - first]);
    });
}

#[test]
fn a_stream_carries_them_also_after_a_refusal() {
    check(0..1, |world| async move {
        let (nodes, _) = mirrors(&world, 4, &[4]).await;
        let balanced = nodes[0].balanced::<Mirror>();
        for _ in 0..3 {
            let call = loaded(balanced.request::<List>(&List)).open().await.expect("opened");
            assert_reflected(&call.reply().await.expect("answered"));
        }
        assert!(nodes[0].stats().retries > 0);

        let direct = nodes[0].client::<Mirror>(4);
        let call = loaded(direct.request::<List>(&List)).open().await.expect("opened");
        assert_reflected(&call.reply().await.expect("answered"));
    });
}

#[test]
fn a_one_way_message_that_waits_carries_them() {
    check(0..1, |world| async move {
        let (nodes, mirror) = mirrors(&world, 2, &[2]).await;
        let mut client = nodes[0].client::<Mirror>(2).sender();
        loaded(client.request::<Note>(&Note)).wait_and_send_one_way().await.expect("accepted");
        client.flush().await.expect("its handler has begun");
        assert_eq!(mirror.begun(), [2]);
    });
}

#[test]
fn a_fan_out_carries_them_to_every_member() {
    check(0..1, |world| async move {
        let (nodes, _) = mirrors(&world, 3, &[1, 2, 3]).await;
        let all = nodes[0].fan_out::<Mirror>([1, 2, 3]).header("client", b"c").expect("it fits");
        let view = View::of(&ECHO).expect("encoded");

        for answers in [
            loaded(all.request::<Echo>(&ECHO)).first_and_finish_rest(3).await,
            loaded(all.request::<Echo>(&ECHO)).first_and_cancel_rest(3).await,
            loaded(all.by_view().request::<Echo>(&view)).first_and_finish_rest(3).await,
        ] {
            let answers = answers.expect("all answer");
            assert_eq!(answers.len(), 3);
            for (member, reply) in answers {
                assert_eq!(reply.body.to_native(), member.get());
                assert_eq!(reply.headers.get("client"), Some(&b"c"[..]));
                assert_reflected(&reply);
            }
        }
    });
}

#[test]
fn a_member_that_is_added_to_a_fan_out_gets_them_too() {
    check(0..1, |world| async move {
        let (nodes, _) = mirrors(&world, 3, &[2, 3]).await;
        let second = nodes[0].fan_out::<Mirror>([2]);
        let mut calls = loaded(second.request::<Echo>(&ECHO)).begin().expect("encoded");
        let first_answer = calls.next().await.expect("one is open");
        calls.add(3);
        let later_answer = calls.next().await.expect("one is open");

        for (_, reply) in [first_answer, later_answer] {
            assert_reflected(&reply.expect("answered"));
        }
    });
}

#[test]
fn a_failed_fan_out_keeps_those_of_the_replies_that_arrived() {
    check(0..1, |world| async move {
        let (nodes, _) = mirrors(&world, 3, &[2, 3]).await;
        let both = nodes[0].fan_out::<Mirror>([2, 3]);
        let request = loaded(both.request::<Echo>(&Echo { hangs_at: 3 }));

        let error = request.first_and_cancel_rest(2).await.expect_err("one member hangs");
        let [(_, reply)] = &error.answered[..] else { panic!("{error}") };
        assert_reflected(reply);
        assert_eq!(Status::from(error).code, Code::AppError);
    });
}

/// A service whose type has a hidden lifetime if `T` is a trait object.
struct Keeper<T>(T);

#[service(name = "keeper")]
impl<T: Send + Sync + 'static> Keeper<T> {
    #[method(name = "double")]
    async fn double(&self, number: u64) -> u64 {
        2 * number
    }
}

#[test]
fn a_task_can_call_a_service_of_a_trait_object() {
    type Boxed = Keeper<Box<dyn Send + Sync>>;

    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 1).await;
        nodes[0].add_service::<Boxed>(Keeper(Box::new(()))).expect("added");
        let client = KeeperClient(nodes[0].client::<Boxed>(1));

        let task = nodes[0].runtime().spawn(async move {
            let short = client.double(1).await.expect("answered");
            let built = client.0.request::<KeeperDouble>(&2).send().await.expect("answered");
            [short.to_native(), built.body.to_native()]
        });
        assert_eq!(task.await.expect("it has run"), [2, 4]);
    });
}
