//! Wall clocks that differ by less than the default `drift_max`.

use chinwag_sim::check::step;
use chinwag_sim::{World, millis};

const STEPS_MS: [u64; 4] = [0, 1, 20, 400];

/// Steps the wall clock of each of the first `hosts` hosts forward, by a time that the seed picks.
pub fn skew(world: &World, hosts: u32) {
    for host in 0..hosts {
        let ahead = millis(STEPS_MS[world.choose(4) as usize]);
        if !ahead.is_zero() {
            world.now_goes_wrong().clock(host, step(ahead));
        }
    }
}
