//! One exchange with one peer: only what differs moves (docs/protocol.md §6.4).

mod bootstrap;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::protocol::time::Instant;
use chinwag::{Client, Code, Handler, Message, NodeId, Received, Reply, Status, Timestamp};

use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;
use crate::model::limits::{
    BATCH_MAX, COMPARE_MAX, EXCHANGE_IDLE_MAX, EXCHANGE_TIMEOUTS_MAX, KEYSPACES_MAX, LISTED_MAX,
    RANGES_MAX,
};
use crate::model::lock;
use crate::model::range::{CHILDREN, DEPTH_MAX, Range, hash_of};
use crate::replica::index::Listed;
use crate::replica::taking::Sender;
use crate::replica::wire::{
    self, ArchivedCompared, ArchivedFetched, ArchivedReplicateReply, ArchivedRootsReply, Compare,
    Fetch, Invalid, Origin, Replicate, ReplicateReply,
};
use crate::replica::{Failure, Replica};
use crate::roster::badge::{Badge, Phase};
use crate::roster::ledger::Statement;
use crate::roster::state::State;
use crate::sync::peers::{self, NOT_A_REPLICA};
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;

/// Why an exchange ended that has used up its time.
const TOO_LONG: &str = "the exchange took too long, and goes on with the next one";

/// Why an exchange ended that has used up its questions.
const IDLE: &str = "not allowed: an exchange that moves nothing";

/// Why an exchange ended whose peer has become joining, or has another storage.
const EMPTIED: &str = "the peer has lost its storage or its vote during the exchange";

/// After so many questions, what was found is moved although it fills no message. An exchange that
/// stops goes on from the last such place.
const ROUNDS_MAX: usize = 16;

/// Whether an exchange that has ended with `status` can go on at once.
pub(crate) fn is_unfinished(status: &Status) -> bool {
    [TOO_LONG, IDLE, EMPTIED, NOT_A_REPLICA].contains(&&*status.message)
}

/// What an exchange is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Equalise,
    /// The local replica is about to go. It only sends, and only to a voter.
    HandOver,
}

/// An exchange under way.
pub(crate) struct Exchange<'a> {
    shared: &'a Shared,
    replica: &'a Arc<Replica>,
    client: Client<StoreService>,
    peer: NodeId,
    terms: Terms,
    /// When it must have ended.
    deadline: Instant,
    /// Questions since a document was moved that was newer on one side.
    idle: AtomicUsize,
}

/// What must be the same for one exchange to go on where another has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Terms {
    /// The run of the peer.
    epoch: Option<u64>,
    /// The badge of the peer at the start.
    badge: Badge,
    fetches: bool,
    surplus: Surplus,
}

/// What becomes of the documents that the peer lacks, or holds in an older version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Surplus {
    /// They stay where they are. A peer that is catching up fetches them from one replica.
    Kept,
    /// Those past this stamp are sent.
    Sent(Timestamp),
    /// Those up to this floor are dropped, because this replica cleanses itself.
    Dropped(Timestamp),
}

/// How far the comparison with one peer has come (docs/protocol.md §6.4.5). It takes the keyspaces
/// in order, and the hashes of each from the greatest down.
#[derive(Debug)]
pub(crate) struct Walk {
    terms: Terms,
    keyspace: String,
    /// The greatest hash of `keyspace` that is not done.
    last: u64,
    /// Why an earlier keyspace was given up.
    refusal: Option<Status>,
}

/// What differs, found and not yet moved.
#[derive(Default)]
struct Differences {
    /// Ranges to compare, in rising order.
    compare: Vec<Range>,
    /// Ranges to fetch.
    fetch: Vec<Range>,
    /// Keys that the peer lacks, or holds in an older version.
    surplus: Vec<Entry>,
}

impl Differences {
    /// Whether nothing waits to be moved.
    const fn is_moved(&self) -> bool {
        self.fetch.is_empty() && self.surplus.is_empty()
    }
}

impl<'a> Exchange<'a> {
    /// Makes this replica and `peer` equal, as far as nothing is written meanwhile.
    pub(crate) async fn run(
        shared: &'a Shared,
        peer: NodeId,
        purpose: Purpose,
    ) -> Result<(), Status> {
        let (replica, timeout) = (&shared.replica, shared.config.timeout);
        let client = replica.node()?.client::<StoreService>(peer).timeout(timeout);
        let (mut reply, mut theirs, mut badge) = peers::ask_roots(replica, &client).await?;
        if !badge.holds(replica.state().roster().id()) {
            let until = replica.node()?.now().mono + timeout;
            peers::greet(replica, peer, until).await?;
            (reply, theirs, badge) = peers::ask_roots(replica, &client).await?;
        }
        let roots = replica.checked(roots_of(&reply.body))?;
        let is_handing_over = purpose == Purpose::HandOver;
        // A replica that catches up has one source at a time, or each would send it everything.
        let is_behind = replica.badge().phase != Phase::Ready && !is_handing_over;
        let _only_one = if is_behind { Some(shared.catching_up.lock().await) } else { None };
        let state = replica.state();
        let is_voter = badge.counts_in(state.roster(), peer) && theirs.is_cleansed;
        if is_handing_over && !badge.votes_in(state.roster(), peer) {
            return Err(Status::new(Code::AppError, EMPTIED));
        }
        if badge.is_joining() && replica.census(|census| !census.voting().is_empty())? {
            // It fetches what it lacks and sends what it has written, in its own exchanges.
            return Ok(());
        }
        let surplus = match badge.phase == Phase::Ready || is_handing_over {
            true if state.join.is_joining => Surplus::Sent(theirs.floor),
            true => Surplus::Sent(Timestamp::default()),
            false => Surplus::Kept,
        };
        // A batch takes a slow link far longer than a user waits for a write.
        let time_max = timeout.saturating_mul(EXCHANGE_TIMEOUTS_MAX);
        let node = replica.node()?;
        let (client, deadline) = (client.timeout(time_max), node.now().mono + time_max);
        let epoch = node.members().get(peer).map(|member| member.epoch.get());
        drop(node);
        let (terms, idle) = (Terms { epoch, badge, fetches: !is_handing_over, surplus }, 0.into());
        let mut exchange = Self { shared, replica, client, peer, terms, deadline, idle };
        if is_voter && is_behind && shared.readiness.must_cleanse(&state) {
            exchange.cleanse(&state, &theirs, &roots).await?;
        }
        exchange.keyspaces(&roots).await?;
        if is_voter && !is_handing_over {
            shared.readiness.note_compared(peer, state.roster().id());
        }
        Ok(())
    }

    /// Takes the peer's floor, and drops the documents up to it that the peer lacks
    /// (docs/protocol.md §6.5.6).
    async fn cleanse(
        &mut self,
        state: &State,
        theirs: &Statement,
        roots: &BTreeMap<String, u64>,
    ) -> Result<(), Status> {
        let replica = self.replica;
        // Under an earlier release, the peer may have missed the same purges as this replica.
        let agreed = replica.census(|census| census.own_absence())?;
        if theirs.absence(replica.me).generation < agreed.generation {
            return Ok(());
        }
        replica.raise_floor(theirs.floor).await?;
        if theirs.floor > Timestamp::default() && !state.agreement.keeps_all {
            let surplus = replace(&mut self.terms.surplus, Surplus::Dropped(theirs.floor));
            self.keyspaces(roots).await?;
            self.terms.surplus = surplus;
        }
        let generation = state.ledger.own.generation;
        replica.amend(|it| it.ledger.cleansed = it.ledger.cleansed.max(generation)).await?;
        self.shared.readiness.note_cleansed(state.roster().id());
        Ok(())
    }

    /// Compares all keyspaces, from where the last exchange with the peer has stopped. One that is
    /// refused does not hold up the others.
    async fn keyspaces(&self, roots: &BTreeMap<String, u64>) -> Result<(), Status> {
        let (own, terms) = (self.replica.keyspaces(), self.terms);
        let stopped = lock(&self.shared.walks).remove(&self.peer).filter(|it| it.terms == terms);
        let mut walk = stopped.unwrap_or(Walk {
            terms,
            keyspace: String::new(),
            last: u64::MAX,
            refusal: None,
        });
        let mut names: BTreeSet<&String> = own.iter().chain(roots.keys()).collect();
        names.retain(|name| **name >= walk.keyspace);
        for name in names {
            if *name != walk.keyspace {
                (walk.keyspace, walk.last) = (name.clone(), u64::MAX);
            }
            match self.keyspace(name, roots.get(name).copied().unwrap_or(0), &mut walk.last).await {
                Ok(()) => {}
                Err(status) if status.code == Code::AppError && !is_unfinished(&status) => {
                    walk.refusal.get_or_insert(status);
                }
                Err(status) => {
                    let mut walks = lock(&self.shared.walks);
                    walks.retain(|peer, _| self.replica.is_live(*peer));
                    walks.insert(self.peer, walk);
                    return Err(status);
                }
            }
        }
        walk.refusal.map_or(Ok(()), Err)
    }

    /// Goes down where sums differ, in the hashes up to `last`, which it lowers as it goes. What is
    /// found is moved as soon as it fills a message, so little is in memory at once.
    async fn keyspace(&self, name: &str, theirs: u64, last: &mut u64) -> Result<(), Status> {
        self.replica.make_sure(name).await.map_err(Failure::Storage)?;
        // A peer that is copying, too, has only the first keys.
        let may_copy = self.terms.fetches
            && self.replica.is_joining()
            && self.terms.badge.phase != Phase::Joining;
        let ours = self.replica.index(name, |index| index.sum(Range::ALL).sum);
        if may_copy && theirs != 0 && theirs != ours {
            self.copy(name).await?;
        }
        let mut differences = Differences::default();
        self.look(name, Range::ALL, theirs, &mut differences).await?;
        for round in 1.. {
            let Some(next) = differences.compare.last().copied() else { break };
            if differences.is_moved() || round % ROUNDS_MAX == 0 {
                self.move_all(name, &mut differences).await?;
                *last = next.end().min(*last);
            }
            let stack = &mut differences.compare;
            let ranges: Vec<Range> = stack.split_off(stack.len().saturating_sub(COMPARE_MAX));
            let asked = ranges.iter().map(|range| (range.depth, range.start)).collect();
            let reply = self.ask(&Compare { keyspace: name.to_owned(), ranges: asked }).await?;
            if reply.len() != ranges.len() {
                return Err(self.replica.refuse("the number of answers"));
            }
            for (range, compared) in ranges.into_iter().zip(reply.iter()) {
                match compared {
                    ArchivedCompared::Children(sums) => {
                        // Sixteen and no more, or the walk would not end.
                        if sums.len() != CHILDREN || range.children().count() != CHILDREN {
                            return Err(self.replica.refuse("the number of sums"));
                        }
                        let open = range.children().take_while(|child| child.start <= *last);
                        for (child, sum) in open.zip(sums.iter()) {
                            self.look(name, child, sum.to_native(), &mut differences).await?;
                        }
                    }
                    ArchivedCompared::Listed(list) => {
                        let is_one = range.depth == DEPTH_MAX;
                        if list.len() > if is_one { BATCH_MAX } else { LISTED_MAX } {
                            return Err(self.replica.refuse("the number of entries"));
                        }
                        let listed = |it: &rkyv::Archived<(u64, u64, u64)>| Listed {
                            hash: it.0.to_native(),
                            version: Version {
                                stamp: Timestamp::from_raw(it.1.to_native()),
                                node: NodeId::new(it.2.to_native()),
                            },
                        };
                        let theirs = list.iter().map(listed).collect();
                        self.compare(name, range, theirs, &mut differences).await?;
                    }
                }
            }
        }
        self.move_all(name, &mut differences).await
    }

    /// What is to be done about a range of which the peer has this sum.
    async fn look(
        &self,
        name: &str,
        range: Range,
        theirs: u64,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let ours = self.replica.index(name, |index| index.sum(range));
        if ours.sum == theirs && (theirs != 0 || ours.count == 0) {
            return Ok(());
        }
        if theirs == 0 {
            // It has nothing there: all of it is ours to send.
            return self.missing(name, range, &BTreeMap::new(), differences).await;
        }
        if ours.count == 0 {
            differences.fetch.extend(self.terms.fetches.then_some(range));
            return self.move_some(name, differences).await;
        }
        differences.compare.push(range);
        Ok(())
    }

    /// What differs in a range of which the peer has listed all.
    async fn compare(
        &self,
        name: &str,
        range: Range,
        theirs: Vec<Listed>,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let mut by_hash = BTreeMap::<u64, Vec<Version>>::new();
        for Listed { hash, version } in theirs {
            if hash < range.start || hash > range.end() {
                return Err(self.replica.refuse("a hash of another range"));
            }
            by_hash.entry(hash).or_default().push(version);
        }
        for (hash, versions) in &by_hash {
            let ours = self.replica.index(name, |index| index.list(Range::one(*hash)));
            let is_ours = |version: &Version| ours.iter().any(|it| it.version == *version);
            // With one key of the hash on either side, the greater version is newer. Keys that
            // collide are fetched all.
            let is_older = |version: &Version| {
                ours.len() == 1 && versions.len() == 1 && ours[0].version > *version
            };
            if self.terms.fetches
                && versions.iter().any(|version| !is_ours(version) && !is_older(version))
            {
                differences.fetch.push(Range::one(*hash));
                self.move_some(name, differences).await?;
            }
        }
        self.missing(name, range, &by_hash, differences).await
    }

    /// What is here in a range, and not among what the peer has.
    async fn missing(
        &self,
        name: &str,
        range: Range,
        theirs: &BTreeMap<u64, Vec<Version>>,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        if self.terms.surplus == Surplus::Kept {
            return Ok(());
        }
        let mut after: Option<Key> = None;
        loop {
            let entries = self.replica.keys(name, range, after.as_ref(), BATCH_MAX);
            let is_last = entries.len() < BATCH_MAX;
            after = entries.last().map(|entry| entry.key.clone());
            for entry in entries {
                match theirs.get(&hash_of(&entry.key)) {
                    Some(versions) if versions.contains(&entry.version) => {}
                    Some(versions) if versions.len() == 1 && versions[0] > entry.version => {}
                    _ => differences.surplus.push(entry),
                }
            }
            self.move_some(name, differences).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    // ---- moving ----

    /// Moves what fills a message.
    async fn move_some(&self, name: &str, differences: &mut Differences) -> Result<(), Status> {
        if differences.fetch.len() >= RANGES_MAX || differences.surplus.len() >= BATCH_MAX {
            self.move_all(name, differences).await?;
        }
        Ok(())
    }

    async fn move_all(&self, name: &str, differences: &mut Differences) -> Result<(), Status> {
        let rest =
            Differences { compare: take(&mut differences.compare), ..Differences::default() };
        let Differences { fetch, mut surplus, .. } = replace(differences, rest);
        for ranges in fetch.chunks(RANGES_MAX) {
            self.fetch(name, ranges).await?;
        }
        match self.terms.surplus {
            Surplus::Kept => {}
            Surplus::Sent(floor) => {
                surplus.retain(|entry| entry.version.stamp > floor);
                for entries in surplus.chunks(BATCH_MAX) {
                    self.push(name, entries.iter().map(|entry| entry.key.clone()).collect())
                        .await?;
                }
            }
            Surplus::Dropped(floor) => {
                // A tombstone cannot bring anything back: it stays.
                let documents = surplus.into_iter().filter(|entry| !entry.is_tombstone);
                let documents = documents.map(|entry| (entry.key, entry.version)).collect();
                self.replica.cleanse(name, documents, floor).await?;
            }
        }
        Ok(())
    }

    async fn fetch(&self, name: &str, mut ranges: &[Range]) -> Result<(), Status> {
        let mut after: Option<Key> = None;
        while !ranges.is_empty() {
            let asked = ranges.iter().map(|range| (range.depth, range.start)).collect();
            let from = after.as_ref().map(|key| key.as_bytes().to_vec());
            let ticket = self.replica.ticket()?;
            let fetch = Fetch { keyspace: name.to_owned(), ranges: asked, after: from };
            let reply = self.ask(&fetch).await?;
            let bounds = self.replica.bounds()?;
            let documents = self.replica.checked(wire::documents(&reply.documents, &bounds))?;
            let origin = self.replica.checked(reply.origin.check_answer(ticket))?;
            let more = self.replica.checked(rest_of(&reply, ranges, after.as_ref()))?;
            let count = documents.len();
            match self.take(name, origin, documents).await? {
                ReplicateReply::Kept { .. } => self.replica.counters().fetched += count as u64,
                _ => return Err(not_allowed("to take in what it gave")),
            }
            let Some((at, next)) = more else { return Ok(()) };
            (ranges, after) = (&ranges[at..], next);
        }
        Ok(())
    }

    /// Takes in documents that the peer has answered with.
    async fn take(
        &self,
        name: &str,
        origin: Origin,
        documents: Vec<(Key, Document)>,
    ) -> Result<ReplicateReply, Failure> {
        let is_newer = |(key, document): &(Key, Document)| {
            self.replica.index(name, |index| index.version(key)) < Some(document.version)
        };
        if documents.iter().any(is_newer) {
            self.idle.store(0, Relaxed);
        }
        let sender = Sender { id: self.peer, origin, badge: self.terms.badge };
        self.replica.take(sender, name, documents).await
    }

    async fn push(&self, name: &str, mut keys: Vec<Key>) -> Result<(), Status> {
        let (mut is_again, mut ticket) = (false, None);
        while !keys.is_empty() {
            self.may_ask()?;
            let (origin, badge) = (self.replica.origin(ticket)?, self.replica.badge());
            let got = self.replica.get_some(name, &keys).await.map_err(Failure::Storage)?;
            let documents = self.replica.docs(&got)?;
            let count = documents.len();
            let message = Replicate { origin, keyspace: name.to_owned(), documents };
            match *self.body_of(peers::send(&self.client, &message, badge).await?)? {
                ArchivedReplicateReply::Kept { newer } => {
                    if (newer.to_native() as usize) < count {
                        self.idle.store(0, Relaxed);
                    }
                    self.replica.counters().pushed += count as u64;
                    keys.drain(..got.len());
                    is_again = false;
                }
                ArchivedReplicateReply::Stale { ticket: ref given } if !is_again => {
                    (is_again, ticket) = (true, Some(given.check()));
                }
                _ => return Err(not_allowed("it did not take what it was given")),
            }
        }
        Ok(())
    }

    /// Asks what the peer holds.
    async fn ask<M: Message>(&self, question: &M) -> Result<Received<M::Reply>, Status>
    where
        StoreService: Handler<M>,
    {
        self.may_ask()?;
        self.body_of(self.client.request::<M>(question).send().await?)
    }

    /// Returns the body of an answer. A peer that has lost its storage since the start would seem
    /// to have nothing that is missing here.
    fn body_of<M: Message>(&self, reply: Reply<M>) -> Result<Received<M::Reply>, Status> {
        let (then, now) = (self.terms.badge, self.replica.checked(Badge::of(&reply.headers))?);
        let storage = |badge: Badge| badge.holder.map(|holder| holder.storage);
        if storage(now) != storage(then) || now.is_joining() && !then.is_joining() {
            return Err(Status::new(Code::AppError, EMPTIED));
        }
        Ok(reply.body)
    }

    /// Counts a question, and ends an exchange that takes too long or moves nothing: a peer could
    /// otherwise make it go on for ever (docs/protocol.md §6.4.5).
    fn may_ask(&self) -> Result<(), Status> {
        if self.replica.node()?.now().mono >= self.deadline {
            return Err(Status::new(Code::AppError, TOO_LONG));
        }
        if self.idle.fetch_add(1, Relaxed) >= EXCHANGE_IDLE_MAX {
            return Err(Status::new(Code::AppError, IDLE));
        }
        Ok(())
    }
}

/// Returns the sum of each keyspace of a peer.
fn roots_of(reply: &ArchivedRootsReply) -> Result<BTreeMap<String, u64>, Invalid> {
    if reply.roots.len() > KEYSPACES_MAX {
        return Err(Invalid("the number of its keyspaces"));
    }
    reply.roots.iter().map(|it| Ok((wire::keyspace(&it.0)?.to_owned(), it.1.to_native()))).collect()
}

/// Returns where a fetch of `ranges` goes on: the index of a range, and the last key that was given
/// of it. That has to be past `after`, or the fetch would not end.
fn rest_of(
    reply: &ArchivedFetched,
    ranges: &[Range],
    after: Option<&Key>,
) -> Result<Option<(usize, Option<Key>)>, Invalid> {
    let Some(more) = reply.more.as_ref() else { return Ok(None) };
    let at = more.0.to_native() as usize;
    let next = more.1.as_ref().map(|key| wire::key(key)).transpose()?;
    let range = ranges.get(at).ok_or(Invalid("to go on beyond the end"))?;
    let goes_on = match (next.as_ref().map(|key| (hash_of(key), key)), after) {
        (None, _) => at > 0,
        (Some((hash, _)), _) if hash < range.start || hash > range.end() => false,
        (Some(place), Some(after)) if at == 0 => place > (hash_of(after), after),
        (Some(_), _) => true,
    };
    if goes_on { Ok(Some((at, next))) } else { Err(Invalid("an answer that does not go on")) }
}

fn not_allowed(what: &str) -> Status {
    Status::new(Code::AppError, format!("not allowed: {what}"))
}

#[cfg(test)]
mod tests;
