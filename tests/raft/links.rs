//! Groups on links that are full, thin or far.

mod bulk;
mod cut_off;
mod far;
mod full;
#[cfg(target_os = "linux")]
mod on_hosts;
mod rates;
mod slowed;
mod watch;

use std::time::Duration;

use chinwag_sim::fault::Quality;
use chinwag_sim::{World, millis};

pub(crate) use self::bulk::{Sink, flood};

/// The bytes a second of one Mbit/s.
pub(crate) const MBIT: u32 = 125_000;

/// Gives all links this many bytes a second in each direction, and this round trip.
pub(crate) async fn set_links(world: &World, bandwidth: Option<u32>, round_trip: Duration) {
    let quality = Quality { bandwidth, delay: round_trip / 2, ..Quality::default() };
    world.now_goes_wrong().links(quality);
    world.run_for(millis(1)).await;
}
