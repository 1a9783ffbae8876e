//! Says where a run is when it takes long, so that a retry storm does not look like a hang.

use std::io::Write as _;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use super::world::World;

/// The real time after which a run is first reported. Each further report comes twice as late.
const FIRST_REPORT_AFTER: Duration = Duration::from_secs(10);

/// Reports the run of `world` now and then, until the result is dropped. The lines bypass the
/// harness's capture of output.
pub(super) fn watch(world: &World) -> impl Sized + use<> {
    watch_with(world, FIRST_REPORT_AFTER, |line| _ = std::io::stderr().write_all(line.as_bytes()))
}

/// Watches from another thread, because the run may be stuck in a single poll.
#[expect(clippy::disallowed_methods, reason = "the thread is no part of the run")]
fn watch_with(
    world: &World,
    first_after: Duration,
    report: impl Fn(String) + Send + 'static,
) -> mpsc::Sender<()> {
    let shared = Arc::downgrade(&world.shared);
    let (running, ended) = mpsc::channel();

    std::thread::spawn(move || {
        let mut waited = Duration::ZERO;
        loop {
            let wait = waited.max(first_after);
            // Nothing is ever sent. The drop of the sender ends this wait early.
            if ended.recv_timeout(wait) != Err(mpsc::RecvTimeoutError::Timeout) {
                return;
            }
            waited += wait;

            let Some(shared) = shared.upgrade() else { return };
            report(describe(&World { shared }, waited));
        }
    });
    running
}

fn describe(world: &World, real_time: Duration) -> String {
    let seed = world.seed();
    let now = if world.has_cluster() { world.now() } else { Duration::ZERO };
    format!(
        "chinwag-sim: seed {seed} has run for {real_time:?} of real time, and is at {:.3} s of \
         virtual time\n",
        now.as_secs_f64()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::system::unsimulated;
    use crate::{check, millis, secs};

    #[test]
    fn a_run_that_is_stuck_in_one_poll_is_reported_again_and_again() {
        check(7..8, |world| async move {
            world.cluster(1, |_: &chinwag::Node| Ok::<(), String>(())).await;
            world.run_for(secs(12) - world.now()).await;

            let (sender, lines) = mpsc::channel();
            let _watch = watch_with(&world, millis(10), move |line| _ = sender.send(line));
            for real_time in ["10ms", "20ms", "40ms"] {
                let line = unsimulated(|| lines.recv_timeout(secs(60))).expect("a line");
                let expected =
                    format!("seed 7 has run for {real_time} of real time, and is at 12.000 s");
                assert!(line.contains(&expected), "{line}");
            }
        });
    }
}
