//! Reading at a level (docs/protocol.md §6.3.5).

use chinwag::protocol::time::Instant;
use chinwag::{Consistency, Node, NodeId, SelectError, Status};

use super::{Keyspace, refused};
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::replica::Failure;
use crate::replica::error::{ReadError, TooFew};
use crate::replica::wire::{self, Named, Origin, Read, ReplicateReply};
use crate::roster::census::Access;
use crate::roster::phase::Phase;
use crate::sync::gather::{Gathered, Plan, gather};
use crate::sync::peers;
use crate::sync::service::StoreService;
use crate::sync::survey::LOOK_AGAIN;

/// How a replica has answered a read.
struct Answer {
    /// Whether it had anything newer.
    is_newer: bool,
    phase: Phase,
}

impl Keyspace {
    pub(super) async fn read(
        &self,
        keys: Vec<Key>,
        level: Consistency,
    ) -> Result<Vec<Option<Document>>, ReadError> {
        let node = self.shared.replica.node()?;
        loop {
            let plan =
                self.shared.plan(&node, level, Access::Read).await.map_err(ReadError::Select)?;
            let gathered = match self.read_by(&node, &plan, &keys).await? {
                Ok(documents) => return Ok(documents),
                Err(gathered) => gathered,
            };
            // If only votes are lacking, replicas that have just started may have them in a moment.
            if gathered.met < plan.needed() || !self.shared.is_starting(node.now().mono) {
                return Err(self.too_few(gathered));
            }
            node.sleep(LOOK_AGAIN).await;
        }
    }

    /// Returns the documents, or the answers if they are too few.
    async fn read_by(
        &self,
        node: &Node,
        plan: &Plan,
        keys: &[Key],
    ) -> Result<Result<Vec<Option<Document>>, Gathered<Answer>>, ReadError> {
        let (replica, config) = (&self.shared.replica, &self.shared.config);
        let mut held = replica.get(&self.name, keys.to_vec()).await?;
        if plan.needed() == 0 || keys.is_empty() {
            return Ok(Ok(held));
        }
        let until = node.now().mono + config.timeout;
        let asked: Vec<(Key, Option<Version>)> = keys
            .iter()
            .cloned()
            .zip(held.iter().map(|document| Some(document.as_ref()?.version)))
            .collect();
        let patience = self.shared.patience.wait(config.timeout);
        let asked = &asked;
        let ask = |peer| self.ask(node, peer, until, asked);
        let lacking = |group: usize, answers: &[(NodeId, Answer)]| {
            let answer = |id| answers.iter().find(|(peer, _)| *peer == id);
            plan.groups[group].lacking_votes(|id| Some(answer(id)?.1.phase))
        };
        let gathered = gather(node, plan, patience, lacking, ask).await;
        if gathered.lacking > 0 {
            return Ok(Err(gathered));
        }
        if gathered.answers.iter().any(|(_, answer)| answer.is_newer) {
            held = replica.get(&self.name, keys.to_vec()).await?;
            let answered = gathered.answers.iter().map(|(peer, _)| *peer);
            self.repair(answered, asked, &held);
        }
        Ok(Ok(held))
    }

    fn too_few(&self, gathered: Gathered<Answer>) -> ReadError {
        let Gathered { answers, failures, met, lacking } = gathered;
        if !failures.is_empty() {
            let (answered, needed) = (met + 1, met + 1 + lacking);
            return ReadError::Replicas(TooFew { answered, needed, failures });
        }
        // All that are live have answered, and too many of them are joining.
        self.shared.selection.report(&self.shared.replica);
        let live = answers.iter().filter(|(_, answer)| answer.phase == Phase::Voting).count();
        ReadError::Select(SelectError::NotEnoughNodes { live, required: live + lacking })
    }

    /// Asks one replica for what is newer there, and takes it in here (docs/protocol.md §6.3.5).
    async fn ask(
        &self,
        node: &Node,
        peer: NodeId,
        until: Instant,
        asked: &[(Key, Option<Version>)],
    ) -> Result<Answer, Status> {
        let client = node.client::<StoreService>(peer).until(until);
        let replica = &self.shared.replica;
        let begun = node.now().mono;
        let (mut is_newer, mut phase, mut at) = (false, Phase::Voting, 0);
        while at < asked.len() {
            let keys = asked[at..].iter().map(|(key, version)| Named::new(key, *version)).collect();
            let ticket = replica.ticket()?;
            let question = Read { keyspace: self.name.to_string(), keys };
            let reply = peers::call(replica, &client, &question).await?;
            phase = phase.min(peers::phase_of(&reply.headers));
            let found = reply.body;
            let answered = found.answered.to_native() as usize;
            if answered == 0 {
                return Err(replica.refuse("an answer to no key"));
            }
            let documents = replica.checked(wire::documents(&found.newer, &replica.bounds()?))?;
            is_newer |= !documents.is_empty();
            let origin = replica.checked(found.origin.check_answer(ticket))?;
            self.take(peer, origin, documents).await?;
            let older =
                found.older.iter().filter_map(|older| asked.get(at + older.to_native() as usize));
            let behind: Vec<Key> = older.map(|(key, _)| key.clone()).collect();
            self.shared.replica.counters().repaired += behind.len() as u64;
            self.shared.spread.push(&self.shared.replica, peer, &self.name, behind.into_iter());
            at = at.saturating_add(answered);
        }
        self.shared.patience.note(node.now().mono.since(begun));
        replica.hear_phase(peer, phase)?;
        Ok(Answer { is_newer, phase })
    }

    async fn take(
        &self,
        peer: NodeId,
        origin: Origin,
        documents: Vec<(Key, Document)>,
    ) -> Result<(), Status> {
        if documents.is_empty() {
            return Ok(());
        }
        let replica = &self.shared.replica;
        replica.counters().repaired += documents.len() as u64;
        match replica.take(peer, origin, &self.name, documents).await? {
            ReplicateReply::Kept { .. } => Ok(()),
            // The answer was under way during a purge, or comes from one that may not give any.
            ReplicateReply::Stale { .. } | ReplicateReply::Forgotten | ReplicateReply::Full => {
                Err(refused("its answer may not be taken in"))
            }
        }
    }

    /// What came from one replica may be missing on the others that were asked.
    fn repair(
        &self,
        answered: impl Iterator<Item = NodeId>,
        asked: &[(Key, Option<Version>)],
        held: &[Option<Document>],
    ) {
        let is_changed = |(asked, held): &(&(Key, Option<Version>), &Option<Document>)| {
            asked.1 != held.as_ref().map(|document| document.version)
        };
        let changed: Vec<Key> =
            asked.iter().zip(held).filter(is_changed).map(|((key, _), _)| key.clone()).collect();
        let (replica, spread) = (&self.shared.replica, &self.shared.spread);
        for peer in answered {
            spread.push(replica, peer, &self.name, changed.iter().cloned());
        }
    }
}

impl From<Failure> for ReadError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Storage(error) => Self::Storage(error),
            Failure::Closed => Self::Closed,
        }
    }
}
