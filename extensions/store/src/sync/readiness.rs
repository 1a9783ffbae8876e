//! [`Readiness`]: whether a replica has caught up (docs/protocol.md §6.3.10, §6.3.11).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use async_channel::{Receiver, Sender};
use chinwag::protocol::time::Instant;
use chinwag::{Consistency, NodeId};

use super::survey::Survey;
use crate::model::lock;
use crate::replica::{Failure, Replica, members};
use crate::roster::census::Leavers;
use crate::roster::phase::Phase;

pub(crate) struct Readiness {
    replica: Arc<Replica>,
    survey: Arc<Survey>,
    started: Instant,
    /// Replicas with which an exchange of this run has compared everything, each with its phase at
    /// the start of that exchange.
    compared: Mutex<BTreeMap<NodeId, Phase>>,
    is_ready: AtomicBool,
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
        let (compared, is_ready) = Default::default();
        (Self { replica, survey, started, compared, is_ready, ready }, sender)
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
        let (mut peers, compared) = (self.replica.peers(), lock(&self.compared).clone());
        let _closed = self.replica.census(|census, _, _| {
            peers.retain(|peer| compared.get(peer).copied() < Some(census.phase(*peer)));
        });
        peers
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
            Ok(Verdict::Joined) => self.replica.finish_joining(self.started).await.is_ok(),
            verdict => matches!(verdict, Ok(Verdict::Ready)),
        };
        if is_ready {
            self.set_ready();
        }
    }

    fn set_ready(&self) {
        self.is_ready.store(true, Ordering::Release);
        self.ready.close();
    }

    fn verdict(&self) -> Result<Verdict, Failure> {
        let (node, count) = (self.replica.node()?, self.replica.count(Leavers::AllButOne)?);
        let is_joining = count.own != Phase::Voting;
        let is_settled = if is_joining {
            self.survey.is_settled()?
        } else {
            members::has_met_others(&node) || node.now().mono >= self.survey.until
        };
        let (view, compared) = (node.members(), lock(&self.compared));
        let blank = |peer| self.replica.was_blank(peer).then_some(Phase::Joining);
        let answer = |peer| compared.get(&peer).copied().or_else(|| blank(peer));
        let groups = |level| count.clone().groups(level, view.local().data_center());
        if !is_settled || groups(Consistency::Quorum).iter().any(|it| it.lacking(answer) > 0) {
            return Ok(Verdict::Behind);
        }
        // A voter also answers for the writes at `LocalQuorum` of its data centre.
        let has_joined = is_joining
            && count.seats.iter().any(|seat| answer(seat.id).is_some())
            && groups(Consistency::LocalQuorum).iter().all(|it| it.lacking_votes(answer) == 0);
        Ok(if has_joined { Verdict::Joined } else { Verdict::Ready })
    }
}
