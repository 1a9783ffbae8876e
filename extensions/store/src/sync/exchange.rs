//! One exchange with one peer: only what differs moves (docs/protocol.md §6.4).

mod bootstrap;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::protocol::time::Instant;
use chinwag::{Client, Code, Handler, Message, NodeId, Received, Status, Timestamp};

use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;
use crate::model::limits::{
    BATCH_MAX, COMPARE_MAX, EXCHANGE_IDLE_MAX, EXCHANGE_TIMEOUTS_MAX, KEYSPACES_MAX, LISTED_MAX,
    RANGES_MAX,
};
use crate::model::lock;
use crate::model::range::{CHILDREN, DEPTH_MAX, Range, hash_of};
use crate::replica::index::Listed;
use crate::replica::wire::{
    self, ArchivedCompared, ArchivedFetched, ArchivedReplicateReply, ArchivedRootsReply, Compare,
    Fetch, Invalid, Origin, Replicate, ReplicateReply,
};
use crate::replica::{Failure, Replica};
use crate::roster::Absence;
use crate::roster::phase::Phase;
use crate::sync::peers::{self, NOT_A_REPLICA};
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;

/// Why an exchange ended that has used up its time.
const TOO_LONG: &str = "the exchange took too long, and goes on with the next one";

/// Why an exchange ended that has used up its questions.
const IDLE: &str = "not allowed: an exchange that moves nothing";

/// Why an exchange ended whose peer has started again with an empty storage.
const EMPTIED: &str = "the peer has lost its storage during the exchange";

/// After so many questions, what was found is moved although it fills no message. An exchange that
/// stops goes on from the last such place.
const ROUNDS_MAX: usize = 16;

/// Whether an exchange that has ended with `status` can go on at once.
pub(crate) fn is_unfinished(status: &Status) -> bool {
    [TOO_LONG, IDLE, EMPTIED, NOT_A_REPLICA].contains(&&*status.message)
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
    /// The phase of the peer at the start. Nothing is pushed to a joining replica: it pulls.
    phase: Phase,
    /// Set while this replica cleanses itself of this absence: documents up to the horizon that the
    /// peer has nothing of are dropped, and nothing is sent.
    cleansing: Option<Absence>,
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
    /// Keys to send.
    push: Vec<Entry>,
    /// Keys that the peer has nothing of.
    missing: Vec<Entry>,
}

impl Differences {
    /// Whether nothing waits to be moved.
    const fn is_moved(&self) -> bool {
        self.fetch.is_empty() && self.push.is_empty() && self.missing.is_empty()
    }
}

impl<'a> Exchange<'a> {
    /// Makes this replica and `peer` equal, as far as nothing is written meanwhile. If everything
    /// was compared, it returns the phase that the peer had at the start.
    pub(crate) async fn run(shared: &'a Shared, peer: NodeId) -> Result<Option<Phase>, Status> {
        let (replica, timeout) = (&shared.replica, shared.config.timeout);
        let time_max = timeout.saturating_mul(EXCHANGE_TIMEOUTS_MAX);
        let node = replica.node()?;
        let client = node.client::<StoreService>(peer).timeout(timeout);
        let deadline = node.now().mono + time_max;
        let epoch = node.members().get(peer).map(|member| member.epoch.get());
        drop(node);
        let reply = peers::ask_roots(replica, &client).await?;
        let roots = replica.checked(roots_of(&reply.body))?;
        let theirs = peers::listen(replica, peer, &reply).await?;
        let (phase, roster) = (peers::phase_of(&reply.headers), replica.roster());
        if !theirs.is_cleansed || roster.absence(peer).generation > theirs.cleansed {
            // It will cleanse itself first, with somebody else or in an exchange that it begins.
            return Ok(None);
        }
        if phase != Phase::Voting && shared.readiness.has_caught_up() {
            // It fetches what it lacks and pushes what it has written, in its own exchanges.
            return Ok(None);
        }
        // A batch takes a slow link far longer than a user waits for a write.
        let client = client.timeout(time_max);
        let (terms, idle) = (Terms { epoch, phase, cleansing: None }, AtomicUsize::new(0));
        let mut exchange = Self { shared, replica, client, peer, terms, deadline, idle };
        if !roster.is_cleansed() {
            // A joining peer lacks documents that are not deleted. So may one that was not asked
            // about the last purge without this replica (docs/protocol.md §6.5.6).
            let is_behind = theirs.absence(replica.me).generation < roster.own.generation;
            if phase != Phase::Voting || is_behind {
                return Ok(None);
            }
            exchange.cleanse(roster.own, &roots).await?;
        }
        exchange.keyspaces(&roots).await.map(|()| Some(phase))
    }

    async fn cleanse(&mut self, own: Absence, roots: &BTreeMap<String, u64>) -> Result<(), Status> {
        tracing::warn!(
            target: "chinwag::store",
            local = %self.replica.me,
            "this replica was away for so long that deletes were forgotten without it: it drops \
             what node {} no longer has",
            self.peer,
        );
        self.terms.cleansing = Some(own);
        self.keyspaces(roots).await?;
        self.terms.cleansing = None;
        let cleansed = self.replica.amend(|it| it.cleansed = it.cleansed.max(own.generation));
        Ok(cleansed.await.map_err(Failure::Storage)?)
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
        let may_copy = self.replica.phase() != Phase::Voting && self.terms.phase != Phase::Joining;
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
            differences.fetch.push(range);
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
            if versions.iter().any(|version| !is_ours(version) && !is_older(version)) {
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
        if self.terms.phase != Phase::Voting {
            return Ok(());
        }
        let mut after: Option<Key> = None;
        loop {
            let entries = self.replica.keys(name, range, after.as_ref(), BATCH_MAX);
            let is_last = entries.len() < BATCH_MAX;
            after = entries.last().map(|entry| entry.key.clone());
            for entry in entries {
                match theirs.get(&hash_of(&entry.key)) {
                    None => differences.missing.push(entry),
                    Some(versions) if versions.contains(&entry.version) => {}
                    Some(versions) if versions.len() == 1 && versions[0] > entry.version => {}
                    Some(_) => differences.push.push(entry),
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
        let Differences { fetch, push, missing, .. } = &*differences;
        if fetch.len() >= RANGES_MAX || push.len() >= BATCH_MAX || missing.len() >= BATCH_MAX {
            self.move_all(name, differences).await?;
        }
        Ok(())
    }

    async fn move_all(&self, name: &str, differences: &mut Differences) -> Result<(), Status> {
        let rest =
            Differences { compare: take(&mut differences.compare), ..Differences::default() };
        let Differences { fetch, mut push, missing, .. } = replace(differences, rest);
        for ranges in fetch.chunks(RANGES_MAX) {
            self.fetch(name, ranges).await?;
        }
        let Some(Absence { horizon, .. }) = self.terms.cleansing else {
            push.extend(missing);
            for entries in push.chunks(BATCH_MAX) {
                self.push(name, entries.iter().map(|entry| entry.key.clone()).collect()).await?;
            }
            return Ok(());
        };
        // A tombstone cannot bring anything back: it stays.
        let documents = missing.into_iter().filter(|entry| !entry.is_tombstone);
        let documents = documents.map(|entry| (entry.key, entry.version)).collect();
        self.replica.cleanse(name, documents, horizon).await?;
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
        self.replica.take(self.peer, origin, name, documents).await
    }

    async fn push(&self, name: &str, mut keys: Vec<Key>) -> Result<(), Status> {
        let (mut is_again, mut ticket) = (false, None);
        while !keys.is_empty() {
            self.may_ask()?;
            let origin = self.replica.origin(ticket)?;
            let got = self.replica.get_some(name, &keys).await.map_err(Failure::Storage)?;
            let documents = self.replica.docs(&got)?;
            let count = documents.len();
            let message = Replicate { origin, keyspace: name.to_owned(), documents };
            match *self.client.call(&message).await? {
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

    /// Asks what the peer holds. A peer that has lost its storage since the start would seem to
    /// have nothing that is missing here.
    async fn ask<M: Message>(&self, question: &M) -> Result<Received<M::Reply>, Status>
    where
        StoreService: Handler<M>,
    {
        self.may_ask()?;
        let reply = self.client.request::<M>(question).send().await?;
        if peers::phase_of(&reply.headers) < self.terms.phase {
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
