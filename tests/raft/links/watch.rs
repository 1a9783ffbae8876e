//! [`Seen`]: the health of three nodes while a test loads them.

use std::time::Duration;

use chinwag_openraft::Replicated;
use chinwag_sim::{World, millis};
use futures_util::future::join_all;

use crate::group::is_ready;
use crate::machine::Map;

pub(super) const SAMPLE_EVERY: Duration = millis(500);

#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The time for which any node was unready.
    pub(super) unready: Duration,
    pub(super) failed_reads: u32,
    pub(super) slowest_read: Duration,
}

/// Checks the readiness twice a second for `time`, and reads through each of `handles` in turn.
pub(super) async fn watch(world: &World, handles: &[Replicated<Map>], time: Duration) -> Seen {
    let times = (0..).map(|number| SAMPLE_EVERY * number).take_while(|at| *at < time);
    let sample = async |(at, handle): (Duration, &Replicated<Map>)| {
        world.run_for(at).await;
        let are_ready = (0..3).all(|host| is_ready(world, host));
        let began = world.now();
        let is_read = handle.read("small".into()).await.is_ok();
        (are_ready, is_read, world.now() - began)
    };

    let mut seen = Seen::default();
    let samples = join_all(times.zip(handles.iter().cycle()).map(sample)).await;
    for (are_ready, is_read, took) in samples {
        seen.unready += SAMPLE_EVERY * u32::from(!are_ready);
        seen.failed_reads += u32::from(!is_read);
        seen.slowest_read = seen.slowest_read.max(took);
    }
    seen
}

/// Returns the term of the group of each of `handles`.
pub(super) async fn terms(handles: &[Replicated<Map>]) -> Vec<u64> {
    join_all(handles.iter().map(async |handle| handle.report().await.expect("a leader").term)).await
}
