//! Oracles for membership views. They rebuild each node's view from its events, and compare it with
//! the node's snapshot and with each member's own records.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use chinwag_core::id::NodeId;
use chinwag_core::membership::{Cause, Event, Member, Metadata, State};

use super::identities::{Identities, Subject};
use super::{Check, ensure};
use crate::base::host::HostId;
use crate::checker::Oracle;

/// The key by which claims about a member are ordered: epoch, incarnation, state
/// (`docs/protocol.md` §4.2).
pub type Rank = (u64, u32, State);

/// The parts of a node's own state that decide whether it may raise its incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnState {
    /// Whether the node has announced that it leaves the cluster.
    pub has_left: bool,
    /// The number of refutations that the node has made.
    pub refutations: u64,
    /// The number of changes to the node's metadata. Comparing the metadata is not enough, because
    /// two changes in one step may cancel out.
    pub metadata_changes: u64,
}

impl OwnState {
    /// Creates the value from a state machine's `has_left` flag and its counters.
    pub const fn new(has_left: bool, stats: &chinwag_core::membership::Stats) -> Self {
        Self { has_left, refutations: stats.refutations, metadata_changes: stats.metadata_changes }
    }
}

/// The change that one event makes to its observer's view of a member.
struct Transition<'a> {
    observer: HostId,
    /// The subject of the member's id.
    subject: Subject,
    /// The host on which the member runs.
    host: HostId,
    event: &'a Event,
    member: &'a Member,
    /// The rank in the observer's previous event about the member, if there was one.
    before: Option<Rank>,
    now: Rank,
}

impl Transition<'_> {
    fn describe(&self) -> String {
        let Self { observer, host, before, event, .. } = self;
        format!("host {observer} of host {host}: {before:?}, then {event:?}")
    }
}

/// Returns the epoch, incarnation and state of `member`, by which claims are ordered.
pub fn rank(member: &Member) -> Rank {
    (member.epoch.get(), member.incarnation.get(), member.state)
}

/// Returns the id that the simulator gives to the node on the host `node`. Ids start at 1.
pub const fn id(node: HostId) -> NodeId {
    NodeId::new(node.get() as u64 + 1)
}

/// Returns the host of the node with this id, or `None` if a cluster of `nodes` nodes has no such
/// id.
pub fn host_of(id: NodeId, nodes: usize) -> Option<HostId> {
    let at = id.get().checked_sub(1).filter(|&at| at < nodes as u64)?;
    u32::try_from(at).ok().map(HostId::new)
}

/// The oracle for membership views. It holds each node's view of every other node, rebuilt from
/// events, and every life (epoch and incarnation) that each node has really begun.
///
/// A `node` or `observer` is a host, and a `subject` is the `Subject` of an id. The two
/// are equal unless programs choose their ids.
#[derive(Debug)]
pub struct Views {
    nodes: usize,
    pub(crate) identities: Identities,
    /// For each observer and subject, the rank in the last event.
    seen: Vec<Vec<Option<Rank>>>,
    live: Vec<usize>,
    /// For each subject, the highest incarnation that it has reached in each of its epochs.
    issued: Vec<BTreeMap<u64, u32>>,
    own: Vec<Option<Rank>>,
    /// For each node, the last record that its current process reported of itself, with its
    /// counters at that time.
    word: Vec<Option<(Member, OwnState)>>,
    /// For each subject, every combination of epoch, address and metadata that it has had.
    details: Vec<Vec<(u64, SocketAddr, Metadata)>>,
    /// The payloads that any node has broadcast. `given` holds those delivered to each node's
    /// current process.
    broadcasts: BTreeSet<Vec<u8>>,
    given: Vec<BTreeSet<Vec<u8>>>,
    /// The runs of twins (second processes that use another node's id), each as the subject of the
    /// copied node and the twin's epoch.
    twins: BTreeSet<(Subject, u64)>,
    /// Whether faults can forge payloads. If so, a node may report claims that no member has made.
    forges: bool,
    /// Whether user code runs on the nodes. It may broadcast and evict members without the
    /// simulator's knowledge.
    has_users: bool,
}

impl Views {
    /// Creates the oracle for `nodes` nodes with empty views. With `forges`, payloads can be
    /// forged, so nodes may report records that the member never had.
    pub fn new(nodes: usize, forges: bool) -> Self {
        Self {
            nodes,
            identities: Identities::default(),
            seen: vec![vec![None; nodes]; nodes],
            live: vec![0; nodes],
            issued: vec![BTreeMap::new(); nodes],
            own: vec![None; nodes],
            word: vec![None; nodes],
            details: vec![Vec::new(); nodes],
            broadcasts: BTreeSet::new(),
            given: vec![BTreeSet::new(); nodes],
            twins: BTreeSet::new(),
            forges,
            has_users: false,
        }
    }

    /// Declares that user code runs on the nodes, so the oracle accepts broadcasts and evictions
    /// that the simulator did not start.
    pub(crate) fn allow_users(&mut self) {
        self.has_users = true;
    }

    /// Returns whether `event` reports an eviction that user code may have requested.
    pub(crate) fn is_users_eviction(&self, event: &Event) -> bool {
        let death = event.member().and_then(|member| member.death.as_ref());
        self.has_users && death.is_some_and(|death| death.cause == Cause::Evicted)
    }

    /// Sets whether payloads can be forged from now on. A test may change this while it runs.
    pub fn set_forges(&mut self, forges: bool) {
        self.forges = forges;
    }

    /// Returns whether payloads can be forged, so that reported claims need not be true.
    pub(crate) const fn forges(&self) -> bool {
        self.forges
    }

    /// Returns the epoch, incarnation and state of `subject` in the last event that `observer`
    /// emitted about it, or `None` if there was none.
    pub fn of(&self, observer: HostId, subject: Subject) -> Option<Rank> {
        self.seen[observer][subject.index()]
    }

    /// Returns the number of other live members in the view of `observer`, according to its events.
    pub fn live_count(&self, observer: HostId) -> usize {
        self.live[observer]
    }

    /// Records that `node` has started a new process, and clears its view.
    pub fn started(&mut self, node: HostId) {
        self.seen[node].fill(None);
        self.live[node] = 0;
        self.own[node] = None;
        self.word[node] = None;
        self.given[node].clear();
    }

    /// Records that the program on `node` has chosen `id`.
    pub(crate) fn set_id(&mut self, node: HostId, id: NodeId) {
        let subjects = self.identities.start(node, id);
        for row in &mut self.seen {
            row.resize(subjects, None);
        }
        self.issued.resize(subjects, BTreeMap::new());
        self.details.resize(subjects, Vec::new());
    }

    /// Returns the subject under which the oracle tracks the newest node id on the host `node`.
    pub(super) fn subject_on(&self, node: HostId) -> Subject {
        self.identities.newest(node).and_then(|id| self.subject(id)).unwrap_or(Subject::of(node))
    }

    /// Checks and stores `local`, the new member record that `node` has of itself.
    ///
    /// # Errors
    /// `self_is_alive` if the record has the wrong state, or ranks below the previous one.
    pub fn local(&mut self, node: HostId, local: &Member, has_left: bool) -> Check {
        // §4.16: a quarantined node's own record is dead, with a cause that marks the quarantine.
        let is_out = local.death.as_ref().is_some_and(|death| death.cause.is_quarantine());
        let expected = match (has_left, is_out) {
            (true, _) => State::Left,
            (false, true) => State::Dead,
            (false, false) => State::Alive,
        };
        ensure(local.state == expected, Oracle::SelfIsAlive, || {
            format!("host {node} holds itself {}, expected {expected}", local.state)
        })?;

        let now = rank(local);
        let before = self.own[node].replace(now);
        ensure(before.is_none_or(|before| before <= now), Oracle::SelfIsAlive, || {
            format!("host {node} went back from {before:?} to {now:?}")
        })?;

        let subject = self.subject_on(node);
        self.issue(subject, local);
        Ok(())
    }

    /// Records that `subject` has reached the epoch and the incarnation of `own`.
    fn issue(&mut self, subject: Subject, own: &Member) {
        let highest = self.issued[subject.index()].entry(own.epoch.get()).or_insert(0);
        *highest = own.incarnation.get().max(*highest);
    }

    /// Checks that `node` changes its epoch or incarnation only for a reason: a refutation, a new
    /// address or metadata, or the start or end of a quarantine. Call it with the node's own record
    /// after each step in which its view has changed.
    ///
    /// # Errors
    /// `own_life` if the change has no reason, or comes after the node has left.
    pub fn life(&mut self, node: HostId, local: &Member, word: OwnState) -> Check {
        let at = node.index();
        self.add_details(self.subject_on(node), local);
        let Some((before, then)) = self.word[at].replace((local.clone(), word)) else {
            return Ok(());
        };

        let is_same = before.epoch == local.epoch && before.incarnation == local.incarnation;
        // §4.16: a node's own record is dead only during quarantine.
        let is_out = |own: &Member| own.state == State::Dead;
        let has_cause = word.refutations > then.refutations
            || word.metadata_changes > then.metadata_changes
            || before.metadata != local.metadata
            || before.addr != local.addr
            || is_out(&before) != is_out(local);

        ensure(is_same || (has_cause && !then.has_left), Oracle::OwnLife, || {
            format!("host {node} went from {before:?} to {local:?}, {then:?} to {word:?}")
        })
    }

    /// Records `own`, the member record of a twin: a second live process with the id of `node`.
    /// Other nodes may report this record from now on.
    pub fn twin(&mut self, node: HostId, own: &Member) {
        let subject = Subject::of(node);
        self.issue(subject, own);
        self.twins.insert((subject, own.epoch.get()));
        self.add_details(subject, own);
    }

    /// Adds the epoch, address and metadata of `own` to those that `subject` is known to have had.
    fn add_details(&mut self, subject: Subject, own: &Member) {
        if !self.has_had(subject, own) {
            let details = (own.epoch.get(), own.addr, own.metadata.clone());
            self.details[subject.index()].push(details);
        }
    }

    /// Returns whether `subject` has had the epoch, address and metadata of `member` together.
    fn has_had(&self, subject: Subject, member: &Member) -> bool {
        self.details[subject.index()].iter().any(|(epoch, addr, metadata)| {
            *epoch == member.epoch.get() && *addr == member.addr && *metadata == member.metadata
        })
    }

    /// Records that some node has broadcast `payload`, so that other nodes may deliver it.
    pub fn broadcast(&mut self, payload: &[u8]) {
        self.broadcasts.insert(payload.to_vec());
    }

    /// Checks an event that `observer` emits.
    ///
    /// # Errors
    /// `event_order`, `incarnation_lattice`, `no_resurrection`, `no_forged_incarnation`,
    /// `broadcast_once`, `events_fold`.
    pub fn event(&mut self, observer: HostId, event: &Event) -> Check {
        let member = match event {
            Event::Joined(member)
            | Event::Suspected(member)
            | Event::Recovered(member)
            | Event::Updated(member)
            | Event::Died(member)
            | Event::Left(member) => member,
            // User code may broadcast one payload twice, so compare sender, number and timestamp
            // instead.
            Event::Broadcast { from, number, stamp, .. } if self.has_users => {
                let name = format!("broadcast {number} of {from} at {stamp}");
                let is_new = self.given[observer].insert(name.clone().into_bytes());
                return ensure(is_new || self.forges, Oracle::BroadcastOnce, || {
                    format!("host {observer} is given {name} twice")
                });
            }
            Event::Broadcast { payload, .. } => return self.check_delivery(observer, payload),
            Event::Lost(count) => {
                return ensure(false, Oracle::Resources, || {
                    format!("host {observer} lost {count} events")
                });
            }
            _ => return Ok(()),
        };

        let Some(subject) = self.subject(member.id) else {
            return ensure(self.forges, Oracle::NoForgedIncarnation, || {
                format!("host {observer} emits an event about {}, whom nobody started", member.id)
            });
        };
        ensure(self.subject_on(observer) != subject, Oracle::EventOrder, || {
            format!("host {observer} emits an event about itself: {event:?}")
        })?;

        let now = rank(member);
        let before = self.of(observer, subject);
        let host = self.identities.host_of(member).unwrap_or(subject.default_host());
        let transition = Transition { observer, subject, host, event, member, before, now };
        self.check_ranks(&transition)?;
        ensure(is_in_order(before, event, now), Oracle::EventOrder, || transition.describe())?;
        self.check_incarnation(&transition)?;
        self.check_details(&transition)?;

        let was_live = before.is_some_and(|before| before.2.is_live());
        let is_live = now.2.is_live();
        self.seen[observer][subject.index()] = Some(now);
        self.live[observer] += usize::from(is_live);
        self.live[observer] -= usize::from(was_live);
        Ok(())
    }

    /// Checks that the member's rank does not fall, and that it returns only in a later life.
    fn check_ranks(&self, transition: &Transition<'_>) -> Check {
        let Transition { subject, event, member, before, now, .. } = *transition;
        let Some(before) = before else { return Ok(()) };
        let (old_epoch, old_incarnation, old_state) = before;
        let (epoch, incarnation, state) = now;

        // Of two live nodes with one id, the earlier member keeps its place, whatever their epochs.
        // So ranks are not compared between a twin's run and another run.
        let is_duplicate = self.identities.is_duplicate(member.id);
        let is_twin = |epoch: u64| is_duplicate || self.twins.contains(&(subject, epoch));
        if old_epoch != epoch && (is_twin(old_epoch) || is_twin(epoch)) {
            return Ok(());
        }

        let has_returned = !old_state.is_live() && state.is_live();
        let is_later_life = (epoch, incarnation) > (old_epoch, old_incarnation);
        ensure(!has_returned || is_later_life, Oracle::NoResurrection, || transition.describe())?;

        let is_lower = now < before || (now == before && !matches!(event, Event::Updated(_)));
        ensure(!is_lower, Oracle::IncarnationLattice, || transition.describe())
    }

    /// Checks that the member has begun the life that the event reports.
    fn check_incarnation(&self, transition: &Transition<'_>) -> Check {
        let (epoch, incarnation, _) = transition.now;
        let begun = self.issued[transition.subject.index()].get(&epoch).copied();
        let is_genuine = begun
            .is_some_and(|begun| incarnation <= begun || self.is_users_eviction(transition.event));

        ensure(self.forges || is_genuine, Oracle::NoForgedIncarnation, || {
            format!("{}; it has begun {begun:?} of that epoch", transition.describe())
        })
    }

    /// Checks that the member has had the address and the metadata that the event reports.
    fn check_details(&self, transition: &Transition<'_>) -> Check {
        let Transition { subject, member, .. } = *transition;
        // Address and metadata are not checked for a member that is dead or has left.
        let is_owners = !member.state.is_live() || self.has_had(subject, member);

        ensure(self.forges || is_owners, Oracle::OwnersWord, || {
            format!("{}; it has had {:?}", transition.describe(), self.details[subject.index()])
        })
    }

    /// Checks `got`, the result of `Membership::get` for the node of `host` on `observer`, against
    /// the events that `observer` has emitted.
    ///
    /// # Errors
    /// `events_fold` if the two disagree about a live member; `incarnation_lattice` if a tombstone
    /// ranks below the last event.
    pub fn check_lookup(&self, observer: HostId, host: HostId, got: Option<&Member>) -> Check {
        let seen = self.of(observer, Subject::of(host));
        let got = got.map(rank);
        let describe =
            || format!("host {observer} of host {host}: events say {seen:?}, get says {got:?}");

        match (seen, got) {
            (Some(seen), got) if seen.2.is_live() => {
                ensure(got == Some(seen), Oracle::EventsFold, describe)
            }
            (Some(seen), Some(got)) if !got.2.is_live() => {
                ensure(got >= seen, Oracle::IncarnationLattice, describe)
            }
            (_, got) => {
                ensure(got.is_none_or(|got| !got.2.is_live()), Oracle::EventsFold, describe)
            }
        }
    }

    /// Checks that `members` and `live_count`, the snapshot of `observer`, match the live members
    /// according to its events.
    ///
    /// # Errors
    /// `events_fold` if they differ.
    pub fn snapshot(&self, observer: HostId, members: &[Member], live_count: usize) -> Check {
        let known =
            members.iter().filter_map(|member| Some((self.subject(member.id)?, rank(member))));
        let row = &self.seen[observer];
        let is_equal = members.is_sorted_by(|one, next| one.id < next.id)
            && known.clone().count() == self.live_count(observer)
            && known.clone().all(|(at, rank)| rank.2.is_live() && row[at.index()] == Some(rank));
        let is_counted = members.len() == live_count;

        ensure(is_equal && is_counted, Oracle::EventsFold, || {
            format!(
                "host {observer}: events give {row:?}, the snapshot {members:?}, counted as \
                    {live_count}"
            )
        })
    }

    /// Returns the subject of `id`, or `None` if the cluster has no such node.
    pub fn subject(&self, id: NodeId) -> Option<Subject> {
        if self.identities.is_empty() {
            host_of(id, self.nodes).map(Subject::of)
        } else {
            self.identities.subject(id)
        }
    }

    fn check_delivery(&mut self, observer: HostId, payload: &[u8]) -> Check {
        let is_known = self.forges || self.broadcasts.contains(payload);
        let is_new = self.given[observer].insert(payload.to_vec()) || self.forges;
        ensure(is_known && is_new, Oracle::BroadcastOnce, || {
            format!("host {observer} is given {payload:?}: made {is_known}, new {is_new}")
        })
    }
}

/// Returns whether `event` may follow the member's previous rank `before` (§4.13). `now` is the
/// rank in the event.
fn is_in_order(before: Option<Rank>, event: &Event, now: Rank) -> bool {
    let (epoch, _, state) = now;
    let was_live = before.is_some_and(|(_, _, old_state)| old_state.is_live());
    let live_state_of_run = match before {
        Some((old_epoch, _, old_state)) if was_live && old_epoch == epoch => Some(old_state),
        _ => None,
    };

    match event {
        Event::Joined(_) => state.is_live() && live_state_of_run.is_none(),
        Event::Suspected(_) => state == State::Suspect && live_state_of_run == Some(State::Alive),
        Event::Recovered(_) => state == State::Alive && live_state_of_run == Some(State::Suspect),
        Event::Updated(_) => live_state_of_run == Some(state),
        Event::Died(_) => state == State::Dead && was_live,
        Event::Left(_) => state == State::Left && was_live,
        _ => true,
    }
}
