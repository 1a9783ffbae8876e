//! A second opening of the file that fails its writes.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use super::{Device, Medium};
use crate::{File, Memory};

/// One opening of a file in memory.
#[derive(Debug)]
struct Opening {
    file: Memory,
    /// The error of each write.
    refusal: Option<ErrorKind>,
    syncs: Arc<AtomicUsize>,
}

impl File for Opening {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.syncs.fetch_add(1, Relaxed);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        match self.refusal {
            Some(kind) => Err(kind.into()),
            None => self.file.write(offset, data),
        }
    }
}

/// Returns a device whose second opening fails with `refusal`, and the syncs of its first one.
fn device(file: &Memory, refusal: ErrorKind) -> (Arc<Device>, Arc<AtomicUsize>) {
    let opening = |refusal| Opening { file: file.clone(), refusal, syncs: Arc::default() };
    let first = opening(None);
    let syncs = first.syncs.clone();

    let mut medium = Medium::inline(first);
    medium.synchronous = Mutex::new(Some(Box::new(opening(Some(refusal)))));
    (Device::new(Arc::new(medium)), syncs)
}

#[test]
fn under_a_mandatory_lock_records_are_written_and_synced_through_its_holder() {
    let file = Memory::new(vec![0; 6]);
    let (device, syncs) = device(&file, ErrorKind::PermissionDenied);
    device.write_and_sync(0, b"one").expect("written");
    device.write_and_sync(3, b"two").expect("written");

    assert_eq!(file.take(), b"onetwo");
    assert_eq!(syncs.load(Relaxed), 2);
    assert!(device.medium.synchronous.lock().expect("whole").is_none(), "it is still open");
}

#[test]
fn any_other_error_of_the_second_opening_fails_the_device() {
    let (device, _) = device(&Memory::new(vec![0; 3]), ErrorKind::Other);
    device.write_and_sync(0, b"one").expect_err("the disk has failed");
    device.check().expect_err("the failure stays");
}
