//! [`World::chaos`], and the count of the faults that it has caused.

use std::collections::BTreeMap;
use std::fmt;

use super::world::World;
use crate::fault::{Chaos, FaultKind};

impl World {
    /// Injects random faults from now on, for the time of `chaos` or until [`World::calm`].
    ///
    /// The seed enables a random subset of the [kinds](FaultKind), whose faults then keep coming.
    /// They overlap, and may stop all hosts at once. Each call draws anew, and adds to the earlier
    /// ones. At their end, crashed hosts restart and clocks are right again. Lost hosts and lost
    /// data do not return.
    ///
    /// Call it before [`World::processes`] to test the first starts too, in a random order. Before
    /// [`World::cluster`] and its variants, the other faults wait until that call has returned.
    ///
    /// When all seeds have passed, [`check`](super::check) prints the number of faults of each
    /// kind. `cargo test -- --nocapture` shows it.
    ///
    /// # Panics
    /// The test fails if an exempt host does not exist, if all hosts are exempt, or if
    /// [`FaultKind::LostHost`] is allowed in a world without spare hosts.
    pub fn chaos(&self, chaos: Chaos) {
        self.orders(|orders| orders.chaos.push(chaos));
    }

    /// Returns the host in whose place `host` runs after [`FaultKind::LostHost`], or else `host`
    /// itself. If a replacement was replaced in turn, it is the first of these hosts.
    ///
    /// # Panics
    /// Before [`World::cluster`], and if there is no such host.
    pub fn original_host(&self, host: u32) -> u32 {
        self.require_host(host);
        self.engine().state().host_state(host).replaces.unwrap_or(host)
    }
}

/// The faults of chaos in all seeds of a test. Kinds that no seed has allowed are absent.
#[derive(Default)]
pub(super) struct Coverage(BTreeMap<FaultKind, Count>);

#[derive(Default)]
struct Count {
    faults: u64,
    seeds: u64,
}

impl Coverage {
    /// Adds the number of faults that have `begun` in one seed, for each allowed kind.
    pub(super) fn add(&mut self, begun: &BTreeMap<FaultKind, u64>) {
        for (&kind, &faults) in begun {
            let count = self.0.entry(kind).or_default();
            count.faults += faults;
            count.seeds += u64::from(faults > 0);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  {:<16}{:>8}{:>8}", "kind", "faults", "seeds")?;
        for kind in FaultKind::all() {
            write!(f, "\n  {:<16}", format!("{kind:?}"))?;
            match self.0.get(&kind) {
                None => f.write_str("  not tested: left out")?,
                Some(Count { faults: 0, .. }) => f.write_str("  not tested: never drawn")?,
                Some(Count { faults, seeds }) => write!(f, "{faults:>8}{seeds:>8}")?,
            }
        }
        Ok(())
    }
}
