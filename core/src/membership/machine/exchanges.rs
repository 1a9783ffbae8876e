//! Incoming messages of a table exchange, in which two nodes send each other the records that
//! differ between their member tables (`docs/protocol.md` §4.7).

use crate::membership::claims::ClaimOutcome;
use crate::membership::claims::holder::{Answers, Decision, decide};
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Plane};
use crate::membership::shared::speaker::{Speaker, Via};
use crate::membership::sync::parts::{Parts, Theirs};
use crate::membership::sync::{Asker, Exchange};
use crate::membership::table::LOCAL;
use crate::membership::types::death::is_own_word;
use crate::membership::{Membership, State};
use crate::time::Now;
use crate::wire::update::{Details, Update};

impl Membership {
    /// Handles a request for the member table (§4.7). Applies `own`, the requester's claim about
    /// itself, and sends the records that differ from its hashes `theirs`. A joiner gets all.
    pub(super) fn on_sync_request(
        &mut self,
        now: Now,
        speaker: &Speaker,
        exchange: u32,
        is_joining: bool,
        theirs: Theirs<'_>,
        own: &Update<'_>,
    ) {
        // A table is sent only over a connection, which verifies the requester's address.
        if speaker.plane != Plane::Stream {
            self.out.stats.malformed += 1;
            return;
        }
        let Some(details) = &own.details else {
            self.out.stats.malformed += 1;
            return;
        };
        // §4.16: a requester in quarantine claims to be dead, and is still served.
        let is_running = own.state == State::Alive || is_own_word(own.id, own.cause, &own.accusers);
        if own.id != speaker.run.id || !is_running || self.has_left() {
            self.out.stats.misdirected += 1;
            return;
        }
        if own.id == self.local_id() {
            return self.meet_rival(now, speaker, details);
        }

        // Compare the claim with the table before applying it: a requester at another address than
        // the recorded one may compete for the id (§4.9).
        let asker = Asker { to: speaker.reply, exchange };
        let case = self.claims.case(own, Via::FirstHand);
        let is_disputed =
            !case.is_same_address && decide(case, Answers::default()) == Decision::Ask;
        let outcome = self.apply(now, own, Via::FirstHand);
        if is_disputed {
            // §4.9.1: the requester gets the table once its claim is decided, if a check could be
            // opened. A refused claim must not attach itself to the check of an earlier claim of
            // its run.
            if outcome != ClaimOutcome::Refused {
                self.checks.await_decision(speaker.run, asker, &mut self.out);
            }
            return;
        }

        // §4.8.5: check that the joiner can be reached, without delaying its join.
        if is_joining && own.state.is_live() && outcome == ClaimOutcome::Applied {
            let wait = self.prober.answer_wait(&self.config);
            self.checks.ask_admitted(&mut context!(self, now), wait, own, asker);
        }
        // §4.16.3: a joiner sends nothing back, and may be the only one that knows who has died.
        if is_joining && self.fitness.is_in_quarantine() {
            self.sync.soon_with(&mut context!(self, now), own.id);
        }

        let table = self.claims.table();
        let parts = if is_joining { Parts::ALL } else { Parts::differing(theirs, table) };
        if parts.is_empty() {
            // §4.6: the tables are equal, so a long queue of rumours is mostly outdated.
            self.claims.end_burst(&self.config);
        }
        self.sync.reply(&mut context!(self, now), asker, parts);
    }

    /// Handles a table request from a peer with the local node's own id. If the peer has another
    /// address, reports the conflict and sends it a Conflict message.
    fn meet_rival(&mut self, now: Now, speaker: &Speaker, details: &Details<'_>) {
        let mut cx = context!(self, now);
        let rival = cx.table.run(LOCAL);
        let addr = cx.table.addr(LOCAL);
        if details.addr == addr {
            // The address is the node's own: it dialled itself, or an old packet arrived late.
            self.out.stats.misdirected += 1;
            return;
        }
        self.checks.reports.conflict(&mut cx, speaker.run, addr, details.addr);
        let body = Body::Conflict { rival, addr, is_awaited: false };
        self.out.answer(speaker.reply, Plane::Stream, body);
        self.arm_gossip(now);
    }

    /// Handles the header of a chunk of a peer's member table, and advances this node's request
    /// that it answers, if any. Returns the route, which sets the trust, of the claims that follow
    /// in the payload.
    pub(super) fn on_sync_chunk(
        &mut self,
        now: Now,
        speaker: &Speaker,
        exchange: u32,
        is_reply: bool,
        is_last: bool,
        parts: Parts,
    ) -> Via {
        // §4.9: claims over a live member's own connection are trusted more.
        let is_member = speaker.via(self.claims.table()) == Via::Link;
        let via = if is_member { Via::MemberTransfer } else { Via::Transfer };

        // A chunk that is not a reply is the last step of an exchange that the peer began.
        let ours = if is_reply { self.take_exchange(now, speaker, exchange) } else { None };
        let Some(ours) = ours else { return via };
        if parts.is_empty() {
            self.out.stats.syncs_equal += 1;
            self.claims.end_burst(&self.config);
        }

        let mut cx = context!(self, now);
        self.sync.answered(&mut cx, speaker, ours, parts, is_last);
        if ours.is_joining { Via::FirstTransfer } else { via }
    }

    /// Removes and returns the local node's open table exchange number `exchange`, if `speaker` may
    /// answer it. Also records which node answered at that seed address, and starts the regular
    /// exchanges.
    pub(super) fn take_exchange(
        &mut self,
        now: Now,
        speaker: &Speaker,
        exchange: u32,
    ) -> Option<Exchange> {
        let ours = self.sync.take(exchange, speaker.run.id)?;
        self.join.answered(now.mono, ours.to.addr, speaker.run.id);
        let mut cx = context!(self, now);
        self.sync.start(&mut cx);
        Some(ours)
    }
}
