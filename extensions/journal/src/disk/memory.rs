//! [`Memory`]: a file without a disk.

use std::io;
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::File;

/// A file in memory. Clones share its bytes.
#[derive(Clone, Debug, Default)]
pub struct Memory(Arc<Mutex<Vec<u8>>>);

impl Memory {
    /// Returns a file with these bytes.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(bytes)))
    }

    /// Returns the bytes, and leaves the file empty.
    pub fn take(&self) -> Vec<u8> {
        take(&mut self.bytes())
    }

    /// Calls `access` with the `len` bytes at `offset`. Fails if they reach beyond the end.
    fn at(&self, offset: u64, len: usize, access: impl FnOnce(&mut [u8])) -> io::Result<()> {
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let mut bytes = self.bytes();
        let range = bytes.get_mut(start..).and_then(|rest| rest.get_mut(..len));
        let Some(range) = range else { return Err(io::ErrorKind::UnexpectedEof.into()) };

        access(range);
        Ok(())
    }

    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl File for Memory {
    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.at(offset, out.len(), |range| out.copy_from_slice(range))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.bytes().resize(len.try_into().map_err(io::Error::other)?, 0);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.at(offset, data.len(), |range| range.copy_from_slice(data))
    }
}
