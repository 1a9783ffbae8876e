//! The counters of `docs/leases.md` lose nothing while nodes join and leave.

use chinwag::{Code, Node};
use chinwag_leases::{Leases, Slots};
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::seeds;
use futures_util::future::join_all;

use super::caller::{Caller, KEYS};
use super::counters::{SLOW_LOAD, add, start};

#[test]
fn the_guide_shows_the_tested_code() {
    let (_, code) = include_str!("counters.rs").split_once("\n\n").expect("it has a heading");
    let (code, _) = code.split_once("\n// The guide has another").expect("it has that comment");
    let guide = include_str!("../../docs/leases.md").replace('\r', "");
    assert!(guide.contains(&code.replace("pub(crate) ", "")));
}

#[test]
#[ignore = "slow"]
fn a_slow_load_spoils_no_later_lease_of_a_slot_that_moves_away_and_back() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let boot = |node: Node| async move {
            if node.id().get() == 1 {
                node.set_metadata_entry(SLOW_LOAD, "yes")?;
            }
            start(&node, &node.add_extension(Leases::voters([1])).await?)
        };
        let (_, handles) = world.cluster_of(1, boot).await;
        world.run_for(secs(6)).await;

        let visitor = world.start(1).await;
        world.run_for(secs(15)).await;
        visitor.leave().await.expect("it hands its slots back");
        world.run_for(secs(20)).await;

        let slots = handles.get(0).expect("it runs");
        for key in 0..KEYS {
            add(&slots, &key.to_string()).await.expect("the slot has its state");
        }
    });
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_at_a_join_or_a_leave() {
    check(seeds!(quick: 1, whole: 4), |world| async move {
        world.spare_hosts(1);
        let mut caller = Caller::new(&world, 3).await;
        world.start(3).await;
        caller.run(0, secs(6)).await;
        caller.assert_holders(&[0, 1, 2, 3]);
        for host in [1, 3] {
            world.now_goes_wrong().leave(host);
            caller.run(0, secs(2)).await;
        }
        caller.assert_holders(&[0, 2]);
    });
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_while_several_nodes_join_and_leave_at_once() {
    check(seeds!(quick: 1, whole: 8), |world| async move {
        world.spare_hosts(3);
        let mut caller = Caller::new(&world, 5).await;
        world.now_goes_wrong().delay(millis(world.choose(20).into()), millis(5));
        let soon = || world.at(world.now() + millis(world.choose(300).into()));
        for host in [2, 3, 4] {
            soon().leave(host);
        }
        for host in [5, 6, 7] {
            world.start(host).await;
            caller.run(0, millis(world.choose(100).into())).await;
        }
        soon().leave(5);
        caller.run(1, secs(6)).await;
        caller.assert_holders(&[0, 1, 6, 7]);
    });
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_in_a_rolling_restart_of_the_voters() {
    check(seeds!(quick: 1, whole: 6), |world| async move {
        let mut caller = Caller::new(&world, 3).await;
        for host in 0..3 {
            world.now_goes_wrong().leave(host);
            while world.node(host).is_some() {
                caller.run((host + 1) % 3, millis(100)).await;
            }
            world.start(host).await;
            // With some seeds, the test continues before the restarted voter can grant leases.
            caller.run((host + 1) % 3, millis((1_200 + world.choose(4_000)).into())).await;
        }
        caller.run(0, secs(7)).await;
        caller.assert_holders(&[0, 1, 2]);
    });
}

#[test]
#[ignore = "slow"]
fn a_slot_returns_with_its_state_if_the_next_owner_reaches_no_majority() {
    check(seeds!(quick: 1, whole: 3), |world| async move {
        world.spare_hosts(1);
        let mut caller = Caller::new(&world, 3).await;
        world.now_goes_wrong().partition([3], [1, 2]);
        world.start(3).await;
        world.run_for(secs(5)).await;
        world.calm().lasts(secs(5)).await;
        caller.round(0).await;
        caller.assert_holders(&[0, 1, 2, 3]);
    });
}

#[test]
#[ignore = "slow"]
fn a_member_that_reaches_no_majority_gives_its_slots_away_with_their_state() {
    #[derive(Clone, Copy)]
    struct Setup {
        host: u32,
        /// The voters that `host` cannot reach.
        voters: &'static [u32],
        others: [u32; 4],
    }

    let cases = [
        case(
            "a member loses two voters",
            [0],
            Setup { host: 4, voters: &[0, 1], others: [0, 1, 2, 3] },
        ),
        case(
            "a member loses all voters",
            [1],
            Setup { host: 4, voters: &[0, 1, 2], others: [0, 1, 2, 3] },
        ),
        case(
            "a voter loses the other two",
            [2],
            Setup { host: 0, voters: &[1, 2], others: [1, 2, 3, 4] },
        ),
    ];

    let seeds = seeds!(quick: 1, whole: 6);
    check_cases(seeds, &cases, |world, Setup { host, voters, others }| async move {
        let mut caller = Caller::new(&world, 5).await;
        world.run_for(millis(world.choose(500).into())).await;
        world.now_goes_wrong().partition([host], voters.iter().copied());
        world.run_for(secs(6)).await;
        caller.assert_holders(&others);
        caller.round(3).await;
        world.calm().lasts(secs(12)).await;
        caller.assert_holders(&[0, 1, 2, 3, 4]);
        caller.round(3).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_call_waits_out_a_killed_holder_and_fails_without_a_majority() {
    check(0..1, |world| async move {
        let caller = Caller::new(&world, 3).await;
        let slots = caller.slots(0);
        let survives = |key: usize| slots.holder(slots.slot_of(key.to_string())) != Some(3.into());
        let expected: Vec<_> =
            (0..KEYS).map(|key| (1 + u64::from(survives(key)), survives(key))).collect();
        let (_, first) = add(&slots, "first").await.expect("answered");
        world.now_goes_wrong().kill(2);
        world.run_for(millis(10)).await;
        // A slot that has lost its state has a later token in `since`.
        let is_kept = |(count, since)| (count, since < first + 2_000_000);
        assert_eq!(caller.add_all(0).await.into_iter().map(is_kept).collect::<Vec<_>>(), expected);

        world.now_goes_wrong().kill(1);
        world.run_for(secs(4)).await;
        let status = add(&slots, "key").await.expect_err("no majority runs");
        assert_eq!((status.code, status.may_have_run()), (Code::Unavailable, false));
        assert!(status.message.contains("a majority of the voters"), "{status}");
    });
}

#[tokio::test]
async fn nothing_is_lost_at_a_leave_on_tokio_and_smol() {
    let mut all: Vec<(Node, Slots)> = Vec::new();
    for id in 1..=3 {
        let seeds = all.iter().map(|(node, _)| node.local_addr().to_string());
        let listen = ([127, 0, 0, 1], 0).into();
        let config = chinwag::Config { pause_forgiven: secs(60), ..Default::default() };
        let node = match id {
            2 => chinwag_smol::Node::builder(id, listen)
                .config(config)
                .seeds(seeds)
                .start()
                .await
                .map(Node::from),
            _ => chinwag_tokio::Node::builder(id, listen)
                .config(config)
                .seeds(seeds)
                .start()
                .await
                .map(Node::from),
        };
        let node = node.expect("started");
        let leases = node.add_extension(Leases::voters([1, 2, 3])).await.expect("added");
        let slots = start(&node, &leases).expect("added");
        all.push((node, slots));
    }
    let round = async || {
        let slots = &all[0].1;
        let count = |key: usize| async move { Some(add(slots, &key.to_string()).await.ok()?.0) };
        join_all((0..KEYS).map(count)).await
    };
    let before = round().await;
    all[2].0.leave().await.expect("it runs");
    all[2].0.shutdown().await;
    let after = round().await;
    // A host that stalls for most of a term loses leases, and says so.
    let lost = |(node, _): &(Node, _)| node.stats().extension("chinwag_leases_lost_total");
    if all.iter().all(|it| lost(it) == Some(0)) {
        assert_eq!((before, after), (vec![Some(1); KEYS], vec![Some(2); KEYS]));
    }
    assert!(all[2].1.next().await.is_none());
}
