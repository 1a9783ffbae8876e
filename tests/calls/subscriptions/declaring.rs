//! The ways to declare a subscription, and its deadline.

use chinwag::extension::RequestExt;
use chinwag::messages::{Layouts, Method, Never, Streaming, stream_fingerprint};
use chinwag::server::{Methods, StreamHandler};
use chinwag::{Context, Incoming, Outgoing, Service, View, message};

use super::*;

struct ByHand;

impl Method for ByHand {
    type Request = ();
    type Reply = ();
    const NAME: &'static str = "follow";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for ByHand {
    type In = Never;
    type Out = u64;
    const IS_SUBSCRIPTION: bool = true;
}

/// A service that no node has, whose client calls the feed by its name.
enum OtherName {}

impl Service for OtherName {
    const NAME: &'static str = "other name";

    fn methods(_: &mut Methods<Self>) {}
}

impl StreamHandler<ByHand> for OtherName {
    async fn handle(
        &self,
        _: &Context,
        _: View<()>,
        _: Incoming<Never>,
        _: Outgoing<u64>,
    ) -> Result<(), Status> {
        match *self {}
    }
}

#[message(name = "watch", outgoing = u64, subscription)]
struct Watch;

#[test]
fn the_macros_set_the_constant_and_change_no_fingerprint() {
    let declared =
        [FeedFollow::IS_SUBSCRIPTION, Watch::IS_SUBSCRIPTION, PlainFeedFollow::IS_SUBSCRIPTION];
    assert_eq!(declared, [true, true, false]);
    assert_eq!(stream_fingerprint::<FeedFollow>(), stream_fingerprint::<PlainFeedFollow>());
}

/// §5.17.
#[test]
fn only_the_default_timeout_does_not_apply() {
    check(0..1, |world| async move {
        let nodes = with_feeds(&world, 2).await;
        let direct = || nodes[0].client::<Feed>(2);
        let by_hand = nodes[0].client::<OtherName>(2);
        let by_hand = by_hand.request::<ByHand>(&()).service_name("feed").open().await;
        let mut by_hand = by_hand.expect("it opens");
        let unlimited = [
            served(FeedClient(direct()).follow().await).await,
            served(FeedClient(nodes[0].client(1)).follow().await).await,
            served(FeedClient(nodes[0].balanced()).follow().await).await,
        ];
        let deadline = nodes[0].now().mono + secs(8);
        let limited = [
            served(FeedClient(direct().timeout(secs(8))).follow().await).await,
            served(FeedClient(nodes[0].balanced().until(deadline)).follow().await).await,
        ];

        world.run_for(secs(7)).await;
        let mut limited = limited.map(|(call, _)| call);
        assert!(limited.iter_mut().all(|call| call.next().now_or_never().is_none()));
        for call in &mut limited {
            assert_eq!(end_within(&world, secs(2), call).await, Some(Code::DeadlineExceeded));
        }
        for (mut call, _) in unlimited {
            assert_eq!(end_within(&world, secs(1), &mut call).await, None);
        }
        by_hand.next().await.expect("a first chunk").expect("it is served");
        assert!(by_hand.next().now_or_never().is_none());
    });
}

/// §5.17.
#[test]
fn a_loop_that_opens_a_failing_subscription_is_not_busy() {
    check(0..1, |world| async move {
        let nodes = without_services(&world, 2).await;
        let node = &nodes[0];
        let fail = async |case| {
            let opened = match case {
                "not a member" => FeedClient(node.client(9)).follow().await,
                "own node" => FeedClient(node.client(1)).follow().await,
                "direct" | "reply" => FeedClient(node.client(2)).follow().await,
                _ => FeedClient(node.balanced().by_key("a")).follow().await,
            };
            match case {
                "reply" => opened?.reply().await.map(drop),
                _ => opened?.next().await.expect("it says why").map(drop),
            }
        };

        for case in ["not a member", "own node", "direct", "reply", "by key"] {
            let began = world.now();
            fail(case).await.expect_err("no member has the service");
            let took = world.now() - began;
            assert!((millis(100)..millis(150)).contains(&took), "{case}: {took:?}");
        }
    });
}

/// [`Feed`] with a handler that has nothing to send, as when its channel is closed.
struct ClosedFeed;

#[service(name = "feed")]
impl ClosedFeed {
    #[method(name = "follow", subscription)]
    async fn follow(&self, _ids: Outgoing<u64>) {}
}

/// §5.17.
#[test]
fn a_loop_whose_handler_returns_at_once_is_not_busy() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(ClosedFeed)).await;
        for member in [1, 2] {
            let open = async || FeedClient(nodes[0].client(member)).follow().await.expect("opened");
            let read = async {
                let mut call = open().await;
                assert!(call.next().await.is_none());
                assert!(call.next().await.is_none());
                Ok::<_, Status>(())
            };
            let reply = async { open().await.reply().await };

            for took in [timed(&world, read).await, timed(&world, reply).await] {
                assert!((millis(100)..millis(150)).contains(&took), "{member}: {took:?}");
            }
        }
    });
}
