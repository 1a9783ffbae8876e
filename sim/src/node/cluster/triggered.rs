//! Begins the faults whose [triggers](crate::fault::Trigger) have fired.

use super::Cluster;
use crate::fault::Cue;
use crate::node::state::Step;

impl Cluster {
    pub(super) fn cue(&self, host: u32, cue: Cue) {
        self.engine.with(|state| state.cue(host, cue));
    }

    /// Moves fault `number` to the time that its trigger has just decided.
    pub(super) fn fire(&mut self, number: usize) {
        let mark = self.chaos.faults.get_mut(&number);
        let trigger = mark.and_then(|mark| mark.trigger.as_mut()).expect("only a trigger fires");
        trigger.at_point.name = self.engine.with(|state| state.triggers.points.remove(&number));
        let trigger = *trigger;

        self.chaos.unfired.remove(&number);
        let timed = &mut self.plan.faults[number];
        let lasts = timed.until - timed.at;
        timed.at = self.engine.now() + trigger.delay;
        timed.until = trigger.before.min(timed.at + lasts).max(timed.at);
        self.engine.with(|state| {
            state.host_state(trigger.host).is_send_interrupted = false;
            state.schedule(timed.at, Step::Begin(number));
            state.schedule(timed.until, Step::End(number));
        });
        // Ready tasks run before a scheduled step, and would complete an interrupted send.
        if trigger.delay == 0 {
            self.begin(number);
        }
    }
}
