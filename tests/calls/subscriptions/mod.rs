//! Subscriptions (`docs/protocol.md` §5.17): streams that end when a node leaves or a key moves.

mod declaring;
mod keys;
mod leaves;
mod reopening;
mod rooms;

use std::sync::{Arc, Mutex};

use chinwag::client::StreamCall;
use chinwag::{Balanced, Context, NodeId, Outgoing, service};
use futures_util::future::{Either, select};

use super::*;

/// Sends the id of its node, and then nothing for ever.
struct Feed;

#[service(name = "feed")]
impl Feed {
    #[method(name = "follow", subscription)]
    async fn follow(&self, cx: &Context, mut ids: Outgoing<u64>) -> Result<(), Status> {
        ids.send(&cx.runtime().id().get()).await?;
        std::future::pending().await
    }
}

/// [`Feed`] in a program that declares no subscription.
struct PlainFeed;

#[service(name = "feed")]
impl PlainFeed {
    #[method(name = "follow")]
    async fn follow(&self, cx: &Context, ids: Outgoing<u64>) -> Result<(), Status> {
        Feed.follow(cx, ids).await
    }
}

type Following = StreamCall<FeedFollow>;

async fn without_services(world: &World, count: usize) -> Vec<Node> {
    world.cluster(count, |_: &Node| Ok::<_, Status>(())).await
}

async fn with_feeds(world: &World, count: usize) -> Vec<Node> {
    world.cluster(count, |node: &Node| node.add_service(Feed)).await
}

/// Reads the first chunk, and returns the stream with the member that serves it.
async fn served(opened: Result<Following, Status>) -> (Following, NodeId) {
    let mut call = opened.expect("it opens");
    let member = call.next().await.expect("a first chunk").expect("it is served");
    (call, member.to_native().into())
}

/// Returns the code with which `call` fails within `time`, or `None` if it stays open.
async fn end_within(world: &World, time: Duration, call: &mut Following) -> Option<Code> {
    match select(Box::pin(call.next()), Box::pin(world.run_for(time))).await {
        Either::Left((next, _)) => Some(next.expect("it says why").expect_err("no chunk").code),
        Either::Right(_) => None,
    }
}
