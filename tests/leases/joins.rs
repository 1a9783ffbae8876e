//! A join moves a slot only to a node that can use it, and never ends an elected leader's lease.

use chinwag::{Node, Raw};
use chinwag_leases::{Lease, Leases, Slots};
use chinwag_sim::fault::Quality;
use chinwag_sim::{Handles, World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;

use crate::caller::Caller;
use crate::stories::{cluster, host, succession};

/// The host of a node that ranks first for the name [`NAME`], and starts later than the others.
const JOINER: u32 = 4;
const NAME: &str = "boss";

/// Starts four nodes that compete by `open`. Returns their handles, the holder's host and its lease.
async fn led(world: &World, open: fn(&Leases) -> Slots) -> (Handles<Slots>, u32, Lease) {
    world.spare_hosts(1);
    let boot = move |node: Node| async move {
        node.add_extension(Leases::voters([1, 2, 3])).await.map(|leases| open(&leases))
    };
    let (_, all) = world.cluster_of(4, boot).await;
    world.run_for(secs(7)).await;
    let leader = host(all.get(0).expect("it runs").holder(0).expect("all compete"));
    let lease = all.get(leader).expect("it runs").next().await.expect("it competes");
    (all, leader, lease)
}

async fn has_ended(world: &World, lease: &Lease) -> bool {
    world.run_for(millis(1)).await;
    futures_lite::future::poll_once(lease.ending()).await.is_some()
}

#[test]
#[ignore = "slow"]
fn a_joiner_that_cannot_reach_the_holder_or_crashes_in_a_loop_takes_nothing() {
    let cases =
        [case("it cannot reach the holder", [0], true), case("it crashes in a loop", [1], false)];
    check_cases(0..2, &cases, |world, is_cut_off| async move {
        let (all, leader, lease) = led(&world, |it| it.spread(NAME, 1).expect("added")).await;
        if is_cut_off {
            world.now_goes_wrong().lasting(secs(20)).partition([JOINER], [leader]);
            world.start(JOINER).await;
            world.run_for(secs(19)).await;
        } else {
            for _ in 0..6 {
                world.restart(JOINER).await;
                world.run_for(secs(3)).await;
            }
        }
        assert!(!has_ended(&world, &lease).await, "the lease has ended without need");

        let token = lease.token();
        assert_eq!(lease.ending().await.map(host), Some(JOINER));
        assert_eq!(lease.hand_over(&7_u64).await.map(host).ok(), Some(JOINER));
        let lease = all.get(JOINER).expect("it runs").next().await.expect("it competes");
        assert_eq!(lease.predecessor(), Some(token));
    });
}

#[test]
#[ignore = "slow"]
fn no_join_ends_the_lease_of_an_elected_leader() {
    check(0..1, |world| async move {
        let (all, leader, lease) = led(&world, |it| it.elect(NAME).expect("added")).await;
        for seconds in [2, 6, 10] {
            world.restart(JOINER).await;
            world.run_for(millis(100)).await;
            // The joiner competes only while its program waits for a lease.
            let joiner = all.get(JOINER).expect("it runs");
            let wait = async { drop(joiner.next().await) };
            futures_lite::future::or(wait, world.run_for(secs(seconds))).await;
            assert!(!has_ended(&world, &lease).await, "the lease has ended without need");
        }
        let named = |by| all.get(by).expect("it runs").holder(0).map(host);
        assert_eq!([0, 1, 2, 3, 4].map(named), [Some(leader); 5]);

        world.now_goes_wrong().kill(leader);
        let lease = all.get(JOINER).expect("it runs").next().await.expect("it competes");
        assert_eq!(lease.predecessor(), None, "the lease before was lost");
    });
}

#[test]
#[ignore = "slow"]
fn another_node_leads_if_the_elected_one_takes_no_lease() {
    check(0..1, |world| async move {
        let (warnings, (_, all)) = (Log::warnings(), cluster(&world, 3).await);
        let idle = all[0].elect(NAME).expect("added");
        drop(idle.next().await); // its task ends here, and it wins again
        world.run_for(secs(1)).await;
        let slots = [idle, all[1].elect(NAME).expect("added")];
        assert!(slots[0].check("").is_ok());
        assert!(succession(&world, &slots, 0).await < secs(5));
        assert_eq!(warnings.of(1, "has waited a whole term for `Slots::next`").len(), 1);

        let lease = slots[1].next().await.expect("it competes");
        slots[1].withdraw();
        drop(lease);
        assert!(slots[0].next().await.is_some_and(|lease| lease.is_held()), "it competes again");
    });
}

#[test]
fn state_passes_through_a_node_that_never_takes_its_lease() {
    check(0..1, |world| async move {
        let (_, all) = cluster(&world, 3).await;
        let open = |host: usize| all[host].spread(NAME, 1).expect("added");
        let first = open(0);
        let lease = first.next().await.expect("it competes");
        let (token, second) = (lease.token(), open(1));
        world.run_for(secs(1)).await;
        first.withdraw();
        assert_eq!(lease.hand_over(&7_u64).await.map(host).ok(), Some(1));
        let third = open(2);
        world.run_for(secs(1)).await;
        drop(second);
        let mut lease = third.next().await.expect("it competes");
        let state = lease.inherit::<u64>().expect("a u64").map(|it| it.to_native());
        assert_eq!((state, lease.predecessor()), (Some(7), Some(token)));
    });
}

#[test]
#[ignore = "slow"]
fn the_only_node_of_an_election_keeps_state_that_it_takes_late() {
    check(0..4, |world| async move {
        let (_, all) = cluster(&world, 3).await;
        let first = all[0].elect(NAME).expect("added");
        let lease = first.next().await.expect("it competes");
        let second = all[1].elect(NAME).expect("added");
        world.run_for(secs(1)).await;
        first.withdraw();
        assert_eq!(lease.hand_over(&7_u64).await.map(host).ok(), Some(1));
        world.run_for(secs(20) + millis(world.choose(500).into())).await;
        let mut lease = second.next().await.expect("it competes");
        assert_eq!(lease.inherit::<u64>().expect("a u64").map(|it| it.to_native()), Some(7));
    });
}

/// No other node can take the state. The last node must still get it, so that its program can save
/// it.
#[test]
fn the_last_node_gets_its_inherited_state_also_after_it_has_withdrawn() {
    check(0..1, |world| async move {
        let (_, all) = cluster(&world, 3).await;
        let first = all[0].spread(NAME, 1).expect("added");
        let lease = first.next().await.expect("it competes");
        let second = all[1].spread(NAME, 1).expect("added");
        world.run_for(secs(1)).await;
        first.withdraw();
        assert_eq!(lease.hand_over(&7_u64).await.map(host).ok(), Some(1));
        world.run_for(secs(1)).await;
        second.withdraw();
        world.run_for(secs(1)).await;
        let mut lease = second.next().await.expect("the state was not dropped");
        assert_eq!(lease.inherit::<u64>().expect("a u64").map(|it| it.to_native()), Some(7));
    });
}

/// While several joiners wait, a slot's holder can be third or lower in the ranking of nodes for
/// that slot. Calls must still find the holder.
#[test]
#[ignore = "slow"]
fn calls_find_the_holders_while_many_joiners_wait_for_their_slots() {
    check(0..1, |world| async move {
        world.spare_hosts(5);
        let mut caller = Caller::new(&world, 3).await;
        for host in 3..8 {
            world.start(host).await;
        }
        world.run_for(secs(2)).await;
        let began = world.now();
        caller.round(0).await;
        assert!(world.now() - began < millis(100), "the calls have waited for the slots to move");
        caller.assert_holders(&[0, 1, 2]);
    });
}

#[test]
#[ignore = "slow"]
fn a_large_state_moves_to_a_joiner_or_stays_with_its_holder() {
    #[derive(Clone, Copy)]
    struct Setup {
        len: usize,
        bandwidth: u32,
        moves: bool,
        /// The longest vacancy, in seconds.
        vacancy: u32,
    }

    let cases = [
        case(
            "a large state",
            [0],
            Setup { len: 4_000_000, bandwidth: 500_000, moves: true, vacancy: 9 },
        ),
        case(
            "too large a state",
            [1],
            Setup { len: 17_000_000, bandwidth: 100_000_000, moves: false, vacancy: 1 },
        ),
        case(
            "a thin link",
            [2],
            Setup { len: 1_000_000, bandwidth: 110_000, moves: true, vacancy: 10 },
        ),
        case(
            "too thin a link",
            [3],
            Setup { len: 1_000_000, bandwidth: 30_000, moves: false, vacancy: 13 },
        ),
    ];

    check_cases(0..4, &cases, |world, Setup { len, bandwidth, moves, vacancy }| async move {
        let (all, leader, mut lease) = led(&world, |it| it.spread(NAME, 1).expect("added")).await;
        world.now_goes_wrong().links(Quality { bandwidth: Some(bandwidth), ..Quality::default() });
        world.start(JOINER).await;
        let slots = |host| all.get(host).expect("it runs");
        let keep = async {
            loop {
                lease.ending().await;
                let heir = lease.hand_over(&Raw::from(vec![7; len])).await.expect("it is kept");
                lease = slots(host(heir)).next().await.expect("it competes");
                assert!(lease.inherit::<Raw>().expect("bytes").is_some(), "the state is lost");
            }
        };
        let watch = async {
            let mut holders = Vec::new();
            for _ in 0..600 {
                world.run_for(millis(100)).await;
                holders.push((0..=JOINER).find(|host| slots(*host).check("").is_ok()));
            }
            holders
        };
        let holders = futures_lite::future::or(keep, watch).await;
        let vacant: u32 = holders.iter().map(|it| u32::from(it.is_none())).sum();
        assert!(vacant <= vacancy * 10, "vacant in {vacant} of 600 samples");
        assert_eq!(holders[599], Some(if moves { JOINER } else { leader }));
    });
}

#[test]
#[ignore = "slow"]
fn a_joiner_is_ready_although_it_cannot_reach_another_worker() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let caller = Caller::new(&world, 4).await;
        world.now_goes_wrong().partition([3], [4]);
        let began = world.now();
        caller.start(4).await;
        assert!(world.now() - began < secs(2));
    });
}
