//! [`FormerMembers`]: the addresses of the members that died or left, as further seeds.
//!
//! A guest that has lost its source asks only its live members and its seeds. After a full stop it
//! has no live member, and the cluster may start again without the seed.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use chinwag_tokio::cluster::GuestBuilder;
use chinwag_tokio::{Guest, Tokio};

/// The most addresses for one search. Each silent one delays the other seeds by half a second.
const ADDRESSES_MAX: usize = 3;

#[derive(Clone, Default)]
pub(super) struct FormerMembers {
    guest: Arc<OnceLock<Guest>>,
    searches: Arc<AtomicUsize>,
}

impl FormerMembers {
    /// The name of this seed in the guest's errors.
    pub(super) const NAME: &'static str = "former members";

    pub(super) fn add_to(&self, builder: GuestBuilder<Tokio>) -> GuestBuilder<Tokio> {
        let former = self.clone();
        builder.seed_provider(Self::NAME, move || ready(Ok(former.next_addresses())))
    }

    /// Takes the addresses from the view of `guest`, which then lives as long as the process.
    pub(super) fn follow(&self, guest: Guest) {
        self.guest.get_or_init(|| guest);
    }

    /// Returns the next few addresses in turn, those of the latest members first.
    fn next_addresses(&self) -> Vec<SocketAddr> {
        let Some(guest) = self.guest.get() else { return Vec::new() };
        let view = guest.members();
        let search = self.searches.fetch_add(1, Ordering::Relaxed);

        let mut batches = view.gone().rchunks(ADDRESSES_MAX);
        let batch = batches.nth(search % batches.len().max(1)).unwrap_or_default();
        batch.iter().map(|gone| gone.member.addr).collect()
    }
}
