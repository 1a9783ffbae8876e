//! Starts roll calls when several members may have died at once, and acts on their results
//! (`docs/protocol.md` §4.15.10, §4.18).

use alloc::vec::Vec;

use crate::id::NodeId;
use crate::membership::Membership;
use crate::membership::probe::roll_call;
use crate::membership::probe::silence::SilenceStep;
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::Body;
use crate::membership::table::LOCAL;
use crate::membership::table::ring::Slot;
use crate::time::Now;

impl Membership {
    /// Advances the roll call, and accuses the members that it has found silent.
    pub(super) fn on_roll_call_due(&mut self, now: Now) {
        let wait = self.prober.healthy_wait(&self.config);
        for (id, witnesses) in self.roll_call.pass(&mut context!(self, now), wait) {
            if let Some(slot) = self.claims.table().find(id) {
                self.accuse(now, slot, &witnesses);
                self.roll_call.reminders.accused(&context!(self, now), slot);
            }
        }
    }

    /// Sends the record of `id` to every member by datagram, if the cluster is small. Gossip goes
    /// to a few random members, which may all be dead (§4.18.4).
    pub(super) fn send_to_small_cluster(&mut self, now: Now, id: NodeId) {
        if !self.claims.table().is_small_cluster() {
            return;
        }
        for slot in self.live_slots() {
            let mut cx = context!(self, now);
            // Over a connection, a reported crash would be believed unchecked (§4.15.5).
            if !cx.out.streams.is_used(cx.table.get(slot).id) {
                cx.send_alone(slot, Body::Claim(id));
            }
        }
    }

    /// Looks for further killed members, whose observers may be dead too (§4.15.10).
    pub(super) fn search_for_crashes(&mut self, now: Now) {
        if self.may_call_roll(now) {
            self.crashes.outage.begin(&context!(self, now));
            self.call_roll(now);
        }
    }

    /// Takes the next step after a time in which no member was heard (§4.18.5).
    pub(super) fn on_silence_due(&mut self, now: Now) {
        if !self.claims.table().is_small_cluster() || !self.may_call_roll(now) {
            return self.silence.restart(now.mono, &self.config);
        }
        match self.silence.step() {
            SilenceStep::CallRoll => self.call_roll(now),
            SilenceStep::Suspect => self.suspect_everybody(now),
            SilenceStep::DeclareDead => {
                for slot in self.live_slots() {
                    self.claims.shorten_suspicion(slot);
                }
                self.silence.restart(now.mono, &self.config);
            }
        }
    }

    /// Calls the roll if a member has joined a small cluster while others are silent. The joiner
    /// may be the first witness that this node has (§4.18.6).
    pub(super) fn call_roll_with_new_witness(&mut self, now: Now) {
        let misses_answers = self.roll_call.is_running() || self.claims.suspicions().len() > 0;
        if misses_answers && self.claims.table().is_small_cluster() && self.may_call_roll(now) {
            self.roll_call.call_everybody(&mut context!(self, now));
        }
    }

    /// Returns whether the node may accuse many members now. It may not while it has reason to
    /// blame its own link (§4.16.3) or its lack of CPU (§4.4.2).
    fn may_call_roll(&self, now: Now) -> bool {
        roll_call::is_enabled(&self.config)
            && !self.has_left()
            && !self.fitness.is_in_quarantine()
            && !self.prober.starvation.delays(now.mono, &self.config)
    }

    fn call_roll(&mut self, now: Now) {
        self.roll_call.call_everybody(&mut context!(self, now));
        self.silence.handle_roll_call(now.mono, &self.config);
    }

    fn suspect_everybody(&mut self, now: Now) {
        self.silence.handle_suspected(now.mono, &self.config);
        for slot in self.live_slots() {
            self.change_claims(now, |claims, inputs| claims.suspect_unheard(inputs, slot));
            self.roll_call.reminders.remind_before(&context!(self, now), slot, self.silence.due());
        }
        // Try the seeds: all members that this node knows may have been replaced.
        self.join.hurry(now.mono);
    }

    /// Returns the slots of all live members but the local node.
    fn live_slots(&self) -> Vec<Slot> {
        let records = self.claims.table().iter();
        let live = records.filter(|&(slot, record)| slot != LOCAL && record.state.is_live());
        live.map(|(slot, _)| slot).collect()
    }
}
