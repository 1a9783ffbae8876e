//! [`Backend`]: gives redb the bytes of a file, but not its lock or its lifetime.
//!
//! redb promises nothing about a backend after its `close`, and would release the lock there. But a
//! migration and a [`FullFile`](crate::FullFile) use the file after they have closed a database. So
//! each database gets a backend of its own, whose `close` does nothing, and a
//! [`Lock`](crate::lock::Lock) guards the file.

use redb::{BackendError, StorageBackend};

use crate::File;

#[derive(Debug)]
pub(crate) struct Backend<F>(pub(crate) F);

impl<F: File> StorageBackend for Backend<F> {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }
}
