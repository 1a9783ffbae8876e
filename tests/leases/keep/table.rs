//! [`Table`]: a program's own database for checkpoints, which a test can break.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::{Bytes, NodeRuntime};
use chinwag_leases::{BoxError, Checkpoints, LeaseInfo};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The time for which a query waits for a connection of the pool.
const POOL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub(super) struct Table(Arc<Mutex<Rows>>);

#[derive(Default)]
pub(super) struct Rows {
    /// The token, the number and the state of each slot's checkpoint.
    pub(super) saved: BTreeMap<u32, (u64, u64, Bytes)>,
    /// The number of saves that have succeeded.
    pub(super) saves: usize,
    /// The time that a save takes.
    pub(super) delay: Duration,
    /// The most time that is added to `delay`. Ten saves in a row each add another share of it.
    pub(super) jitter: Duration,
    /// The number of saves that have begun.
    begun: u32,
    /// The time that a load takes.
    pub(super) load_delay: Duration,
    /// The slot whose saves and loads fail.
    pub(super) broken: Option<u32>,
    /// Whether all saves and loads fail.
    pub(super) is_down: bool,
    /// The slots whose saves never end.
    pub(super) hanging: BTreeSet<u32>,
    /// The connections that all nodes share, if they are limited.
    pub(super) pool: Option<Arc<Semaphore>>,
}

impl Rows {
    fn next_delay(&mut self) -> Duration {
        self.begun += 1;
        self.delay + self.jitter * (self.begun * 7 % 10) / 9
    }
}

impl Table {
    pub(super) fn rows(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().expect("whole")
    }

    fn rows_of(&self, lease: &LeaseInfo) -> Result<MutexGuard<'_, Rows>, BoxError> {
        let rows = self.rows();
        let is_locked = rows.is_down || rows.broken == Some(lease.slot());
        if is_locked { Err("the table is locked".into()) } else { Ok(rows) }
    }

    async fn connect(&self) -> Result<Option<OwnedSemaphorePermit>, BoxError> {
        let Some(pool) = self.rows().pool.clone() else { return Ok(None) };
        let permit = NodeRuntime::current().timeout(POOL_TIMEOUT, pool.acquire_owned()).await;
        Ok(Some(permit.map_err(|_| "the pool has no connection")??))
    }
}

impl Checkpoints for Table {
    async fn save(&self, lease: &LeaseInfo, number: u64, state: Bytes) -> Result<(), BoxError> {
        if self.rows().hanging.contains(&lease.slot()) {
            return std::future::pending().await;
        }

        let _connection = self.connect().await?;
        let delay = self.rows().next_delay();
        NodeRuntime::current().sleep(delay).await;

        let mut rows = self.rows_of(lease)?;
        rows.saves += 1;
        let row = rows.saved.entry(lease.slot()).or_default();
        if (row.0, row.1) < (lease.token(), number) {
            *row = (lease.token(), number, state);
        }
        Ok(())
    }

    async fn load(&self, lease: &LeaseInfo) -> Result<Option<Bytes>, BoxError> {
        let _connection = self.connect().await?;
        let delay = self.rows().load_delay;
        if !delay.is_zero() {
            NodeRuntime::current().sleep(delay).await;
        }
        Ok(self.rows_of(lease)?.saved.get(&lease.slot()).map(|(.., state)| state.clone()))
    }
}
