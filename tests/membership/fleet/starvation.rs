//! Members that are short of CPU (`docs/protocol.md` §4.4.2).

use std::time::Duration;

use super::shared_cpu::SharedCpu;

fn formed(seed: u64, count: u16) -> SharedCpu {
    let mut host = SharedCpu::start(seed, count);
    host.run_for(Duration::from_secs(40));
    assert!(host.agrees());
    host
}

/// §4.4.2. Each member has as much CPU as one of 1,000 on two cores. Gossip about the fault briefly
/// saturates the CPU, so the members of low priority miss their probes.
#[test]
#[ignore = "slow"]
fn a_fault_on_a_crowded_host_kills_no_other_member_and_is_over_in_15_seconds() {
    for seed in 0..4 {
        let mut host = formed(seed, 200);
        host.share = Some(Duration::from_millis(2));
        let idle = host.run_for(Duration::from_secs(5));
        if seed % 2 == 0 {
            host.kill(199);
        } else {
            (1..=10).for_each(|index| host.set_stopped(index, true));
            host.run_for(Duration::from_secs(3));
            (1..=10).for_each(|index| host.set_stopped(index, false));
        }
        host.run_for(Duration::from_secs(15));
        let (busy, dead) = (host.run_for(Duration::from_secs(10)), host.falsely_dead.len());
        assert!(busy < 1.5 * idle && dead == 0, "a storm at seed {seed}: {busy} busy, {dead} dead");
        assert!(host.agrees());
    }
}

/// §4.4.2.
#[test]
#[ignore = "slow"]
fn members_that_always_run_late_still_find_silent_ones_dead() {
    for (count, silent, seconds) in [(17, 1, 10), (60, 1, 20), (60, 40, 30)] {
        let mut host = formed(0, count);
        host.timer_delay = Duration::from_millis(120);
        host.run_for(Duration::from_secs(2));
        (1..=silent).for_each(|index| host.set_stopped(index, true));
        host.run_for(Duration::from_secs(seconds));
        assert!(host.agrees() && host.falsely_dead.is_empty(), "{silent} of {count}");
    }
}
