//! [`Readiness`]: whether a replica has caught up (docs/protocol.md §6.3.10, §6.3.11).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use async_channel::{Receiver, Sender};
use chinwag::protocol::time::Instant;
use chinwag::{Consistency, NodeId};

use super::peers;
use super::survey::Survey;
use crate::model::{Logged, lock};
use crate::replica::{Failure, Replica, members};
use crate::roster::Standing;
use crate::roster::count::{Count, Seat};
use crate::roster::phase::Phase;

pub(crate) struct Readiness {
    replica: Arc<Replica>,
    survey: Arc<Survey>,
    started: Instant,
    /// Replicas with which an exchange of this run has compared everything, each with its phase at
    /// the start of that exchange.
    compared: Mutex<BTreeMap<NodeId, Phase>>,
    is_ready: AtomicBool,
    is_wait_reported: Logged,
    /// Closed when the replica is ready, or will never be. Nothing is sent.
    ready: Receiver<()>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Behind,
    Ready,
    /// It is ready once it has saved that it votes.
    Joined,
}

impl Readiness {
    /// Also returns what is to be dropped when the replica can no longer become ready.
    pub(crate) fn new(
        replica: Arc<Replica>,
        survey: Arc<Survey>,
        started: Instant,
    ) -> (Self, Sender<()>) {
        let (sender, ready) = async_channel::bounded(1);
        let (compared, is_ready, is_wait_reported) = Default::default();
        (Self { replica, survey, started, compared, is_ready, is_wait_reported, ready }, sender)
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    /// Whether the replica is ready and votes. One that is alone is ready, and stays joining: it
    /// may be an emptied replica that has not found the others.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.is_ready() && self.replica.phase() == Phase::Voting
    }

    /// Waits until the replica is ready, or will never be.
    pub(crate) async fn wait(&self) {
        let _closed = self.ready.recv().await;
    }

    /// Notes that an exchange has compared everything with `peer`.
    pub(crate) fn compared(&self, peer: NodeId, phase: Phase) {
        if !self.has_caught_up() {
            let mut compared = lock(&self.compared);
            compared.entry(peer).and_modify(|it| *it = phase.max(*it)).or_insert(phase);
        }
    }

    /// Returns the live replicas with which an exchange would help to catch up.
    pub(crate) fn wanted(&self) -> Vec<NodeId> {
        if self.has_caught_up() {
            return Vec::new();
        }
        let Ok(count) = self.replica.count() else { return Vec::new() };
        let answers = self.answers(&count);
        let wanted = count.seats.iter().filter(|it| it.is_live && !answers.contains_key(&it.id));
        wanted.map(|seat| seat.id).collect()
    }

    /// Notes whether the replica is ready, as far as that needs no write.
    pub(crate) fn check(&self) {
        if !self.is_ready() && matches!(self.verdict(), Ok(Verdict::Ready)) {
            self.set_ready();
        }
    }

    /// Notes whether the replica is ready, and ends its joining if it has caught up.
    pub(crate) async fn advance(&self) {
        if self.has_caught_up() {
            return;
        }
        let is_ready = match self.verdict() {
            Ok(Verdict::Joined) => self.finish_joining().await.is_ok(),
            verdict => matches!(verdict, Ok(Verdict::Ready)),
        };
        if is_ready {
            self.set_ready();
        }
    }

    /// The others hear at once which leaver this replica has replaced (docs/protocol.md §6.3.12).
    async fn finish_joining(&self) -> Result<(), Failure> {
        self.replica.finish_joining(self.started).await?;
        if !self.replica.roster().members.values().any(Standing::is_removed) {
            return Ok(());
        }
        let node = self.replica.node()?;
        let until = node.now().mono + self.replica.config.timeout;
        for peer in self.replica.peers() {
            let replica = self.replica.clone();
            // If it fails, the next exchange says the same.
            node.spawn(async move { drop(peers::hail(&replica, peer, until).await) });
        }
        Ok(())
    }

    fn set_ready(&self) {
        self.is_ready.store(true, Ordering::Release);
        self.ready.close();
    }

    fn verdict(&self) -> Result<Verdict, Failure> {
        let (node, count) = (self.replica.node()?, self.replica.count()?);
        let is_joining = count.own != Phase::Voting;
        let is_settled = if is_joining {
            self.survey.is_settled()?
        } else {
            members::has_met_others(&node) || node.now().mono >= self.survey.until
        };
        let answers = self.answers(&count);
        let (view, answer) = (node.members(), |peer| answers.get(&peer).copied());
        let groups = |level| count.clone().groups(level, view.local().data_center());
        if !is_settled || groups(Consistency::Quorum).iter().any(|it| it.lacking(answer) > 0) {
            return Ok(Verdict::Behind);
        }
        if !is_joining || answers.is_empty() {
            return Ok(Verdict::Ready);
        }
        // A voter also answers for the writes at `LocalQuorum` of its data centre.
        if groups(Consistency::LocalQuorum).iter().all(|it| it.lacking_votes(answer) == 0) {
            return Ok(Verdict::Joined);
        }
        let missing = count.missing();
        if !missing.is_empty() && self.is_wait_reported.raise() {
            tracing::warn!(
                target: "chinwag::store",
                local = %self.replica.me,
                ?missing,
                "this replica is ready, but does not vote on reads until the missing replicas that \
                 may be in its data centre are back or forgotten",
            );
        }
        Ok(Verdict::Ready)
    }

    /// Returns the replicas that count and were compared with, each in the phase that it had then.
    /// A live one that has become a voter since must be compared with again.
    fn answers(&self, count: &Count) -> BTreeMap<NodeId, Phase> {
        let compared = lock(&self.compared);
        let answer = |seat: &Seat| {
            let blank = || self.replica.was_blank(seat.id).then_some(Phase::Joining);
            let phase = compared.get(&seat.id).copied().or_else(blank)?;
            let is_outdated = phase != Phase::Voting && seat.is_live && !seat.is_joining;
            (!is_outdated).then_some((seat.id, phase))
        };
        count.seats.iter().filter_map(answer).collect()
    }
}
