//! [`Table`]: a program's own database for checkpoints, which a test can break.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::{Bytes, NodeRuntime};
use chinwag_leases::{BoxError, Checkpoints, LeaseInfo};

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
    /// The slot whose saves and loads fail.
    pub(super) broken: Option<u32>,
}

impl Table {
    pub(super) fn rows(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().expect("whole")
    }

    fn rows_of(&self, lease: &LeaseInfo) -> Result<MutexGuard<'_, Rows>, BoxError> {
        let rows = self.rows();
        if rows.broken == Some(lease.slot()) { Err("the table is locked".into()) } else { Ok(rows) }
    }
}

impl Checkpoints for Table {
    async fn save(&self, lease: &LeaseInfo, number: u64, state: Bytes) -> Result<(), BoxError> {
        let delay = self.rows().delay;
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
        Ok(self.rows_of(lease)?.saved.get(&lease.slot()).map(|(.., state)| state.clone()))
    }
}
