//! [`Tamper`]: the hook through which the laboratory gives nodes a deliberate defect, to show that
//! an oracle can fail.

use chinwag_core::clock::Timestamp;
use chinwag_core::membership::{Event, Member};

use crate::base::host::HostId;
use crate::base::time::SimTime;

/// Alters what the oracles observe of a node. By default, each method alters nothing.
pub trait Tamper: Send {
    /// Returns the events that `host` emits instead of `event`, or `None` if it is unchanged.
    fn event(&mut self, _host: HostId, _now: SimTime, _event: &Event) -> Option<Vec<Event>> {
        None
    }

    /// Returns the reading that the clock of `host` shows instead of `last`.
    fn clock_reading(&self, _host: HostId, _now: SimTime, last: Timestamp) -> Timestamp {
        last
    }

    /// Alters `member`, the record of another member in the view of `host`.
    fn alter_member(&self, _host: HostId, _now: SimTime, _member: &mut Member) {}

    /// Alters `own`, the record that `host` has of itself.
    fn alter_own(&self, _host: HostId, _now: SimTime, _own: &mut Member) {}

    /// Returns whether `host` ignores a member for ever once it has declared that member dead.
    fn never_forgives(&self, _host: HostId, _now: SimTime) -> bool {
        false
    }

    /// Returns whether `host` breaks its connections when it begins to leave.
    fn hangs_up(&self, _host: HostId, _now: SimTime) -> bool {
        false
    }

    /// Returns a host that must receive nothing from now on. It returns each host only once.
    fn take_deaf_host(&mut self, _now: SimTime) -> Option<HostId> {
        None
    }
}

/// The [`Tamper`] of a run without a defect.
pub(crate) struct Untampered;

impl Tamper for Untampered {}
