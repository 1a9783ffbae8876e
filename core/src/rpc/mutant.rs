//! What a search over connections needs, and nobody else has: defects that are put in on purpose,
//! so that it can be seen to find what each of the rules of credit is for (`docs/protocol.md`
//! §5.12.10), stamps that stand still, and a whole machine as text. They are in this crate's own
//! tests and behind its feature `fuzzing`; elsewhere the questions are constants.

#[cfg(any(test, feature = "fuzzing"))]
use super::connection::Connection;

/// A rule of credit that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(not(any(test, feature = "fuzzing")), expect(unreachable_pub, reason = "for searches"))]
pub enum Defect {
    /// A request that does not fit into the budget waits there until it does.
    BudgetIsWaitedFor,
    /// A call waits for room for ever.
    RoomWaitHasNoEnd,
    /// The window of answers is not opened, so that earlier answers keep later ones out.
    UntakenStays,
    /// A chunk may be longer than what its stream is promised.
    ChunkExceedsReserve,
    /// A stream is promised nothing.
    NoReserve,
    /// What waits for room counts against what waits for the socket.
    OneLimitForAll,
    /// One-way messages that have begun stay in their window.
    WindowStaysShut,
    /// A sender that waits for request budget does not ask for a report.
    NobodyAsks,
    /// The first request of a depth may not go beyond the request budget.
    NoRoomForDeeper,
}

#[cfg(any(test, feature = "fuzzing"))]
impl Defect {
    /// The list of all defects.
    pub const ALL: [Self; 9] = [
        Self::BudgetIsWaitedFor,
        Self::RoomWaitHasNoEnd,
        Self::UntakenStays,
        Self::ChunkExceedsReserve,
        Self::NoReserve,
        Self::OneLimitForAll,
        Self::WindowStaysShut,
        Self::NobodyAsks,
        Self::NoRoomForDeeper,
    ];
}

/// The rule that a machine, or a part of it, leaves out: none, but in a search.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Defects(#[cfg(any(test, feature = "fuzzing"))] Option<Defect>);

impl Defects {
    /// Whether this rule is left out.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(super) fn has(self, defect: Defect) -> bool {
        self.0 == Some(defect)
    }

    /// Whether this rule is left out: never.
    #[cfg(not(any(test, feature = "fuzzing")))]
    pub(super) const fn has(self, _: Defect) -> bool {
        false
    }
}

#[cfg(any(test, feature = "fuzzing"))]
impl Connection {
    /// Gives this connection a defect.
    #[doc(hidden)]
    pub fn make_mutant(&mut self, defect: Defect) {
        self.defects = Defects(Some(defect));
        self.streams.defects = self.defects;
    }

    /// All that it sends from now on has the same stamp: else whatever is sent in another order
    /// would leave another state, and no two orders could be seen to come to the same one.
    #[cfg(feature = "fuzzing")]
    #[doc(hidden)]
    pub fn stop_stamps(&mut self) {
        self.stamps.are_zero = true;
    }

    /// All that this machine holds and can matter later: not who it is, its limits, its counters
    /// and its clock.
    #[cfg(feature = "fuzzing")]
    #[doc(hidden)]
    pub fn state(&self) -> impl core::fmt::Debug {
        #[rustfmt::skip]
        let Self {
            side: _, config: _, stamps: _, stats: _, defects: _,
            phase, outbox, flows, streams, answers, charges, mailbox, reports,
            events, room, calls, inbound, deadlines, methods, pings, away,
        } = self;
        (
            (phase, outbox, flows, streams, answers, charges, mailbox, reports),
            (events, room, calls, inbound, deadlines, methods, pings, away),
        )
    }
}
