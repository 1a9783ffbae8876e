//! [`WindowSizes`]: decides when the receive window of a stream grows, and how far
//! (`docs/protocol.md` §5.12.6, §5.16.6).
//!
//! Background calls fill the buffers of the path whenever a normal stream waits for credit. Each
//! grant of that stream then waits behind them. So beside background calls, a normal stream needs a
//! window that also covers those buffers, and a late chunk is no sign that its link is full.

use core::time::Duration;

use super::background_traffic::BackgroundTraffic;
use super::halves::Reader;
use crate::rpc::flow::window_probe::Delays;
use crate::rpc::types::config::Config;
use crate::rpc::types::priority::Priority;
use crate::time::Instant;

/// The minimum round-trip time assumed when deciding whether to grow a window that is below
/// `stream_window`. On a fast network the reader, not the network, is the bottleneck.
const FIRST_TRIP_MIN: Duration = Duration::from_millis(50);

/// The minimum round-trip time assumed for a normal stream beside background calls. Twice this time
/// covers 2 MB of buffers at 4 MB/s.
const LOADED_TRIP_MIN: Duration = Duration::from_millis(250);

/// The multiple of `stream_window` at which a busy normal stream starts beside background calls.
/// That saves it the two doublings, each of which takes a trip through the full buffers.
const LOADED_FACTOR: u64 = 4;

/// The sizes in bytes to which the receive windows of one connection grow.
#[derive(Debug)]
pub(super) struct WindowSizes {
    /// The window of a busy stream.
    pub(super) busy: u64,
    /// The largest window of a stream that is read fast.
    max: u64,
    pub(super) background: BackgroundTraffic,
}

impl WindowSizes {
    pub(super) fn new(config: &Config) -> Self {
        let ceiling = config.stream_pool_max / 4;
        Self {
            busy: config.stream_window.min(ceiling).into(),
            max: config.stream_window_max.min(ceiling).into(),
            background: BackgroundTraffic::default(),
        }
    }

    /// Grows the window of a stream that has half of it outstanding.
    #[inline]
    pub(super) fn grow_half_full(&self, now: Instant, reader: &mut Reader, priority: Priority) {
        let is_loaded = self.is_beside_background(now, priority);
        reader.widen_to(if is_loaded { self.first_loaded_size() } else { self.busy });
    }

    /// Grows the window if the `delays` of a grant show that it limits its stream. `round_trip` is
    /// `None` until it has been measured.
    pub(super) fn grow_if_limiting(
        &self,
        now: Instant,
        reader: &mut Reader,
        priority: Priority,
        delays: Delays,
        round_trip: Option<Duration>,
    ) {
        let window = reader.inflow.window();
        let doubled = self.max.min(2 * window);

        let (trip_min, next_size) = if self.is_beside_background(now, priority) {
            (LOADED_TRIP_MIN, doubled.max(self.first_loaded_size()))
        } else if window < self.busy {
            (FIRST_TRIP_MIN, self.busy)
        } else if round_trip.is_some() {
            (Duration::ZERO, doubled)
        } else {
            // No window doubles before the first sample (§5.12.8).
            return;
        };

        if delays.show_limit(round_trip.unwrap_or_default(), trip_min) {
            reader.speed_up_to(next_size);
        }
    }

    #[inline]
    fn is_beside_background(&self, now: Instant, priority: Priority) -> bool {
        self.background.is_heavy(now) && priority == Priority::Normal
    }

    fn first_loaded_size(&self) -> u64 {
        self.max.min(LOADED_FACTOR * self.busy)
    }
}
