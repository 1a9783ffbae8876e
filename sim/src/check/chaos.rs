//! [`World::chaos`]: random faults.

use super::world::World;
use crate::base::host::HostId;
use crate::fault::Chaos;

impl World {
    /// Injects random faults from now on, for the time of `chaos` or until [`World::calm`].
    ///
    /// The seed enables a random subset of the [kinds], whose faults then keep coming.
    /// They overlap, and may stop all hosts at once. Each call draws anew, and adds to the earlier
    /// ones. At their end, crashed hosts restart and clocks are right again. Lost hosts and lost
    /// data do not return.
    ///
    /// Call it before [`World::processes`] to test the first starts too, in a random order. Before
    /// [`World::cluster`] and its variants, the other faults wait until that call has returned.
    /// A start that needs its disk or another host can fail under chaos. Run it with
    /// [`Supervisor::restarting_after`](super::Supervisor::restarting_after), or leave out kinds.
    ///
    /// If your program starts slowly, the chaos may end while `processes` is still waiting for the
    /// program. In that case, call `chaos` again after `processes`.
    ///
    /// To test whether the failure detector's timeouts are long enough for your network, write a
    /// story without chaos. The simulator fails such a run if a live member is declared dead. With
    /// chaos, the test would usually pass even if the timeouts were too short, because the
    /// simulator allows a member to be declared dead whenever a fault could be the cause.
    ///
    /// When all seeds have passed, [`check`](super::check) prints the number of faults of each
    /// kind. `cargo test -- --nocapture` shows it.
    ///
    /// # Panics
    /// The test fails if an exempt host does not exist, if no host or possible kind is left, or if
    /// [`FaultKind::LostHost`] is allowed in a world without spare hosts.
    ///
    /// [kinds]: crate::FaultKind
    /// [`FaultKind::LostHost`]: crate::FaultKind::LostHost
    pub fn chaos(&self, chaos: Chaos) {
        self.orders(|orders| orders.chaos.push(chaos));
    }

    /// Returns the host in whose place `host` runs after a [loss](crate::FaultKind::LostHost), or
    /// else `host` itself. If a replacement was replaced in turn, it is the first of these hosts.
    ///
    /// # Panics
    /// Before [`World::cluster`], and if there is no such host.
    pub fn original_host(&self, host: u32) -> u32 {
        let host = HostId::new(host);
        self.require_host(host);
        self.engine().state().host_state(host).replaces.unwrap_or(host).get()
    }
}
