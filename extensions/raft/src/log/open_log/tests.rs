//! Reads of a log while redb waits for the disk to extend the file.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use chinwag::Bytes;
use chinwag_journal::{File, Head, Medium, Memory, initialize};
use futures_lite::future::poll_once;
use tokio::sync::Notify;

use super::{Executor, OpenLog};
use crate::log::tables::{self, Change, Database, SnapshotSlot, StoredSnapshot};

/// A sync that lasts until the test ends it.
#[derive(Debug, Default)]
struct Stall {
    is_on: Mutex<bool>,
    has_begun: Notify,
    has_ended: Condvar,
}

/// A file whose first sync after it has grown stalls.
#[derive(Debug)]
struct Stalling {
    file: Memory,
    has_grown: AtomicBool,
    stall: Arc<Stall>,
}

impl File for Stalling {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.has_grown.store(len > self.len()?, SeqCst);
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        let is_on = self.stall.is_on.lock().expect("whole");
        if self.has_grown.swap(false, SeqCst) && *is_on {
            self.stall.has_begun.notify_one();
            let bound = Duration::from_secs(30);
            let ended = self.stall.has_ended.wait_timeout_while(is_on, bound, |is_on| *is_on);
            *ended.expect("whole").0 = false;
        }
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write(offset, data)
    }
}

#[tokio::test]
async fn a_read_does_not_block_its_thread_and_sees_a_truncation_whole() {
    let append = |index, entry: &'static str| Change::Append(vec![(index, entry.into())]);
    let entries = [append(0, "a"), append(1, "b")];
    let file = Memory::default();
    let fill = |writes: &_| tables::fill(writes, &entries);
    initialize(Arc::new(file.clone()), Some(Head::SIMULATED), &fill).expect("created");
    let stall = Arc::<Stall>::default();
    let file = Stalling { file, has_grown: AtomicBool::new(false), stall: stall.clone() };
    let database = Database::open_medium(Medium::threaded(file), tables::LAYOUT).expect("it opens");
    let log = Arc::new(OpenLog::new(database, "log".into(), Executor::Pool).expect("it opens"));

    *stall.is_on.lock().expect("whole") = true;
    // The first part of a snapshot extends the file, as a checkpoint can.
    let snapshot = StoredSnapshot { end: 1, meta: Bytes::new(), data: vec![0; 1 << 20].into() };
    let saver = log.clone();
    let saved =
        tokio::spawn(async move { saver.save_copy(SnapshotSlot::Snapshot, snapshot).await });
    stall.has_begun.notified().await;
    let mut read = pin!(log.entries(0..3, usize::MAX));
    let early = poll_once(&mut read).await;
    log.write_later(Change::Truncate(1)).expect("queued");
    log.write_later(append(1, "c")).expect("queued");
    let was_stalled = std::mem::take(&mut *stall.is_on.lock().expect("whole"));
    stall.has_ended.notify_all();

    assert!(was_stalled, "the thread has waited for the disk");
    assert!(early.is_none(), "redb no longer makes a read wait, so this test shows nothing");
    assert!(read.await.expect("read") == ["a", "c"]);
    assert!(saved.await.expect("it ends").expect("saved"));
}
