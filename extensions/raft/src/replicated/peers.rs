//! [`Peers`]: lists the nodes that may run a replica, and calls them.

use std::time::Duration;

use chinwag::cluster::WeakNode;
use chinwag::messages::Cbor;
use chinwag::{Code, Guest, Members, NodeRuntime, Status};

use super::history::GroupClaim;
use super::replica::RaftMember;
use super::wire::{Ids, Probe, ProbeAnswer};
use crate::service::owned;
use crate::shards::{MemberClient, ServiceNames};

/// The number of random members that one round asks in addition to the known voters, which may all
/// have been replaced.
const SAMPLE_LEN: usize = 8;
/// The value of a header that makes a call longer than an Ethernet packet. No replica reads it.
const PADDING: &[u8] = &[0; 1_600];

/// The node or the guest that makes the calls.
#[derive(Clone)]
pub(crate) enum Origin {
    Node(WeakNode),
    Guest(Guest),
}

/// The access to the replicas of one group, from one node or guest.
pub(crate) struct Peers {
    pub(crate) origin: Origin,
    pub(crate) names: ServiceNames,
    pub(crate) shard: Option<u64>,
    pub(crate) runtime: NodeRuntime,
    /// The id of the caller's group, if its probes state one.
    pub(crate) group: Option<u64>,
}

impl Peers {
    pub(crate) fn new(origin: Origin, names: ServiceNames, shard: Option<u64>) -> Self {
        let runtime = match &origin {
            Origin::Node(node) => node.runtime(),
            Origin::Guest(guest) => guest.runtime(),
        };
        Self { origin, names, shard, runtime, group: None }
    }

    /// Returns the access from the node of `member`.
    pub(crate) fn of(member: &RaftMember) -> Self {
        Self::new(Origin::Node(member.node.clone()), member.names, member.shard)
    }

    pub(crate) fn client(&self, id: u64) -> Result<MemberClient, Status> {
        let client = match &self.origin {
            Origin::Node(node) => node.upgrade().ok_or_else(ended)?.client(id),
            Origin::Guest(guest) => guest.client(id),
        };
        Ok(MemberClient::new(client, self.names, self.shard))
    }

    pub(crate) async fn probe(&self, id: u64, timeout: Duration) -> Result<ProbeAnswer, Status> {
        let mut client = self.client(id)?.urgent().timeout(timeout);
        if let Some(group) = self.group {
            let (key, value) = GroupClaim::Saved(group).header();
            client = client.header(key, &value)?;
        }
        client.call_method::<Probe>(&Cbor::new(())).await.map(owned)
    }

    /// Sends a probe that fills a packet. It is sent twice, because a short write of the socket can
    /// cut one into two packets that both pass.
    pub(crate) async fn large_probe(
        &self,
        id: u64,
        timeout: Duration,
    ) -> Result<ProbeAnswer, Status> {
        let client = self.client(id)?.urgent().header("raft padding", PADDING)?;
        let client = client.timeout(timeout);
        let question = Cbor::new(());
        let probe = || client.call_method::<Probe>(&question);

        let (first, second) = futures_lite::future::zip(probe(), probe()).await;
        first.and(second).map(owned)
    }

    /// Returns whether one of these nodes is a live member in the local view of the cluster.
    pub(crate) fn sees_any(&self, ids: &Ids) -> bool {
        let Some(view) = self.view() else { return false };
        ids.iter().any(|&id| view.get(id.into()).is_some())
    }

    /// Returns the ids of all live members. They include this node, unless it is a guest.
    pub(crate) fn live(&self) -> Vec<u64> {
        let Some(view) = self.view() else { return Vec::new() };
        let own = match self.origin {
            Origin::Node(_) => Some(view.local()),
            Origin::Guest(_) => None,
        };
        view.members().iter().chain(own).map(|member| member.id.get()).collect()
    }

    /// Returns up to `SAMPLE_LEN` random live members that are not in `known`. They may include
    /// this node.
    pub(crate) fn sample(&self, known: &Ids) -> Ids {
        self.shuffled(known).take(SAMPLE_LEN).collect()
    }

    /// Returns the live members that are not in `known`, in a random order.
    pub(crate) fn shuffled(&self, known: &Ids) -> impl Iterator<Item = u64> {
        let mut others = self.live();
        others.retain(|id| !known.contains(id));

        // The iterator is lazy, so a caller draws only as many random numbers as it takes members.
        let mut rng = self.runtime.rng();
        (0..others.len()).map(move |_| {
            let pick = rng.index(others.len());
            others.swap_remove(pick)
        })
    }

    pub(crate) fn view(&self) -> Option<Members> {
        match &self.origin {
            Origin::Node(node) => node.upgrade().map(|node| node.members()),
            Origin::Guest(guest) => Some(guest.members()),
        }
    }
}

pub(crate) fn ended() -> Status {
    Status::unsent(Code::Unavailable, "the node of this handle has ended")
}
