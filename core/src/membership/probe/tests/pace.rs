use alloc::vec::Vec;

use super::super::*;
use crate::membership::table::order::Order;
use crate::time::WallTime;

const MS: u64 = 1_000_000;
const INTERVAL: Duration = Duration::from_secs(1);

fn at(mono_ms: u64, wall_ms: u64) -> Now {
    Now { mono: Instant::from_nanos(mono_ms * MS), wall: WallTime::from_nanos(wall_ms * MS) }
}

#[test]
fn a_member_has_its_moment_in_each_turn() {
    let probed = NodeId::new(5);
    let mut pace = Pace::new();
    let mut last = None;
    for turn in 100..110 {
        pace.wait_for(at(1_000, 100_000), INTERVAL, turn, probed);
        let due = pace.at.since(Instant::ZERO);
        assert!(due >= INTERVAL * u32::try_from(turn - 99).unwrap());
        assert!(last.is_none_or(|last| due - last == INTERVAL));
        last = Some(due);
    }
}

#[test]
fn a_clock_that_steps_is_followed_and_one_that_trembles_is_not() {
    let mut pace = Pace::new();
    pace.wait_for(at(0, 0), INTERVAL, 50, NodeId::new(5));
    for (wall, turn) in [(50_100, 50), (49_999, 50), (51_000, 50), (53_000, 53), (7_000, 7)] {
        assert_eq!(pace.current(at(9, wall), INTERVAL), turn, "at {wall} ms");
    }
}

#[test]
fn clocks_that_differ_delay_a_ping_by_as_much() {
    const NODES: u32 = 20;
    let id_of = |slot| NodeId::new(u64::from(slot));
    let mut pings: Vec<Vec<Instant>> = (0..=NODES).map(|_| Vec::new()).collect();
    for own in 1..=NODES {
        let mut order = Order::default();
        (1..=NODES).filter(|&slot| slot != own).for_each(|slot| order.insert(slot));
        // Each node's wall clock is behind by a different time, of up to 400 ms.
        let now = at(0, 100_000 - u64::from(own) * 20);
        for turn in 100..150 {
            let probed = order.probed(id_of(own), turn, id_of).unwrap();
            let mut pace = Pace::new();
            pace.wait_for(now, INTERVAL, turn, id_of(probed));
            pings[probed as usize].push(pace.at);
        }
    }
    for times in &mut pings[1..] {
        times.sort_unstable();
        assert_eq!(times.len(), 50, "one in each turn");
        let longest = times.windows(2).map(|pair| pair[1].since(pair[0])).max().unwrap();
        assert!(longest <= INTERVAL + Duration::from_millis(400), "{longest:?}");
    }
}
