//! Balanced calls from new callers, and balanced streams.

use std::collections::BTreeMap;
use std::convert::Infallible;

use chinwag::{Code, Context, Guest, Incoming, Node, Outgoing, Status, service};
use chinwag_sim::check::{World, check, secs};
use futures_util::StreamExt as _;

struct Feed;

fn own_id(cx: &Context) -> u64 {
    cx.node().map_or(0, |node| node.id().get())
}

#[service(name = "feed")]
impl Feed {
    #[method(name = "who")]
    async fn who(&self, cx: &Context) -> u64 {
        own_id(cx)
    }

    #[method(name = "subscribe")]
    async fn subscribe(&self, cx: &Context, mut ids: Outgoing<u64>) -> Result<u64, Status> {
        ids.send(&own_id(cx)).await?;
        ids.send(&own_id(cx)).await?;
        Ok(own_id(cx))
    }

    #[method(name = "sum")]
    async fn sum(&self, mut numbers: Incoming<u64>) -> Result<u64, Status> {
        let mut sum = 0;
        while let Some(number) = numbers.next().await {
            sum += number?.to_native();
        }
        Ok(sum)
    }
}

async fn guest(world: &World, seed: &Node) -> Guest {
    let builder = Guest::builder([seed.advertised_addr().to_string()]);
    builder.connect_on(world.runtime(0)).await.expect("the seed answers")
}

#[test]
#[ignore = "slow"]
fn the_first_calls_of_new_guests_go_to_all_members() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |node: &Node| node.add_service(Feed)).await;
        let mut counts = BTreeMap::<u64, u32>::new();
        for _ in 0..30 {
            let guest = guest(&world, &nodes[0]).await;
            let who = FeedClient(guest.balanced()).who().await.expect("answered");
            *counts.entry(who.to_native()).or_default() += 1;
        }
        assert!(counts.len() == 3 && counts.values().all(|count| *count < 20), "{counts:?}");
    });
}

#[test]
fn members_that_have_not_added_the_service_yet_fail_no_call() {
    check(0..1, |world| async move {
        let nodes = world.cluster(6, |_: &Node| Ok::<(), Infallible>(())).await;
        nodes[5].add_service(Feed).expect("added");
        let patient = FeedClient(nodes[0].balanced());
        let limited = FeedClient(nodes[0].balanced().attempts(2));
        let mut refusals = 0;
        for _ in 0..20 {
            assert_eq!(patient.who().await.map(|id| id.to_native()), Ok(nodes[5].id().get()));
            refusals += u32::from(limited.who().await.is_err());
        }
        assert!(refusals > 0, "a low limit counts every member");
    });
}

#[test]
fn a_guest_closes_only_connections_that_it_does_not_use() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |node: &Node| node.add_service(Feed)).await;
        let guest = guest(&world, &nodes[0]).await;
        let [followed, busy, idle] = [0, 1, 2].map(|at| nodes[at].id());
        let upload = FeedClient(guest.client(busy)).sum().await.expect("opened");
        FeedClient(guest.client(idle)).who().await.expect("answered");
        assert_eq!([followed, busy, idle].map(|id| guest.disconnect(id)), [false, false, true]);
        upload.reply().await.expect("it goes on");
        world.run_for(secs(1)).await;
        assert!(nodes[2].connections().iter().all(|connection| !connection.is_guest));
        FeedClient(guest.client(idle)).who().await.expect("it connects again");
    });
}

#[test]
fn a_subscription_moves_to_the_member_that_has_the_service() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<_, Infallible>(())).await;
        let guest = guest(&world, &nodes[0]).await;
        let feed = FeedClient(guest.balanced());

        let mut refused = feed.subscribe().await.expect("opened");
        let status = refused.next().await.expect("an end").expect_err("nobody has the service");
        assert_eq!((status.code, status.may_have_run()), (Code::UnknownService, false));
        assert!(refused.next().await.is_none());
        assert_eq!(refused.reply().await.expect_err("refused").code, Code::UnknownService);

        nodes[1].add_service(Feed).expect("added");
        let id = nodes[1].id().get();
        for _ in 0..3 {
            let call = feed.subscribe().await.expect("opened");
            let ids: Vec<_> = call.map(|id| id.expect("a chunk").to_native()).collect().await;
            assert_eq!(ids, [id, id]);
            let reply = feed.subscribe().await.expect("opened").reply().await;
            assert_eq!(reply.expect("answered").body.to_native(), id);
        }
    });
}

#[test]
fn an_upload_skips_a_member_that_has_crashed() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |node: &Node| node.add_service(Feed)).await;
        world.now_goes_wrong().crash(2);
        let guest = guest(&world, &nodes[0]).await;
        for _ in 0..6 {
            let mut upload = FeedClient(guest.balanced()).sum().await.expect("opened");
            upload.send(&2).await.expect("sent");
            upload.send(&3).await.expect("sent");
            assert_eq!(upload.reply().await.expect("answered").body.to_native(), 5);
        }
    });
}
