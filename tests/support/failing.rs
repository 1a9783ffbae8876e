//! [`failing`]: a disk that fails in the ways in which real ones do.

use std::io;

use crate::hooked::{Call, Hooked, Hooks};

/// How an operation fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// The operation does nothing, and returns an error.
    Before,
    /// The operation takes effect, and returns an error.
    After,
    /// The operation panics.
    Panics,
    /// Reads succeed, and writes fail.
    Full,
}

impl DiskFault {
    /// Every fault.
    pub const ALL: [Self; 4] = [Self::Before, Self::After, Self::Panics, Self::Full];
}

/// A storage that fails on demand.
pub type Failing<S> = Hooked<Faults, S>;

/// Wraps `below` in a storage that fails. `fault` returns the fault that the disk has now.
pub fn failing<S>(
    below: S,
    fault: impl Fn() -> Option<DiskFault> + Send + Sync + 'static,
) -> Failing<S> {
    Hooked { below, hooks: Faults { current: Box::new(fault) } }
}

/// The hooks of a [`Failing`] storage.
pub struct Faults {
    current: Box<dyn Fn() -> Option<DiskFault> + Send + Sync>,
}

impl Hooks for Faults {
    type Error = io::Error;
    /// The fault that the disk had when the call began.
    type State = Option<DiskFault>;

    async fn before(&self, call: Call<'_>) -> io::Result<Option<DiskFault>> {
        if call.is_write() && (self.current)() == Some(DiskFault::Full) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        match (self.current)() {
            Some(DiskFault::Before) => Err(io::Error::other("before")),
            Some(DiskFault::Panics) => panic!("a defect of the storage"),
            fault => Ok(fault),
        }
    }

    async fn after(&self, fault: Option<DiskFault>) -> io::Result<()> {
        if fault == Some(DiskFault::After) { Err(io::Error::other("after")) } else { Ok(()) }
    }
}
