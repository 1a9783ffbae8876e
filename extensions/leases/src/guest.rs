//! [`GuestSlots`]: the slots of one name, as a guest sees them.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex};

use chinwag::cluster::State;
use chinwag::select::{Picks, Topology};
use chinwag::{Client, Guest, Members, NodeId, NodeRuntime, Service, Status};

use crate::batch::Batch;
use crate::client::SlotClient;
use crate::machine::Term;
use crate::marks::Competitors;
use crate::moves::Moves;
use crate::route::Router;
use crate::set::{ranked, topology};
use crate::shared::{ended, lock};
use crate::slots::slot_of;

/// A guest's handle for calling the holders of one name's slots, from
/// [`LeasesExtension::observe`](crate::LeasesExtension::observe). It is cheap to clone, and keeps
/// the guest alive.
///
/// The guest must reach each holder at its own address, and not only through a load balancer. It
/// finds the holders in its [member list](Guest::members), so calls can fail while that is stale.
#[derive(Clone)]
pub struct GuestSlots {
    pub(crate) observer: Arc<GuestView>,
}

pub(crate) struct GuestView {
    guest: Guest,
    pub(crate) runtime: NodeRuntime,
    pub(crate) name: String,
    count: u32,
    pub(crate) term: Term,
    pub(crate) moves: Moves,
    /// A hash of the voters and the term.
    settings: u64,
    /// The competitors in the member list that was read last.
    ranking: Mutex<Option<Ranking>>,
}

/// The competitors in one version of the member list.
struct Ranking {
    version: u64,
    candidates: Topology,
    leader: Option<NodeId>,
}

impl GuestSlots {
    pub(crate) fn new(guest: &Guest, name: &str, count: u32, term: Term, settings: u64) -> Self {
        let observer = GuestView {
            guest: guest.clone(),
            runtime: guest.runtime(),
            name: name.to_owned(),
            count,
            term,
            moves: Moves::default(),
            settings,
            ranking: Mutex::default(),
        };
        Self { observer: Arc::new(observer) }
    }

    /// Returns the number of slots, like [`Slots::count`](crate::Slots::count).
    pub fn count(&self) -> u32 {
        self.observer.count
    }

    /// Returns the slot of `key`, like [`Slots::slot_of`](crate::Slots::slot_of).
    pub fn slot_of(&self, key: impl AsRef<[u8]>) -> u32 {
        slot_of(key.as_ref(), self.count())
    }

    /// Returns the node that should hold `slot`, like [`Slots::holder`](crate::Slots::holder).
    pub fn holder(&self, slot: u32) -> Option<NodeId> {
        if slot < self.count() { self.owners(slot, 1).pop() } else { None }
    }

    /// Returns a client for the service `S` of whichever node holds the slot of `key`.
    pub fn client<S: Service>(&self, key: impl AsRef<[u8]>) -> SlotClient<S> {
        SlotClient::new(Router::Guest(self.clone()), self.slot_of(key))
    }

    /// Prepares to send `items` to the holders of their keys, like
    /// [`Slots::batch`](crate::Slots::batch).
    pub fn batch<I, K: AsRef<[u8]> + ?Sized>(
        &self,
        items: impl IntoIterator<Item = I>,
        key_of: impl Fn(&I) -> &K,
    ) -> Batch<I> {
        Batch::new(Router::Guest(self.clone()), items, key_of)
    }

    /// Returns up to `count` candidates for `slot`, in the order in which the members rank them.
    pub(crate) fn owners(&self, slot: u32, count: usize) -> Picks {
        let observer = &*self.observer;
        let view = observer.guest.members();

        let mut ranking = lock(&observer.ranking);
        ranking.take_if(|ranking| ranking.version < view.version());
        let ranking = ranking.get_or_insert_with(|| observer.rank(&view));
        ranked(&ranking.candidates, ranking.leader, (&observer.name, slot), count)
    }

    pub(crate) fn state_of(&self, id: NodeId) -> Option<State> {
        self.observer.guest.members().get(id).map(|member| member.state)
    }

    /// Returns a client for `peer`, or an error if the guest has ended.
    pub(crate) fn client_of<S: Service>(&self, peer: NodeId) -> Result<Client<S>, Status> {
        if self.observer.runtime.has_ended() {
            return Err(ended());
        }
        Ok(self.observer.guest.client(peer))
    }
}

impl GuestView {
    fn rank(&self, view: &Members) -> Ranking {
        // The guest of a `NodeOrGuest` can be a member, and compete itself.
        let mut members = view.members().to_vec();
        if view.local().state.is_live() {
            members.push(view.local().clone());
            members.sort_by_key(|member| member.id);
        }

        let slots = (&*self.name, self.count);
        let found = Competitors::read(&members, slots, self.settings, &BTreeSet::new());

        // A guest can have the id of a member, which `Topology::new` would leave out.
        let own = self.guest.id();
        let candidates = found.candidates.iter().map(|id| (*id, ""));
        let candidates = topology(own, &[]).without_local().next(0, own, "", candidates);
        Ranking { version: view.version(), candidates, leader: found.leader }
    }
}

impl fmt::Debug for GuestSlots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let GuestView { name, count, .. } = &*self.observer;
        f.debug_struct("GuestSlots").field("name", name).field("count", count).finish()
    }
}
