//! A guest under faults: it finds the members again, and no member ever takes it for one.

use chinwag::error::AddServiceError;
use chinwag::select::{NodeSelector, Picks, SelectError, Topology};
use chinwag::{Consistency, Context, Event, Guest, Member, Node, View, message, service};
use chinwag_sim::check::{World, check, secs};

#[message(name = "who", reply = u64, idempotent)]
struct Who;

struct Named;

#[service(name = "named")]
impl Named {
    async fn who(&self, cx: &Context, _: View<Who>) -> u64 {
        assert!(cx.caller().is_guest, "nobody else calls");
        cx.node().map_or(0, |node| node.id().get())
    }
}

async fn cluster(world: &World, count: usize) -> Vec<Node> {
    world
        .cluster(count, |node: &Node| node.add_service(Named).map_err(|e: AddServiceError| e))
        .await
}

async fn guest(world: &World, host: u32, nodes: &[Node]) -> Guest {
    let seeds = nodes.iter().map(|node| node.advertised_addr().to_string());
    Guest::builder(seeds).connect_on(world.runtime(host)).await.expect("somebody answers")
}

/// Waits until the guest sees what node `of` sees, and then calls every member.
async fn agrees(guest: &Guest, node: &Node) {
    let run = |member: &Member| (member.id.get(), member.epoch.get());
    let members = node.members();
    let mut truth: Vec<_> = members.members().iter().map(run).collect();
    truth.push(run(members.local()));
    truth.sort_unstable();
    let seen =
        guest.wait_for(|view| view.members().iter().map(run).eq(truth.iter().copied()), secs(30));
    seen.await.unwrap_or_else(|error| panic!("{error}: {:?}, not {truth:?}", guest.members()));
    for (id, _) in truth {
        let answered = guest.client::<Named>(id).timeout(secs(20)).call(&Who).await;
        assert_eq!(answered.map(|who| who.to_native()), Ok(id));
    }
}

/// §5.15.5.
#[test]
#[ignore = "slow"]
fn guests_follow_another_member_when_their_own_is_gone() {
    check(0..12, |world| async move {
        let nodes = cluster(&world, 4).await;
        let guest = guest(&world, 3, &nodes[..1]).await;
        agrees(&guest, &nodes[3]).await;
        let mut watch = guest.watch();
        world.now_goes_wrong().crash(0);
        world.run_for(secs(40)).await;
        assert_eq!(guest.members().live(), 3);
        let died = std::iter::from_fn(|| watch.try_next());
        let died: Vec<_> = died.filter(|event| matches!(event, Event::Died(_))).collect();
        assert_eq!(died.len(), 1, "{died:?}");
        agrees(&guest, &nodes[3]).await;
        // Cut off the guest's host, so that the guest can reach only the node on that host.
        world.now_goes_wrong().lasting(secs(30)).partition([3], [1, 2]);
        world.run_for(secs(20)).await;
        let one = guest.balanced::<Named>().timeout(secs(5)).call(&Who).await;
        assert!(
            one.is_err() || one.is_ok_and(|who| who.to_native() == 4),
            "the others are out of reach"
        );
        world.run_for(secs(10)).await;
        world.calm().converges_within(secs(60)).await;
        agrees(&guest, &nodes[3]).await;
        assert_eq!(guest.select(Consistency::All).map(|all| all.len()), Ok(3));
    });
}

/// §5.15.2.
#[test]
#[ignore = "slow"]
fn guests_find_the_members_again_and_disturb_nobody() {
    check(0..24, |world| async move {
        let nodes = cluster(&world, 4).await;
        let mut guests = Vec::new();
        for host in 0..4 {
            guests.push((host, guest(&world, host, &nodes).await));
        }
        let epochs: Vec<_> = nodes.iter().map(Node::epoch).collect();
        drop(nodes);
        world.swarm(secs(40));
        world.run_for(secs(40)).await;
        world.calm().converges_within(secs(90)).await;
        // A fault may have left a guest's connection half open, which only its keepalive finds.
        let rpc = chinwag::protocol::rpc::Config::default();
        world.run_for(rpc.keepalive_idle + rpc.keepalive_timeout).await;
        for (host, guest) in &guests {
            // Skip a guest whose host has crashed, because the guest has ended with it.
            let node = world.node(*host).filter(|node| node.epoch() == epochs[*host as usize]);
            if let Some(node) = node {
                agrees(guest, &node).await;
            }
        }
    });
}

/// §5.15.5. No member survives that could notify the guest of the restarts.
#[test]
#[ignore = "slow"]
fn guests_find_members_that_have_all_restarted() {
    check(0..12, |world| async move {
        let nodes = cluster(&world, 3).await;
        let guest = guest(&world, 2, &nodes).await;
        agrees(&guest, &nodes[1]).await;
        drop(nodes);
        world.shut_down(2).await;
        world.now_goes_wrong().lasting(secs(2)).crash(0);
        world.now_goes_wrong().lasting(secs(2)).crash(1);
        world.run_for(secs(10)).await;
        world.calm().converges_within(secs(60)).await;
        agrees(&guest, &world.node(1).expect("it is back")).await;
    });
}

/// Chooses the last member alone.
struct Last;

impl NodeSelector for Last {
    fn select(&self, on: &Topology, _: Consistency, picks: &mut Picks) -> Result<(), SelectError> {
        picks.clear();
        picks.extend(on.iter().last());
        Ok(())
    }
}

/// §5.15.5. Guests that have one list of seeds follow different members, and each has its own
/// selector.
#[test]
fn guests_spread_over_the_members_and_choose_for_themselves() {
    check(0..2, |world| async move {
        let nodes = cluster(&world, 4).await;
        let mut guests = Vec::new();
        for _ in 0..16 {
            guests.push(guest(&world, 0, &nodes).await);
        }
        let has_guest = |node: &&Node| node.connections().iter().any(|other| other.is_guest);
        assert!(nodes.iter().filter(has_guest).count() >= 3);
        agrees(&guests[0], &nodes[0]).await;
        guests[0].set_selector(Last);
        for _ in 0..4 {
            let picks = guests[0].select(Consistency::One).expect("there are four");
            assert_eq!(picks[..], [4.into()]);
        }
    });
}
