//! [`HeaderLast`]: gives two phases to the commits of redb's compaction, which has no such setting.
//!
//! After a failed sync, redb could otherwise adopt moved pages that are only in the page cache, and
//! then overwrite their originals.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::File;
use crate::device::DatabasePart;

/// A file that, while `is_on`, writes redb's header only after all other pages are synced.
#[derive(Debug)]
pub(crate) struct HeaderLast {
    below: DatabasePart,
    is_on: Arc<AtomicBool>,
    header: Mutex<Option<Vec<u8>>>,
}

impl HeaderLast {
    pub(crate) fn new(below: DatabasePart, is_on: Arc<AtomicBool>) -> Self {
        Self { below, is_on, header: Mutex::default() }
    }

    fn header(&self) -> MutexGuard<'_, Option<Vec<u8>>> {
        self.header.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl File for HeaderLast {
    fn len(&self) -> io::Result<u64> {
        self.below.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.below.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.below.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.below.sync_data()?;
        let Some(header) = self.header().take() else { return Ok(()) };
        self.below.write(0, &header)?;
        self.below.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if offset == 0 && self.is_on.load(Ordering::Relaxed) {
            *self.header() = Some(data.to_vec());
            return Ok(());
        }
        self.below.write(offset, data)
    }
}
