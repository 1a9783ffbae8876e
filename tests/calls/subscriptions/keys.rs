//! A subscription by key ends exactly when a new call with its key would go to another member.

use std::collections::BTreeMap;

use chinwag::server::{CallInfo, Interceptor, Role};
use tokio::sync::broadcast;

use super::rooms::{Rooms, follow};
use super::*;

/// Returns a key for which the members of `node` rank in this order.
fn key_ranking(node: &Node, ranking: &[u64]) -> String {
    let has_ranking = |key: &String| {
        let owners = node.owners(key, ranking.len()).expect("enough members");
        owners.iter().map(|id| id.get()).eq(ranking.iter().copied())
    };
    (0..1_000).map(|number| number.to_string()).find(has_ranking).expect("some key has it")
}

/// Subscribes through `client`, and checks that `member` serves the subscription.
async fn follow_at(client: &Balanced<Feed>, member: u64) -> Following {
    let (call, server) = served(FeedClient(client.clone()).follow().await).await;
    assert_eq!(server.get(), member);
    call
}

/// Checks that `call` ends within `time`, and that `client` then subscribes at `member` for good.
async fn assert_moves(
    world: &World,
    (client, call): (&Balanced<Feed>, &mut Following),
    time: Duration,
    member: u64,
) {
    assert_eq!(end_within(world, time, call).await, Some(Code::Unavailable));
    *call = follow_at(client, member).await;
    assert_eq!(end_within(world, secs(4), call).await, None);
}

/// §5.17.
#[test]
fn it_follows_a_service_that_is_added_and_removed() {
    // The caller is the first owner, the second one, another member, and a guest.
    for caller in 0..4 {
        check(0..1, move |world| async move {
            world.spare_hosts(1);
            let nodes = without_services(&world, 3).await;
            let guest = guest(&world, 3, &nodes[2]).await;
            let all = nodes.get(caller).map_or_else(|| guest.balanced(), Node::balanced);
            let client = all.by_key(key_ranking(&nodes[0], &[1, 2, 3]));

            nodes[1].add_service(Feed).expect("added");
            let mut call = follow_at(&client, 2).await;
            nodes[2].add_service(Feed).expect("added");
            assert_eq!(end_within(&world, millis(6_500), &mut call).await, None);

            nodes[0].add_service(Feed).expect("added");
            assert_moves(&world, (&client, &mut call), millis(50), 1).await;

            assert!(nodes[0].remove_service::<Feed>());
            assert_moves(&world, (&client, &mut call), millis(1_100), 2).await;
        });
    }
}

/// An earlier version of [`Feed`], without the subscription.
struct OldFeed;

#[service(name = "feed")]
impl OldFeed {
    #[method(name = "poll")]
    async fn poll(&self) {}
}

/// §5.17.
#[test]
fn it_ends_when_its_key_moves_to_an_owner_without_the_method() {
    check(0..1, |world| async move {
        let nodes = without_services(&world, 3).await;
        let client = nodes[0].balanced().by_key(key_ranking(&nodes[0], &[3, 2]));
        nodes[1].add_service(Feed).expect("added");
        let mut call = follow_at(&client, 2).await;

        nodes[2].add_service(OldFeed).expect("added");
        assert_eq!(end_within(&world, millis(1_100), &mut call).await, Some(Code::Unavailable));

        let mut again = FeedClient(client).follow().await.expect("it is sent");
        assert_eq!(end_within(&world, secs(1), &mut again).await, Some(Code::UnknownMethod));
    });
}

/// §5.17.
#[test]
fn a_restart_moves_only_the_keys_of_its_member() {
    check(0..1, |world| async move {
        let nodes = with_feeds(&world, 3).await;
        let moving = nodes[0].balanced().by_key(key_ranking(&nodes[0], &[3, 2]));
        let staying = nodes[0].balanced().by_key(key_ranking(&nodes[0], &[2, 3]));
        let mut moved = follow_at(&moving, 3).await;
        let mut others = [
            follow_at(&staying, 2).await,
            follow_at(&nodes[0].balanced().among(&nodes[0].group(|it| it.id.get() == 2)), 2).await,
        ];

        leave_and_shut_down(&nodes[2]).await;
        assert_moves(&world, (&moving, &mut moved), millis(200), 2).await;
        let _restarted = world.restart(2).await;
        assert_moves(&world, (&moving, &mut moved), millis(500), 3).await;

        for call in &mut others {
            assert_eq!(end_within(&world, secs(1), call).await, None);
        }
    });
}

/// §5.17.
#[test]
fn it_follows_the_members_of_its_group() {
    check(0..1, |world| async move {
        let nodes = with_feeds(&world, 3).await;
        let active = nodes[0].group(|member| !member.has("role", "spare"));
        let client = nodes[0].balanced().among(&active).by_key(key_ranking(&nodes[0], &[2, 3]));
        let mut call = follow_at(&client, 2).await;

        nodes[1].set_metadata_entry("role", "spare").expect("it fits");
        assert_moves(&world, (&client, &mut call), secs(1), 3).await;
        nodes[1].remove_metadata_entry("role").expect("it runs");
        assert_moves(&world, (&client, &mut call), secs(1), 2).await;
    });
}

/// [`Feed`] on a node that must be set up, and must have a cache.
struct NeedyFeed;

#[service(name = "feed", needs = ["set-up", "cache"])]
impl NeedyFeed {
    #[method(name = "follow", subscription)]
    async fn follow(&self, cx: &Context, ids: Outgoing<u64>) -> Result<(), Status> {
        Feed.follow(cx, ids).await
    }
}

/// §5.17.
#[test]
fn it_is_at_the_owner_only_while_that_takes_calls() {
    check(0..1, |world| async move {
        let nodes = without_services(&world, 3).await;
        nodes[2].add_service(Feed).expect("added");
        let cache = nodes[1].condition("cache");
        cache.set_ready();
        let set_up = async {
            nodes[1].add_service(NeedyFeed)?;
            world.run_for(secs(6)).await;
            Ok(())
        };

        let client = nodes[0].balanced().by_key(key_ranking(&nodes[0], &[2, 3]));
        let story = async {
            let mut call = follow_at(&client, 3).await;
            assert_eq!(end_within(&world, millis(5_900), &mut call).await, None);
            assert_moves(&world, (&client, &mut call), millis(1_200), 2).await;

            // An outage begins and ends 5 s after the condition has changed.
            cache.set_waiting("it is lost");
            assert_eq!(end_within(&world, millis(4_900), &mut call).await, None);
            assert_moves(&world, (&client, &mut call), millis(1_200), 3).await;
            cache.set_ready();
            assert_eq!(end_within(&world, millis(4_900), &mut call).await, None);
            assert_moves(&world, (&client, &mut call), millis(1_200), 2).await;
        };
        nodes[1].run(set_up, story).await.expect("it was stopped");
    });
}

/// §5.17.
#[test]
fn it_leaves_a_silent_owner_and_returns() {
    check(0..1, |world| async move {
        let nodes = with_feeds(&world, 3).await;
        let client = nodes[0].balanced().by_key(key_ranking(&nodes[0], &[2, 3]));
        let mut call = follow_at(&client, 2).await;

        world.now_goes_wrong().lasting(secs(10)).partition([0], [1]);
        assert_moves(&world, (&client, &mut call), secs(5), 3).await;
        assert_moves(&world, (&client, &mut call), secs(15), 2).await;
    });
}

/// Refuses every call, which a check of the method does not show.
struct Shed;

impl Interceptor for Shed {
    fn before(&self, _: &mut CallInfo) -> Result<(), Status> {
        Err(Status::never_ran(Code::Unavailable, "it sheds its load"))
    }
}

/// §5.17.
#[test]
fn an_owner_that_refuses_only_real_calls_ends_it_at_most_once_a_second() {
    check(0..1, |world| async move {
        let nodes = with_feeds(&world, 3).await;
        nodes[1].add_interceptor(Role::Inbound, Shed);
        let client = nodes[0].balanced().by_key(key_ranking(&nodes[0], &[2, 3]));

        let began = world.now();
        for _ in 0..6 {
            let mut call = follow_at(&client, 3).await;
            assert_eq!(end_within(&world, secs(3), &mut call).await, Some(Code::Unavailable));
        }
        assert!(world.now() - began >= secs(5));
    });
}

/// §5.17.
#[test]
fn subscriptions_share_their_checks_which_end_with_the_last_one() {
    check(0..1, |world| async move {
        let nodes = with_feeds(&world, 2).await;
        let client = nodes[0].balanced().by_key(key_ranking(&nodes[0], &[2]));
        let requests_in = async |time| {
            let before = nodes[1].stats().calls_in;
            world.run_for(time).await;
            nodes[1].stats().calls_in - before
        };

        let calls = join_all((0..50).map(|_| follow_at(&client, 2))).await;
        assert!((9..=11).contains(&requests_in(secs(10)).await));
        drop(calls);
        assert_eq!(requests_in(secs(10)).await, 0);
    });
}

#[test]
fn the_guide_shows_the_tested_code() {
    let guide = include_str!("../../../docs/streams.md").replace('\r', "");
    let file = include_str!("rooms.rs").replace('\r', "").replace("pub(crate) ", "");
    let (_, code) = file.split_once("\n\n").expect("it has a heading");
    assert!(guide.contains(code), "{code}");
}

#[test]
fn the_listeners_of_the_guide_hear_their_owners_after_a_quick_rollout() {
    check(0..1, |world| async move {
        // Each process joins a second before it adds its service.
        let senders = Arc::new(Mutex::new(BTreeMap::new()));
        let own = senders.clone();
        let boot = move |node: &Node| {
            let sender = broadcast::Sender::new(64);
            own.lock().expect("no panic").insert(node.id(), sender.clone());
            let own = node.clone();
            node.spawn(async move {
                own.sleep(secs(1)).await;
                own.add_service(Rooms(sender)).expect("added");
            });
            Ok::<_, Status>(())
        };
        let nodes = world.cluster(4, boot).await;

        let heard = Arc::new(Mutex::new(Vec::new()));
        let mut rooms = Vec::from_iter((0..30).map(|room| room.to_string()));
        for room in rooms.clone() {
            let heard = heard.clone();
            follow(&nodes[0], room, move |line| {
                heard.lock().expect("no panic").extend(line.ok().map(|line| line.to_string()));
            });
        }

        for (host, node) in (1..).zip(&nodes[1..]) {
            world.run_for(secs(3)).await;
            assert!(timed(&world, node.leave()).await < millis(200));
            world.restart(host).await;
        }
        world.run_for(secs(3)).await;

        for room in &rooms {
            let owner = nodes[0].owners(room, 1).expect("there is one")[0];
            _ = senders.lock().expect("no panic")[&owner].send((room.clone(), room.clone()));
        }
        world.run_for(millis(100)).await;
        rooms.sort();
        heard.lock().expect("no panic").sort();
        assert_eq!(*heard.lock().expect("no panic"), rooms);

        assert!(timed(&world, nodes[0].leave()).await < millis(200));
    });
}
