//! [`RefusedCallers`]: the callers that are owed a *notice*, which says that this node has added a
//! service (`docs/protocol.md` §5.5.9).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chinwag_core::endpoint::ConnectionId;
use chinwag_core::id::{NodeId, fnv1a};

/// The most pairs of a caller and a service. They take about half a megabyte.
const ENTRIES_MAX: usize = 16_384;

/// The most services of one caller, so that a caller that invents names cannot fill the table.
const SERVICES_MAX: usize = 64;

/// The most pairs of all guests together, so that they leave room for members.
const GUEST_ENTRIES_MAX: usize = ENTRIES_MAX / 2;

/// The receiver of a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recipient {
    Member(NodeId),
    /// A guest cannot be dialled, so only the connection of its refused call reaches it.
    Guest(ConnectionId),
}

impl Recipient {
    const fn is_guest(self) -> bool {
        matches!(self, Self::Guest(_))
    }
}

/// The callers that this node has refused for want of a service or of one of its methods.
#[derive(Debug, Default)]
pub(crate) struct RefusedCallers {
    /// Each caller with the hash of a service's name. A collision only causes a needless notice.
    entries: BTreeSet<(Recipient, u64)>,
    /// The number of `entries` that are of guests.
    guest_entries: usize,
    /// The version of the view by which the table was last pruned.
    view_version: Option<u64>,
}

impl RefusedCallers {
    /// Records a refusal, unless a limit is reached. A caller also finds a service without a
    /// notice.
    pub(crate) fn insert(&mut self, caller: Recipient, service: &str) {
        let has_room = self.entries.len() < ENTRIES_MAX
            && (!caller.is_guest() || self.guest_entries < GUEST_ENTRIES_MAX)
            && self.entries.range(entries_of(caller)).count() < SERVICES_MAX;
        if has_room && self.entries.insert((caller, fnv1a(service.as_bytes()))) {
            self.guest_entries += usize::from(caller.is_guest());
        }
    }

    /// Forgets the members that are gone, if the table is full and the view's `version` is new.
    pub(crate) fn make_room(&mut self, version: u64, is_member: impl Fn(NodeId) -> bool) {
        if self.entries.len() < ENTRIES_MAX || self.view_version == Some(version) {
            return;
        }

        self.view_version = Some(version);
        self.entries.retain(|(caller, _)| match caller {
            Recipient::Member(id) => is_member(*id),
            Recipient::Guest(_) => true,
        });
    }

    pub(crate) fn remove(&mut self, caller: Recipient) {
        while let Some(&entry) = self.entries.range(entries_of(caller)).next() {
            self.entries.remove(&entry);
            self.guest_entries -= usize::from(caller.is_guest());
        }
    }

    /// Removes and returns the callers that are owed a notice of `service`.
    pub(crate) fn take(&mut self, service: &str) -> Vec<Recipient> {
        let added = fnv1a(service.as_bytes());
        let mut callers = Vec::new();
        self.entries.retain(|&(caller, refused)| {
            if refused == added {
                callers.push(caller);
            }
            refused != added
        });
        self.guest_entries -= callers.iter().filter(|caller| caller.is_guest()).count();
        callers
    }
}

fn entries_of(caller: Recipient) -> RangeInclusive<(Recipient, u64)> {
    (caller, 0)..=(caller, u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUEST: Recipient = Recipient::Guest(ConnectionId(1));

    fn member(id: usize) -> Recipient {
        Recipient::Member(NodeId::new(id as u64))
    }

    #[test]
    fn a_caller_gets_one_notice_of_each_service_that_it_was_refused() {
        let mut table = RefusedCallers::default();
        for (caller, service) in [(member(1), "a"), (member(1), "a"), (GUEST, "a"), (GUEST, "b")] {
            table.insert(caller, service);
        }
        assert_eq!(table.take("a"), [member(1), GUEST]);
        assert_eq!(table.take("a"), []);

        table.remove(GUEST);
        assert_eq!(table.take("b"), []);
    }

    #[test]
    fn a_caller_that_invents_names_takes_little_room() {
        let mut table = RefusedCallers::default();
        for number in 0..1_000 {
            table.insert(GUEST, &number.to_string());
        }
        assert_eq!(table.entries.len(), SERVICES_MAX);
    }

    #[test]
    fn guests_leave_room_for_members() {
        let mut table = RefusedCallers::default();
        for connection in 0..ENTRIES_MAX as u64 {
            table.insert(Recipient::Guest(ConnectionId(connection)), "a");
        }
        table.insert(member(1), "b");
        assert_eq!(table.take("b"), [member(1)]);

        assert_eq!(table.take("a").len(), GUEST_ENTRIES_MAX);
        assert_eq!(table.guest_entries, 0);
    }

    #[test]
    fn a_full_table_takes_a_caller_only_in_place_of_a_member_that_is_gone() {
        let mut table = RefusedCallers::default();
        for id in 0..ENTRIES_MAX {
            table.insert(member(id), "a");
        }
        table.make_room(1, |_| true);
        table.insert(GUEST, "b");
        assert_eq!(table.take("b"), []);

        table.make_room(2, |id| id.get() != 7);
        table.insert(GUEST, "b");
        assert_eq!(table.take("b"), [GUEST]);
        assert_eq!(table.take("a").len(), ENTRIES_MAX - 1);
    }
}
