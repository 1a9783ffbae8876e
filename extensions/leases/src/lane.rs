//! [`Lanes`]: limits the offers that are under way to each heir.
//!
//! Without a limit, the states of many slots would share the link, arrive together, and all miss
//! their timeouts.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

use chinwag::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::OFFERS_LEN_MAX;
use crate::shared::lock;

/// The queues of offers, one for each heir that has some.
#[derive(Default)]
pub(crate) struct Lanes(Mutex<BTreeMap<NodeId, Weak<Lane>>>);

struct Lane {
    /// One permit for each byte that may be under way.
    room: Arc<Semaphore>,
    /// The bytes of the offers that wait or are under way.
    len: AtomicU64,
    /// The number of offers that the heir has not answered in time.
    timeouts: AtomicU64,
}

/// One offer's place in its queue.
pub(crate) struct Place {
    lane: Arc<Lane>,
    len: u64,
    permit: Option<OwnedSemaphorePermit>,
}

impl Lanes {
    /// Waits until an offer with `len` bytes of state may be sent to `heir`. Returns `None` if
    /// another offer to the heir has timed out meanwhile.
    pub(crate) async fn enter(&self, heir: NodeId, len: u64) -> Option<Place> {
        let lane = self.lane(heir);
        lane.len.fetch_add(len, Relaxed);
        let mut place = Place { lane: lane.clone(), len, permit: None };
        let timeouts = lane.timeouts.load(Relaxed);
        let permits = u32::try_from(len).unwrap_or(u32::MAX).min(OFFERS_LEN_MAX);
        place.permit = lane.room.clone().acquire_many_owned(permits).await.ok();
        (lane.timeouts.load(Relaxed) == timeouts).then_some(place)
    }

    fn lane(&self, heir: NodeId) -> Arc<Lane> {
        let mut lanes = lock(&self.0);
        lanes.retain(|_, lane| lane.strong_count() > 0);
        lanes.get(&heir).and_then(Weak::upgrade).unwrap_or_else(|| {
            let room = Arc::new(Semaphore::new(OFFERS_LEN_MAX as usize));
            let lane = Arc::new(Lane { room, len: 0.into(), timeouts: 0.into() });
            lanes.insert(heir, Arc::downgrade(&lane));
            lane
        })
    }
}

impl Place {
    /// Returns the bytes that can be under way together with this offer, its own included.
    pub(crate) fn len_under_way(&self) -> u64 {
        self.lane.len.load(Relaxed).min(OFFERS_LEN_MAX.into()).max(self.len)
    }

    /// Sends the offers that wait behind this one to other heirs.
    pub(crate) fn note_timeout(&self) {
        self.lane.timeouts.fetch_add(1, Relaxed);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.lane.len.fetch_sub(self.len, Relaxed);
    }
}
