//! [`Points`]: counts the points that programs reach, and fires the faults that wait for one.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::protocol::rng::mix;

use super::environment::Environment;
use crate::base::host::HostId;
use crate::base::trace::digest;
use crate::fault::{AtPoint, Cue};

/// The n-th time that a point is reached, it is a cue with odds of one in n times this number. A
/// point that is reached a thousand times then gets only seven times the faults of one that is
/// reached once. With equal odds, it would take them all.
const FIRST_CUE_ONE_IN: u64 = 3;
/// The number of times for which a point counts as new, and so can enter a focus.
const NEW_COUNT_MAX: u64 = 2;
/// The odds that it does so each time. A later one of several new points gets its chance too.
const NEW_CUE_ONE_IN: u64 = 2;

#[derive(Default)]
pub(crate) struct Points {
    /// The number of times that each point was reached in this run.
    pub(crate) reached: BTreeMap<&'static str, u64>,
    /// The same, since the latest chaos began.
    reached_in_chaos: BTreeMap<&'static str, u64>,
    /// The points that have fired a fault since then.
    fired: BTreeSet<&'static str>,
}

impl Points {
    pub(crate) fn begin_chaos(&mut self) {
        self.reached_in_chaos.clear();
        self.fired.clear();
    }

    /// Counts that `host` reaches the point `name`. `None` is the story, which gets no fault.
    pub(super) fn reach(
        &mut self,
        env: &mut Environment,
        host: Option<HostId>,
        name: &'static str,
    ) {
        *self.reached.entry(name).or_default() += 1;
        if let Some(host) = host {
            self.cue(env, host, name);
        }
    }

    /// Fires the trigger that waits for a point of `host`, if it selects this one.
    fn cue(&mut self, env: &mut Environment, host: HostId, name: &'static str) {
        let count = self.reached_in_chaos.entry(name).or_default();
        *count += 1;
        let count = *count;

        let Some(trigger) = env.triggers.armed(host, Cue::Point) else { return };
        let is_fatal = trigger.at_point.is_fatal;
        if is_fatal && !env.host(host).can_crash {
            return;
        }
        if !self.is_selected(trigger.at_point, name, count) {
            return;
        }
        let Some((number, _)) = env.cue(host, Cue::Point) else { return };

        self.fired.insert(name);
        env.triggers.points.insert(number, name);
        let host = env.host_mut(host);
        host.is_send_interrupted = true;
        host.has_crashed_at_point = is_fatal;
    }

    /// Returns whether a trigger with this `condition` selects the point `name` when it is reached
    /// for the `count`-th time.
    fn is_selected(&self, condition: AtPoint, name: &str, count: u64) -> bool {
        // Other points do not change this number, so shrinking can remove them.
        let random = mix(mix(condition.salt ^ digest(name.as_bytes())) ^ count);
        let Some(focus_len) = condition.focus_len else {
            return random.is_multiple_of(FIRST_CUE_ONE_IN * count);
        };

        // A point enters the focus with its first fault.
        if self.fired.contains(name) {
            return random.is_multiple_of(count);
        }
        let is_new = count <= NEW_COUNT_MAX;
        is_new && self.fired.len() < focus_len && random.is_multiple_of(NEW_CUE_ONE_IN)
    }
}
