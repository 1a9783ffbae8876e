//! [`Points`]: counts the points that programs reach, and fires the faults that wait for one.

use std::collections::BTreeMap;

use chinwag::protocol::rng::mix;

use super::state::State;
use crate::base::trace::{Topic, digest};
use crate::fault::Cue;

/// The n-th time that a point is reached, it is a cue with odds of one in n times this number. A
/// point that is reached a thousand times then gets only seven times the faults of one that is
/// reached once. With equal odds, it would take them all.
const FIRST_CUE_ONE_IN: u64 = 3;

#[derive(Default)]
pub(crate) struct Points {
    /// The number of times that each point was reached in this run.
    pub(crate) reached: BTreeMap<&'static str, u64>,
    /// The same, since the latest chaos began.
    pub(crate) reached_in_chaos: BTreeMap<&'static str, u64>,
}

impl State {
    /// Records that `host` reaches the point `name`. `None` is the story, which gets no fault.
    pub(super) fn reach_point(&mut self, host: Option<u32>, name: &'static str) {
        if self.runs_dead_code(host) {
            return;
        }
        *self.points.reached.entry(name).or_default() += 1;
        self.log_activity(host, Topic::Point, format_args!("reaches {name:?}"));

        if let Some(host) = host {
            self.cue_point(host, name);
        }
    }

    /// Fires the trigger that waits for a point of `host`, if it selects this one.
    fn cue_point(&mut self, host: u32, name: &'static str) {
        let count = self.points.reached_in_chaos.entry(name).or_default();
        *count += 1;
        let count = *count;

        let Some(trigger) = self.triggers.armed(host, Cue::Point) else { return };
        let is_fatal = trigger.at_point.is_fatal;
        if is_fatal && !self.host_state(host).can_crash {
            return;
        }
        if !is_selected(trigger.at_point.salt, name, count) {
            return;
        }
        let Some((number, _)) = self.cue(host, Cue::Point) else { return };

        self.triggers.points.insert(number, name);
        let host_state = self.host_state(host);
        host_state.is_send_interrupted = true;
        host_state.has_crashed_at_point = is_fatal;
    }
}

/// Returns whether the trigger with this `salt` selects the point `name` when it is reached for the
/// `count`-th time. Other points do not matter, so shrinking can remove them.
fn is_selected(salt: u64, name: &str, count: u64) -> bool {
    let random = mix(mix(salt ^ digest(name.as_bytes())) ^ count);
    random.is_multiple_of(FIRST_CUE_ONE_IN * count)
}
