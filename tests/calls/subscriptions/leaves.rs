//! A subscription ends when either end announces its leave, and does not hold that leave.

use chinwag::Incoming;

use super::*;

async fn assert_leaves_at_once(world: &World, node: &Node) {
    let took = timed(world, node.leave()).await;
    assert!(took < millis(200), "{took:?}");
}

/// §5.17.
#[test]
fn it_ends_at_the_leave_of_either_end() {
    for leaver in [0, 1] {
        check(0..1, move |world| async move {
            let nodes = without_services(&world, 2).await;
            nodes[1].add_service(Feed).expect("added");
            let caller = &nodes[0];
            let calls = [
                served(FeedClient(caller.client(2)).follow().await).await,
                served(FeedClient(caller.client(2).timeout(FAR)).follow().await).await,
                served(FeedClient(caller.balanced()).follow().await).await,
                served(FeedClient(caller.balanced().by_key("a")).follow().await).await,
            ];

            // No task reads the streams during the leave.
            assert_leaves_at_once(&world, &nodes[leaver]).await;
            for (mut call, _) in calls {
                assert_eq!(end_within(&world, secs(1), &mut call).await, Some(Code::Unavailable));
                let status = call.reply().await.expect_err("it has failed");
                assert_eq!((status.code, status.may_have_run()), (Code::Unavailable, true));
            }
        });
    }
}

/// §5.17.
#[test]
fn it_ends_for_a_guest_and_for_the_leaver_itself() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let nodes = with_feeds(&world, 1).await;
        let guest = guest(&world, 1, &nodes[0]).await;
        let calls = [
            served(FeedClient(guest.balanced()).follow().await).await,
            served(FeedClient(nodes[0].client(1)).follow().await).await,
            served(FeedClient(nodes[0].client(1).timeout(FAR)).follow().await).await,
        ];

        assert_leaves_at_once(&world, &nodes[0]).await;
        for (mut call, _) in calls {
            assert_eq!(end_within(&world, secs(1), &mut call).await, Some(Code::Unavailable));
        }
    });
}

/// §5.17.
#[test]
fn it_lasts_until_the_announcement_and_cannot_be_opened_afterwards() {
    check(0..1, |world| async move {
        let nodes = with_feeds(&world, 2).await;
        let node = &nodes[0];
        let guard = node.work_guard("job").expect("in time");
        let job = async {
            // The guard delays the announcement by 5 s.
            world.run_for(secs(1)).await;
            let (mut call, _) = served(FeedClient(node.client(2)).follow().await).await;
            assert_eq!(end_within(&world, secs(3), &mut call).await, None);
            assert_eq!(end_within(&world, secs(2), &mut call).await, Some(Code::Unavailable));

            let began = world.now();
            for refused in [
                FeedClient(node.client(1)).follow().await,
                FeedClient(node.client(2)).follow().await,
                FeedClient(node.balanced().by_key("a")).follow().await,
            ] {
                let status = refused.expect_err("the node is leaving");
                assert_eq!((status.code, status.never_sent()), (Code::Unavailable, true));
            }
            assert_eq!(world.now() - began, millis(300));
            drop(guard);
        };
        assert_eq!(join(timed(&world, node.leave()), job).await.0.as_secs(), 5);
    });
}

/// §5.17.
#[test]
fn a_caller_ends_it_if_only_the_caller_declares_it() {
    for leaver in [0, 1] {
        check(0..1, move |world| async move {
            let nodes = world.cluster(2, |node: &Node| node.add_service(PlainFeed)).await;
            let (mut call, _) = served(FeedClient(nodes[0].client(2)).follow().await).await;
            assert_leaves_at_once(&world, &nodes[leaver]).await;
            assert_eq!(end_within(&world, secs(1), &mut call).await, Some(Code::Unavailable));
        });
    }
}

/// §5.17.
#[test]
fn a_leaver_ends_it_if_only_the_handler_declares_it() {
    check(0..1, |world| async move {
        let nodes = with_feeds(&world, 2).await;
        let client = PlainFeedClient(nodes[0].client(2).without_timeout());
        let mut call = client.follow().await.expect("it opens");
        call.next().await.expect("a first chunk").expect("it is served");

        assert_leaves_at_once(&world, &nodes[1]).await;
        let status = call.reply().await.expect_err("it has failed");
        assert_eq!((status.code, status.may_have_run()), (Code::Unavailable, true));
    });
}

struct Busy;

#[service(name = "busy")]
impl Busy {
    #[method(name = "flood", subscription)]
    async fn flood(
        &self,
        _commands: Incoming<u64>,
        mut chunks: Outgoing<chinwag::Raw>,
    ) -> Result<(), Status> {
        loop {
            chunks.send(&zeros(60 * KIB)).await?;
        }
    }
}

/// §5.17.
#[test]
fn a_full_window_and_chunks_in_both_directions_hold_no_leave() {
    for leaver in [0, 1] {
        check(0..1, move |world| async move {
            let nodes = world.cluster(2, |node: &Node| node.add_service(Busy)).await;
            let mut call = BusyClient(nodes[0].balanced()).flood().await.expect("it opens");
            world.run_for(secs(6)).await;
            call.send(&1).await.expect("it has no default timeout");

            assert_leaves_at_once(&world, &nodes[leaver]).await;
            assert_eq!(call.send(&2).await.expect_err("it has ended").code, Code::Unavailable);
        });
    }
}

#[test]
fn a_download_still_outlasts_the_leave_of_either_end() {
    struct Files;

    #[service(name = "files")]
    impl Files {
        #[method(name = "get")]
        async fn get(&self, cx: &Context, mut blocks: Outgoing<u64>) -> Result<(), Status> {
            for block in 0..8 {
                cx.runtime().sleep(secs(1)).await;
                blocks.send(&block).await?;
            }
            Ok(())
        }
    }

    for leaver in [0, 1] {
        check(0..1, move |world| async move {
            let nodes = world.cluster(2, |node: &Node| node.add_service(Files)).await;
            let files = FilesClient(nodes[0].client(2).without_timeout());
            let mut call = files.get().await.expect("it opens");
            call.next().await.expect("a first block").expect("it is served");

            let read = async {
                for _ in 1..8 {
                    call.next().await.expect("a further block").expect("it is not cut off");
                }
            };
            let (took, ()) = join(timed(&world, nodes[leaver].leave()), read).await;
            assert!((millis(6_900)..secs(8)).contains(&took), "{took:?}");
        });
    }
}
