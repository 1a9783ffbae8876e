//! Nobody awaits the handler of a one-way message. So it has no deadline, and its error is logged.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Context, View, message, service};
use chinwag_tests::log::Log;

use super::*;

/// A mail whose handler takes 6 s, which is more than the default timeout of a call.
#[message(name = "mail")]
struct Mail;

/// A parcel, whose handler is serial and takes a second.
#[message(name = "parcel")]
struct Parcel;

/// Counts the mails and parcels that it has finished.
#[derive(Clone, Default)]
struct Post(Arc<AtomicUsize>);

#[service(name = "post")]
impl Post {
    #[method(name = "order")]
    async fn order(&self, cx: &Context, to: u64) -> Result<(), Status> {
        let mut client = cx.client::<Self>(to).sender();
        client.one_way(&Mail)?;
        client.request::<Mail>(&Mail).send_one_way()?;
        client.send(&Mail).await?;
        client.flush().await
    }

    async fn mail(&self, cx: &Context, _: View<Mail>) {
        assert_eq!(cx.deadline(), None);
        cx.runtime().sleep(secs(6)).await;
        self.0.fetch_add(1, Relaxed);
    }

    #[method(one_way, serial)]
    async fn parcel(&self, cx: &Context, _: View<Parcel>) {
        cx.runtime().sleep(secs(1)).await;
        self.0.fetch_add(1, Relaxed);
    }

    #[method(name = "bounce", one_way)]
    async fn bounce(&self, cx: &Context, wait_ms: u64) -> Result<(), Status> {
        if wait_ms > 0 {
            cx.runtime().sleep(millis(wait_ms)).await;
        }
        Err(Status::new(Code::AppError, "no such address"))
    }
}

/// Runs `story` with node 1 and the id of the receiver: first that node itself, then its peer.
fn to_each_node(story: impl AsyncFn(&World, &Node, u64, &Post) + Copy + Send + Sync + 'static) {
    for to in [1, 2] {
        check(0..1, move |world| async move {
            let post = Post::default();
            let own = post.clone();
            let nodes = world.cluster(2, move |node: &Node| node.add_service(own.clone())).await;
            story(&world, &nodes[0], to, &post).await;
        });
    }
}

/// §5.6.
#[test]
fn a_message_outlasts_the_deadline_of_the_handler_that_sent_it() {
    to_each_node(async |world, node, to, post| {
        PostClient(node.client(1)).order(to).await.expect("it is flushed");
        world.run_for(secs(7)).await;
        assert_eq!(post.0.load(Relaxed), 3);
    });
}

/// §5.6.
#[test]
fn queued_messages_outlast_the_timeout_of_their_client() {
    to_each_node(async |world, node, to, post| {
        let mut hasty = node.client::<Post>(to).timeout(secs(10)).sender();
        for _ in 0..20 {
            hasty.one_way(&Parcel).expect("queued");
        }

        world.run_for(secs(21)).await;
        assert_eq!((post.0.load(Relaxed), hasty.flush().await), (20, Ok(())));
    });
}

/// Gives each call a deadline that has passed.
struct NoTime;

impl Interceptor for NoTime {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        call.shorten(chinwag::protocol::time::Instant::ZERO);
        Ok(())
    }
}

/// §5.6.
#[test]
fn an_interceptor_of_the_sender_gives_a_message_no_deadline() {
    check(0..1, |world| async move {
        let configure = |builder: Builder<_>, _| builder.interceptor(Role::Outbound, NoTime);
        let (nodes, _) = cluster_of(&world, 2, Config::lan(), configure).await;
        let post = Post::default();
        nodes[1].add_service(post.clone()).expect("added");

        let client = nodes[0].client::<Post>(2);
        client.one_way(&Mail).expect("queued");
        client.send(&Mail).await.expect("accepted");

        world.run_for(secs(7)).await;
        assert_eq!(post.0.load(Relaxed), 2);
    });
}

/// §5.6.3.
#[test]
fn the_error_of_a_handler_is_a_warning_once_a_minute() {
    to_each_node(async |world, node, to, _| {
        let log = Log::warnings();
        let mut client = PostClient(node.client(to).sender());

        for wait_ms in [0, 0, 100] {
            client.bounce(wait_ms).await.expect("accepted");
        }
        world.run_for(secs(61)).await;
        let lines = log.of(to, "post.bounce");
        assert_matches!(&lines[..], [line] if line.contains("no such address"), "{lines:?}");

        client.bounce(100).await.expect("accepted");
        world.run_for(secs(1)).await;
        let lines = log.of(to, "post.bounce");
        assert_matches!(&lines[..], [_, line] if line.contains("2 more since"), "{lines:?}");
        assert_eq!(client.0.flush().await, Ok(()), "each handler has started");
    });
}
