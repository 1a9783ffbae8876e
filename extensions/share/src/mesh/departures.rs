//! [`Departures`]: finds the news about members that are already gone from the view.

use std::collections::BTreeMap;

use chinwag::cluster::{Epoch, Incarnation, Snapshot, State};
use chinwag::protocol::time::{Instant, Now};
use chinwag::{Member, NodeId};

/// The record of each dead or left member, as the sink (the state machine that applies updates)
/// last learned it.
///
/// No event reports that such a record has changed, or that a member has come and gone unseen. Both
/// happen after a partition, and show that the member has run while this node could not read it.
#[derive(Default)]
pub(super) struct Departures {
    known: BTreeMap<NodeId, Record>,
    /// The version of the last view that was examined.
    version: u64,
}

type Record = (Epoch, Incarnation, State);

fn record_of(member: &Member) -> Record {
    (member.epoch, member.incarnation, member.state)
}

impl Departures {
    /// Records the death or leave of a `member` whose stream has been read.
    pub(super) fn insert(&mut self, member: &Member) {
        self.known.insert(member.id, record_of(member));
    }

    /// Returns the dead or left members in `view` that have run after `since`, and whose record
    /// was neither returned nor inserted before.
    pub(super) fn news<'a>(
        &mut self,
        view: &'a Snapshot,
        since: Instant,
        now: Now,
    ) -> Vec<&'a Member> {
        if std::mem::replace(&mut self.version, view.version()) == view.version() {
            return Vec::new();
        }
        let recent = view.gone().iter().filter(|gone| gone.age(now) <= now.mono.since(since));
        let recent = recent.map(|gone| &gone.member);
        let known = recent.clone().map(|member| (member.id, record_of(member))).collect();
        let before = std::mem::replace(&mut self.known, known);
        recent.filter(|member| before.get(&member.id) != Some(&record_of(member))).collect()
    }
}
