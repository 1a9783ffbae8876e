//! The promises of the machine, on seeded groups. `LEADERSHIP_SEEDS=1000` sets their number.

mod model;

use std::ops::Range;
use std::panic::{RefUnwindSafe, catch_unwind};
use std::time::Duration;

use self::model::{Group, HUNG, Link};
use super::Pause;
use super::messages::{Action, ProbeKind, Unready};
use super::timers::Rule;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Runs `story` on the group of each seed, after a random time in which all replicas get ready.
#[expect(clippy::disallowed_methods, reason = "a long search sets the variable")]
fn check(shard: Option<u64>, story: impl Fn(&mut Group) + RefUnwindSafe) {
    let count = std::env::var("LEADERSHIP_SEEDS").map_or(4, |text| text.parse().expect("a number"));
    for seed in 0..count {
        let result = catch_unwind(|| {
            let mut group = Group::start(seed, shard);
            let time = millis(2_000 + group.rng.below_u64(2_000));
            group.run(time);
            story(&mut group);
        });
        assert!(result.is_ok(), "seed {seed} fails");
    }
}

/// Asserts that `holds` first becomes true within this range of milliseconds from now.
#[track_caller]
fn expect(group: &mut Group, range: Range<u64>, holds: impl Fn(&Group) -> bool) {
    let time = group.until(millis(range.end), holds);
    assert!(time >= Some(millis(range.start)), "after {time:?}, and not {range:?} ms");
}

#[track_caller]
fn expect_never(group: &mut Group, time: Duration, holds: impl Fn(&Group) -> bool) {
    assert_eq!(group.until(time, holds), None);
}

fn is_paused(group: &Group) -> bool {
    group.pause().is_some()
}

/// Changes the links of `count` random followers.
fn set_links(group: &mut Group, count: usize, link: Link) {
    group.followers(count).into_iter().for_each(|id| group.node(id).link = link);
}

fn padded_probes(group: &Group) -> usize {
    group
        .actions
        .iter()
        .filter(|asked| matches!(asked.action, Action::Probe(.., ProbeKind::Padded)))
        .count()
}

#[test]
fn a_healthy_leader_stays_through_any_faults_of_a_minority_or_yields_to_its_preferred_voter() {
    for shard in [None, Some(0)] {
        check(shard, |group| {
            let minority = group.followers(group.voters.len() / 2);
            for _ in 0..12 {
                group.is_busy = group.rng.below(4) > 0;
                let leader = group.leader.node;
                for &id in minority.iter().filter(|id| shard.is_none() || **id != 1) {
                    use Link::*;
                    let link = [Up, Transferring, SmallPacketsOnly, Cut, Dead][group.rng.index(5)];
                    group.node(id).link = link;
                    group.node(id).sync_time = [millis(10), secs(3), HUNG][group.rng.index(3)];
                }
                let time = millis(group.rng.below_u64(12_000));
                expect_never(group, time, |group| {
                    let mut healthy = group.nodes.iter().filter(|(id, _)| !minority.contains(id));
                    is_paused(group) || healthy.any(|(_, node)| node.unready.is_some())
                });
                assert!(group.leader.node == leader || (shard.is_some() && group.leader.node == 1));
            }
        });
    }
}

#[test]
fn an_idle_replica_sends_one_small_probe_a_second() {
    check(None, |group| {
        group.is_busy = false;
        group.run(secs(2));
        group.actions.clear();
        group.run(secs(20));
        group.actions.retain(|asked| !matches!(asked.action, Action::AwaitEntry(_)));
        let probe = Action::Probe([group.leader.node].into(), secs(2), ProbeKind::Small);
        assert!(group.actions.iter().all(|asked| asked.action == probe));
        assert_eq!(group.actions.len(), 20 * group.voters.len());
    });
}

#[test]
fn an_unheard_leader_pauses_in_turns_until_a_majority_answers() {
    check(None, |group| {
        set_links(group, group.voters.len() / 2 + 1, Link::Cut);
        expect(group, 1_700..2_200, |group| group.pause() == Some(Pause::QuorumLost));
        expect(group, 4_000..4_100, |group| !is_paused(group));
        expect(group, 4_000..4_100, is_paused);
        set_links(group, group.voters.len() - 1, Link::Up);
        expect(group, 0..100, |group| !is_paused(group));
    });
}

#[test]
fn a_leader_with_a_hung_disk_pauses_only_if_it_blocks_a_majority() {
    check(None, |group| {
        let leader = group.leader.node;
        group.node(leader).sync_time = HUNG;
        expect_never(group, secs(15), is_paused);
        let lost = group.followers(group.voters.len() / 2);
        lost.iter().for_each(|id| group.node(*id).link = Link::Dead);
        expect_never(group, secs(15), is_paused);
        lost.iter().for_each(|id| group.node(*id).link = Link::Cut);
        expect(group, 0..2_400, |group| group.pause() == Some(Pause::CannotCommit));
        group.elect(lost[0]);
        expect(group, 0..100, |group| group.nodes[&leader].machine.pause().is_none());
    });
}

#[test]
fn a_leader_whose_link_drops_large_packets_pauses() {
    check(None, |group| {
        set_links(group, group.voters.len() / 2 + 1, Link::SmallPacketsOnly);
        expect(group, 5_000..12_000, |group| group.pause() == Some(Pause::CannotCommit));
    });
}

/// Runs until the leader sends padded probes, because a follower's connection has stopped.
fn stop_one_connection(group: &mut Group) {
    set_links(group, 1, Link::Cut);
    expect(group, 650..1_400, |group| group.nodes[&group.leader.node].runs(Rule::Links));
}

#[test]
fn a_leader_pauses_if_heartbeats_overtake_the_padded_probes_of_a_majority() {
    check(None, |group| {
        group.is_busy = group.rng.below(2) == 0;
        group.run(secs(1));
        stop_one_connection(group);
        set_links(group, group.voters.len() - 1, Link::SmallPacketsOnly);
        expect(group, 2_000..2_100, |group| group.pause() == Some(Pause::CannotCommit));
        expect(group, 4_000..4_100, |group| !is_paused(group));
    });
}

#[test]
fn a_cut_follower_of_an_idle_group_causes_one_round_of_padded_probes() {
    check(None, |group| {
        group.is_busy = false;
        group.run(secs(1));
        stop_one_connection(group);
        group.run(secs(20));
        assert_eq!(padded_probes(group), 1);
    });
}

#[test]
fn appends_go_on_if_heartbeats_are_as_late_as_the_padded_probes() {
    check(None, |group| {
        stop_one_connection(group);
        set_links(group, group.voters.len() - 1, Link::Cut);
        expect_never(group, secs(15), |group| group.pause() == Some(Pause::CannotCommit));
    });
}

#[test]
fn voters_that_are_added_during_the_padded_probes_cause_no_pause() {
    check(None, |group| {
        stop_one_connection(group);
        group.add_node(8);
        group.add_node(9);
        group.voters = [group.leader.node, 8, 9].into();
        expect_never(group, secs(5), is_paused);
    });
}

/// A connection that a large packet has stopped is replaced, and then carries heartbeats again.
#[test]
fn a_silent_follower_that_returns_during_the_padded_probes_does_not_delay_the_pause() {
    check(None, |group| {
        // Disks cause the stall, because `Links` would notice a loss of large packets first.
        let followers = group.followers(group.voters.len() - 1);
        followers.iter().for_each(|id| group.node(*id).sync_time = HUNG);
        set_links(group, group.voters.len() / 2, Link::Cut);
        expect(group, 4_700..9_000, |group| group.nodes[&group.leader.node].runs(Rule::Majority));
        set_links(group, followers.len(), Link::SmallPacketsOnly);
        expect(group, 0..2_100, is_paused);
    });
}

#[test]
fn a_leader_stays_if_all_disks_are_slow() {
    check(None, |group| {
        for id in group.voters.clone() {
            group.node(id).sync_time = millis(1_000 + group.rng.below_u64(30_000));
        }
        expect_never(group, secs(90), |group| is_paused(group) || group.leader.term > 1);
    });
}

#[test]
fn replicas_stay_ready_if_all_disks_become_slow_alike() {
    check(None, |group| {
        group.nodes.values_mut().for_each(|node| node.sync_time = secs(4));
        expect_never(group, secs(40), |group| {
            group.nodes.values().any(|node| node.unready.is_some())
        });
    });
}

#[test]
fn a_follower_says_why_it_is_not_ready() {
    check(None, |group| {
        let id = group.followers(1)[0];
        let is = |unready| move |group: &Group| group.nodes[&id].unready == unready;
        group.node(id).link = Link::Cut;
        expect(group, 2_000..2_400, is(Some(Unready::NoLeader)));
        group.node(id).link = Link::Transferring;
        expect_never(group, secs(5), is(None));
        group.node(id).link = Link::Up;
        expect(group, 0..2_000, is(None));
        group.run(secs(2));
        group.node(id).link = Link::Transferring;
        expect(group, 2_000..5_600, is(Some(Unready::Behind)));
        group.node(id).link = Link::Up;
        group.node(id).sync_time = HUNG;
        expect(group, 5_000..5_400, is(Some(Unready::HungDisk(secs(5)))));
    });
}

#[test]
fn a_stalled_follower_causes_padded_probes_but_a_slow_or_dead_one_does_not() {
    check(None, |group| {
        let id = group.followers(1)[0];
        for link in [Link::Transferring, Link::Dead] {
            group.node(id).link = link;
            expect_never(group, secs(15), |group| padded_probes(group) > 0);
        }
        group.node(id).link = Link::SmallPacketsOnly;
        expect(group, 0..1_100, |group| group.nodes[&group.leader.node].runs(Rule::Links));
        expect(group, 2_000..2_100, |group| padded_probes(group) == 1);
        expect(group, 5_000..5_100, |group| padded_probes(group) == 2);
    });
}

#[test]
fn leaders_without_descriptors_hand_over_to_the_next_id_and_at_most_every_ten_seconds() {
    check(None, |group| {
        group.nodes.values_mut().for_each(|node| node.lacks_descriptors = true);
        expect_never(group, secs(10), |group| group.leader.term > 1);
        set_links(group, 1, Link::Cut);
        expect(group, 3_700..7_000, |group| group.leader.term > 1);
        group.run(secs(60));
        group.actions.retain(|asked| matches!(asked.action, Action::HandOver(_)));
        for (id, _) in group.nodes.iter().filter(|(_, node)| node.link == Link::Up) {
            let own = Vec::from_iter(group.actions.iter().filter(|asked| asked.by == *id));
            assert!(own.len() > 1, "node {id} gets no turns");
            assert!(own.windows(2).all(|pair| pair[1].at.since(pair[0].at) >= secs(12)));
        }
    });
}

#[test]
#[ignore = "slow"]
fn the_wait_of_the_preferred_voter_doubles_to_a_bound_until_it_has_led_for_five_minutes() {
    check(Some(0), |group| {
        expect(group, 6_000..13_000, |group| group.leader.node == 1);
        for (led, wait) in
            [(3, 20), (290, 40), (3, 80), (3, 160), (3, 320), (3, 640), (3, 640), (302, 10)]
        {
            group.run(secs(led));
            let next = group.followers(1)[0];
            group.elect(next);
            expect(group, wait * 1_000..(wait + 5) * 1_000, |group| group.leader.node == 1);
        }
    });
}

#[test]
fn a_restart_or_a_failed_check_of_the_preferred_voter_begins_its_wait_anew() {
    check(Some(0), |group| {
        group.node(1).run += 1;
        expect_never(group, secs(10), |group| group.leader.node == 1);
        group.node(1).link = Link::Cut;
        group.run(secs(2));
        group.node(1).link = Link::Up;
        expect(group, 10_000..15_000, |group| group.leader.node == 1);
    });
}

/// `crate::handover` passes on the leadership of a replica that stops or leaves.
#[test]
fn a_leaving_leader_begins_no_second_hand_over() {
    check(Some(0), |group| {
        group.node(group.leader.node).is_leaving = true;
        expect_never(group, secs(20), |group| group.leader.term > 1);
    });
}

#[test]
fn a_removed_follower_finds_out_and_a_removed_leader_steps_aside() {
    check(None, |group| {
        let id = group.followers(1)[0];
        group.voters.remove(&id);
        expect(group, 1_000..2_000, |group| group.nodes[&id].machine.contact.is_outside);
        group.voters.remove(&group.leader.node);
        group.learners.insert(group.leader.node);
        expect(group, 0..2_400, |group| group.learners.is_empty());
    });
}

#[test]
fn a_learner_gets_the_log_until_it_dies_and_a_new_voter_for_a_minute() {
    check(None, |group| {
        let learner = 8;
        let new_voter = 9;
        group.add_node(learner);
        group.node(learner).is_learner = true;
        expect(group, 0..1_200, |group| group.learners.contains(&learner));
        group.add_node(new_voter);
        group.learners.insert(new_voter);
        expect(group, 60_000..68_000, |group| group.learners.len() == 1);
        group.node(learner).link = Link::Cut;
        expect_never(group, secs(10), |group| !group.learners.contains(&learner));
        group.node(learner).link = Link::Dead;
        expect(group, 0..5_000, |group| group.learners.is_empty());
    });
}
