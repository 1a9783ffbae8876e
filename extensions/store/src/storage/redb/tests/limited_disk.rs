//! [`LimitedDisk`]: a sparse file in memory, on a disk with limited space and operations.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag_journal::{File, Head, Medium};

use super::{initialize, open_database};
use crate::storage::redb::{CACHE_LEN_DEFAULT, Pacing, RedbStorage};

pub(super) const PAGE_LEN: usize = 4_096;
/// The most adjacent pages that one operation writes.
const OPERATION_PAGES_MAX: usize = 64;

/// Reads come from the page cache, and cost no real time. A sync writes all dirty pages.
#[derive(Clone, Debug, Default)]
pub(super) struct LimitedDisk(Arc<Mutex<State>>);

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pages: BTreeMap<usize, Arc<[u8; PAGE_LEN]>>,
    dirty: BTreeSet<usize>,
    len: u64,
    /// The bytes that the disk holds, unless it is unlimited.
    pub(super) capacity: Option<usize>,
    /// The real time that an operation takes.
    pub(super) operation_time: Duration,
    /// The most pages that one sync has written.
    pub(super) largest_sync: usize,
    /// Whether each sync of a written page fails for a lack of space.
    pub(super) is_full_at_sync: bool,
    /// The simulated time, and the part of it that each read takes.
    pub(super) now: Duration,
    pub(super) read_time: Duration,
}

impl LimitedDisk {
    /// Returns a disk with an empty store.
    pub(super) fn new(head: Head) -> Self {
        let disk = Self::default();
        initialize(disk.clone(), head).expect("created");
        disk
    }

    pub(super) fn open(&self) -> RedbStorage {
        let database = open_database(Medium::threaded(self.clone()), CACHE_LEN_DEFAULT);
        let disk = self.clone();
        let pacing = Pacing::new(move || disk.state().now);
        RedbStorage::start(database.expect("it opens"), PathBuf::new(), pacing).expect("it opens")
    }

    /// Returns a copy of the disk, as a kill at this moment would leave it.
    pub(super) fn after_kill(&self) -> Self {
        Self(Arc::new(Mutex::new(self.state().clone())))
    }

    /// Returns the bytes that the file occupies.
    pub(super) fn used(&self) -> usize {
        self.state().pages.len() * PAGE_LEN
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no test panics with it")
    }
}

impl File for LimitedDisk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.state().len)
    }

    fn read(&self, offset: u64, mut out: &mut [u8]) -> io::Result<()> {
        let mut state = self.state();
        state.now = state.now + state.read_time;
        let mut at = usize::try_from(offset).map_err(io::Error::other)?;
        while !out.is_empty() {
            let page = state.pages.get(&(at / PAGE_LEN)).map_or(&[0; PAGE_LEN], |page| &**page);
            at += out.write(&page[at % PAGE_LEN..])?;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.state();
        state.pages.split_off(&usize::try_from(len).map_err(io::Error::other)?.div_ceil(PAGE_LEN));
        state.len = len;
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "a measurement gives the disk its real speed")]
    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.state();
        let dirty = Vec::from_iter(std::mem::take(&mut state.dirty));
        if state.is_full_at_sync && !dirty.is_empty() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.largest_sync = state.largest_sync.max(dirty.len());
        let runs = dirty.chunk_by(|page, next| page + 1 == *next);
        let writes = runs.flat_map(|run| run.chunks(OPERATION_PAGES_MAX));
        let time = writes.map(|_| state.operation_time).sum();
        drop(state);
        std::thread::sleep(time);
        Ok(())
    }

    fn write(&self, offset: u64, mut data: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        let mut at = usize::try_from(offset).map_err(io::Error::other)?;
        while !data.is_empty() {
            let index = at / PAGE_LEN;
            let is_full = state.capacity.is_some_and(|it| state.pages.len() * PAGE_LEN >= it);
            if is_full && !state.pages.contains_key(&index) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            state.dirty.insert(index);
            let page = state.pages.entry(index).or_insert_with(|| Arc::new([0; PAGE_LEN]));
            at += data.read(&mut Arc::make_mut(page)[at % PAGE_LEN..])?;
        }
        Ok(())
    }
}
