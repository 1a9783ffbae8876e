//! [`Traffic`]: decides when the loads and saves of one name may begin.
//!
//! If all slots saved at once over a thin link, all saves would time out. So each call waits for a
//! [`CallPermit`], in the order of asking. The rules are:
//!
//! 1. Loads and saves each have a [`ConcurrencyLimit`] on the calls that run at once.
//! 2. A call is *urgent* if a caller or a leave waits for it. Urgent calls come first, and exceed
//!    the limit while the running states are small.
//! 3. While loads run or wait, only one routine save runs. One may always run.
//! 4. A call that hangs no longer counts, so that it blocks no other.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Mutex;

use chinwag::NodeRuntime;
use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use tokio::sync::oneshot;

use super::concurrency_limit::ConcurrencyLimit;
use crate::shared::lock;

/// The bytes of running calls up to which urgent ones ignore the limit. They pass a link of
/// 600 kB/s well within the store's default timeout.
const BURST_LEN_MAX: usize = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    Load,
    /// A save for a commit, or the last one of a lease.
    UrgentSave,
    /// A save whose interval has passed.
    RoutineSave,
}

pub(super) struct Traffic {
    runtime: NodeRuntime,
    lanes: Mutex<Lanes>,
}

#[derive(Default)]
struct Lanes {
    loads: Lane,
    saves: Lane,
    /// The number of permits that were asked for.
    asked: u64,
    /// The average size of the recent states in bytes, once one is known.
    typical_len: Option<usize>,
    /// The end of the latest save that has succeeded.
    saved_at: Option<Instant>,
}

/// The loads, or the saves. The keys of the maps are the numbers of the permits.
#[derive(Default)]
struct Lane {
    concurrency: ConcurrencyLimit,
    urgent: BTreeMap<u64, Waiter>,
    routine: BTreeMap<u64, Waiter>,
    /// The size of the state of each running call that counts.
    running: BTreeMap<u64, usize>,
    /// The sum of the sizes in `running`.
    running_len: usize,
    /// The number of routine saves in `running`.
    running_routine: usize,
}

struct Waiter {
    len: usize,
    waker: oneshot::Sender<()>,
}

/// The place of one call in its queue, and then its permit to run.
pub(super) struct CallPermit<'a> {
    traffic: &'a Traffic,
    call: CallKind,
    number: u64,
    len: usize,
}

impl Traffic {
    pub(super) fn new(runtime: NodeRuntime) -> Self {
        Self { runtime, lanes: Mutex::default() }
    }

    /// Waits until `call` may begin. `len` is the size of its state in bytes, if that is known.
    pub(super) async fn permit(&self, call: CallKind, len: Option<usize>) -> CallPermit<'_> {
        let (waker, woken) = oneshot::channel();
        let permit = self.update(|lanes| {
            lanes.asked += 1;
            let number = lanes.asked;
            let len = len.or(lanes.typical_len).unwrap_or(0);

            lanes.of(call).queue_of(call).insert(number, Waiter { len, waker });
            CallPermit { traffic: self, call, number, len }
        });

        _ = woken.await;
        permit
    }

    /// Records the size of a state that was encoded or loaded.
    pub(super) fn note_len(&self, len: usize) {
        let typical_len = &mut lock(&self.lanes).typical_len;
        *typical_len = Some(typical_len.map_or(len, |typical| typical - typical / 8 + len / 8));
    }

    /// Returns the end of the latest save that has succeeded, for any slot.
    pub(super) fn saved_at(&self) -> Option<Instant> {
        lock(&self.lanes).saved_at
    }

    /// Calls `change` with the lanes, and then begins the calls that may run.
    fn update<T>(&self, change: impl FnOnce(&mut Lanes) -> T) -> T {
        let mut lanes = lock(&self.lanes);
        let result = change(&mut lanes);

        lanes.loads.begin_urgent();
        lanes.saves.begin_urgent();
        let has_loads = !lanes.loads.running.is_empty();
        lanes.saves.begin_routine(has_loads);
        result
    }
}

impl Lanes {
    fn of(&mut self, call: CallKind) -> &mut Lane {
        if call == CallKind::Load { &mut self.loads } else { &mut self.saves }
    }
}

impl Lane {
    fn queue_of(&mut self, call: CallKind) -> &mut BTreeMap<u64, Waiter> {
        if call == CallKind::RoutineSave { &mut self.routine } else { &mut self.urgent }
    }

    fn has_room(&self) -> bool {
        self.running.len() < self.concurrency.limit()
    }

    fn begin_urgent(&mut self) {
        while let Some((_, first)) = self.urgent.first_key_value()
            && (self.has_room() || self.running_len + first.len <= BURST_LEN_MAX)
            && let Some((number, waiter)) = self.urgent.pop_first()
        {
            self.begin(number, waiter);
        }
    }

    fn begin_routine(&mut self, has_loads: bool) {
        while (self.running_routine == 0 || (self.has_room() && !has_loads))
            && let Some((number, waiter)) = self.routine.pop_first()
        {
            self.running_routine += 1;
            self.begin(number, waiter);
        }
    }

    fn begin(&mut self, number: u64, Waiter { len, waker }: Waiter) {
        self.running.insert(number, len);
        self.running_len += len;
        _ = waker.send(());
    }

    /// Stops counting `permit`, whether it waits or runs.
    fn remove(&mut self, permit: &CallPermit<'_>) {
        self.queue_of(permit.call).remove(&permit.number);
        if let Some(len) = self.running.remove(&permit.number) {
            self.running_len -= len;
            self.running_routine -= usize::from(permit.call == CallKind::RoutineSave);
        }
    }
}

impl CallPermit<'_> {
    /// Returns a permit for a state of `len` bytes. That is a later one, if this one may have
    /// ignored the limit for a state that seemed much smaller.
    pub(super) async fn resized(mut self, len: usize) -> Self {
        let Self { traffic, call, .. } = self;
        if call != CallKind::RoutineSave && len > self.len * 2 + BURST_LEN_MAX / 1_000 {
            drop(self);
            return traffic.permit(call, Some(len)).await;
        }

        let mut lanes = lock(&traffic.lanes);
        let lane = lanes.of(call);
        if let Some(counted) = lane.running.get_mut(&self.number) {
            lane.running_len = lane.running_len - *counted + len;
            *counted = len;
        }
        self.len = len;
        self
    }

    /// Awaits `call`, and adapts the limit to its outcome.
    pub(super) async fn run<T, E>(self, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let Traffic { runtime, lanes } = self.traffic;
        let began = runtime.now().mono;

        let stop_counting = async {
            let hang_timeout = lock(lanes).of(self.call).concurrency.hang_timeout(self.len);
            runtime.sleep(hang_timeout).await;
            self.traffic.update(|lanes| {
                let lane = lanes.of(self.call);
                lane.remove(&self);
                lane.concurrency.handle_setback();
            });
            pending().await
        };
        let result = or(call, stop_counting).await;

        let now = runtime.now().mono;
        let mut lanes = lock(lanes);
        let lane = lanes.of(self.call);
        if result.is_err() {
            lane.concurrency.handle_setback();
            return result;
        }

        lane.concurrency.handle_success(now.since(began), lane.running.len());
        if self.call != CallKind::Load {
            lanes.saved_at = Some(now);
        }
        result
    }
}

impl Drop for CallPermit<'_> {
    fn drop(&mut self) {
        self.traffic.update(|lanes| lanes.of(self.call).remove(self));
    }
}
