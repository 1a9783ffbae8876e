//! A disk for each simulated host: files that outlive its process, and that a power cut damages.
//!
//! ```
//! # use front_door as chinwag;
//! use std::io::Write as _;
//!
//! use chinwag::Node;
//! use chinwag::sim::{check, secs};
//!
//! check(0..3, |world| async move {
//!     world.cluster(1, |_: &Node| Ok::<(), String>(())).await;
//!     let mut log = world.disk(0).append("log").expect("opened");
//!     log.write_all(b"safe").expect("written");
//!     log.sync_all().expect("synced");
//!     world.disk(0).sync_dir(".").expect("its name is synced");
//!     log.write_all(b", at risk").expect("written");
//!     world.now_goes_wrong().lasting(secs(1)).power_off(0);
//!     world.run_for(secs(2)).await;
//!     assert!(world.disk(0).read("log").expect("it is there").starts_with(b"safe"));
//! });
//! ```
//!
//! | after | a file holds |
//! |---|---|
//! | a leave or a shutdown | what was written, also by `Drop` |
//! | a kill | what was written until then; `Drop` no longer reaches the disk |
//! | a power cut | what was synced; of the rest nothing, all, a torn prefix, or some sectors |
//!
//! A creation, a link, a rename or a removal is durable only after [`Disk::sync_dir`] of its
//! directory, even if the file itself was synced. A power cut undoes the latest of these operations
//! that were not synced, each as a whole. Directories need not be created.
//!
//! Operations take no time unless the disk or its syncs are [slow](crate::fault::DiskFault), or
//! chaos has drawn [`SyncLatency`](crate::FaultKind::SyncLatency).
//!
//! # A slow sync
//!
//! A slow sync saves its data only when it returns. A power cut before that can lose the data, and
//! loses all later changes of the disk.
//!
//! The simulator cannot stop your code inside a call, so it waits at its next `await`. Therefore
//! sync in [`Disk::unblock`], and treat the data as saved only after you have awaited that.
//!
//! After a sync outside of `unblock`, the process sends nothing until the sync has returned, but it
//! could already tell the story that the data is saved. So a random power cut lets such a sync
//! finish, and only one that the story names interrupts it.
//!
//! # A failed sync
//!
//! As on Linux, a failed sync drops the file's unsynced writes from the queue of the disk. They
//! stay readable, also for the next process, and the next sync succeeds without saving them. A
//! power cut loses them unless they were written again.

use std::fmt;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::mem::DropGuard;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chinwag::runtime::Timer as _;

use crate::base::host::HostId;
use crate::base::system;
use crate::node::files::{FileId, Files};
use crate::node::{Access, Inner, VirtualTimer};

/// The most operations that fail after a crash at a point, before the task is unwound. Unwinding
/// sooner would poison the locks that ordinary code shares with its story.
const ERRORS_AFTER_CRASH_MAX: u32 = 1_000;

/// A handle through which one process uses its host's simulated disk. Get it from
/// [`World::disk`](crate::World::disk). It is cheap to clone.
///
/// Every operation fails once that process has crashed, and while the disk is
/// [failing](crate::fault::DiskFault::Failing). Otherwise errors are those of [`std::fs`].
#[derive(Clone)]
pub struct Disk {
    world: Arc<Inner>,
    host: HostId,
    process: u32,
}

impl Disk {
    pub(crate) fn new(world: Arc<Inner>, host: HostId) -> Self {
        let process = world.state().host_state(host).process;
        Self { world, host, process }
    }

    /// Opens an existing file, positioned at its start.
    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let id = self.access(Access::Open, |files| files.open(path.as_ref()))?;
        Ok(self.file(id))
    }

    /// Opens a file, positioned at its start. Creates the file if it does not exist.
    pub fn open_or_create(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let id = self.access(Access::Create, |files| files.open_or_create(path.as_ref()))?;
        Ok(self.file(id))
    }

    /// Creates a file, or empties the one that exists.
    pub fn create(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let file = self.open_or_create(path)?;
        file.set_len(0)?;
        Ok(file)
    }

    /// Opens a file so that every write goes to its end. Creates the file if it does not exist.
    pub fn append(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let mut file = self.open_or_create(path)?;
        file.appends = true;
        Ok(file)
    }

    /// Returns the contents of a file.
    pub fn read(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let file = self.open(path)?;
        self.access(Access::Read, |files| Ok(files.contents(file.id)))
    }

    /// Replaces the contents of a file, or creates it. Like [`std::fs::write`], it syncs nothing.
    pub fn write(&self, path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
        self.create(path)?.write_all(contents.as_ref())
    }

    /// Renames a file atomically, and replaces any file at `to`.
    pub fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        self.access(Access::Write, |files| files.rename(from.as_ref(), to.as_ref()))
    }

    /// Gives a file the further name `link`. Fails with [`ErrorKind::AlreadyExists`] if that name
    /// is taken.
    pub fn hard_link(&self, original: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
        self.access(Access::Write, |files| files.link(original.as_ref(), link.as_ref()))
    }

    /// Removes the name of a file. Open handles can still use the file.
    pub fn remove_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.access(Access::Write, |files| files.remove(path.as_ref()))
    }

    /// Makes the creations, renames and removals in `dir` survive a power cut. The top directory is
    /// `""` or `"."`.
    pub fn sync_dir(&self, dir: impl AsRef<Path>) -> io::Result<()> {
        self.access(Access::Sync(None), |files| {
            files.sync_dir(dir.as_ref());
            Ok(())
        })
    }

    /// Returns the paths of the files in a directory and below it, sorted.
    pub fn list(&self, dir: impl AsRef<Path>) -> io::Result<Vec<PathBuf>> {
        self.access(Access::Read, |files| Ok(files.list(dir.as_ref())))
    }

    /// Returns whether a file exists at `path`.
    pub fn exists(&self, path: impl AsRef<Path>) -> io::Result<bool> {
        self.access(Access::Read, |files| Ok(files.find(path.as_ref()).is_ok()))
    }

    /// Runs `work` as if on a thread pool for blocking work. On a slow disk, only this future waits
    /// for the operations in `work`. Outside this method, a slow operation blocks the whole
    /// process.
    pub async fn unblock<T>(&self, work: impl FnOnce() -> T) -> T {
        self.world.state().disks.of(self.host).unblocked += 1;
        let (done, slept) = {
            let _unblocked =
                DropGuard::new(self.host, |host| self.world.state().disks.of(host).unblocked -= 1);
            system::as_blocking_job(work)
        };

        let mut timer = VirtualTimer::new(&self.world, None);
        let end = {
            let state = &mut *self.world.state();
            state.disks.of(self.host).end_of_job(state.env.now, timer.id())
        };
        timer.reset(end);
        timer.await;

        if !slept.is_zero() {
            let mut timer = VirtualTimer::new(&self.world, None);
            let now = self.world.state().env.now_of(None).mono;
            timer.reset(now + slept);
            timer.await;
        }
        done
    }

    fn file(&self, id: FileId) -> File {
        File { disk: self.clone(), id, at: 0, appends: false, has_lock: false }
    }

    fn access<T>(
        &self,
        access: Access,
        act: impl FnOnce(&mut Files) -> io::Result<T>,
    ) -> io::Result<T> {
        let result = self.world.state().access_disk(self.host, self.process, access, act);
        if result.is_err() {
            self.end_retries_after_crash();
        }
        result
    }

    /// Unwinds code that keeps using the disk after its crash at a point. A loop that retries
    /// without an `await` would otherwise keep the crash from ever happening.
    fn end_retries_after_crash(&self) {
        let mut state = self.world.state();
        let host_state = state.host_state(self.host);
        if !host_state.has_crashed_at_point {
            return;
        }

        host_state.errors_since_crash += 1;
        let is_looping = host_state.errors_since_crash > ERRORS_AFTER_CRASH_MAX;
        drop(state);

        if is_looping && !std::thread::panicking() {
            std::panic::resume_unwind(Box::new("the process has crashed"));
        }
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("host", &self.host).field("process", &self.process).finish()
    }
}

/// An open file of a [`Disk`], for reading and writing. It stands in for [`std::fs::File`]: `flush`
/// does nothing, and only a sync makes writes durable. A file holds at most 1 GiB.
#[derive(Debug)]
pub struct File {
    disk: Disk,
    id: FileId,
    at: u64,
    appends: bool,
    has_lock: bool,
}

impl File {
    /// Makes all that was written to the file survive a power cut, except what was written before a
    /// [failed sync](self#a-failed-sync). A new file also needs [`Disk::sync_dir`].
    pub fn sync_all(&self) -> io::Result<()> {
        self.disk.access(Access::Sync(Some(self.id)), |files| {
            files.sync(self.id);
            Ok(())
        })
    }

    /// Does the same as [`File::sync_all`].
    pub fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    /// Returns the length of the file, in bytes.
    pub fn size(&self) -> io::Result<u64> {
        self.disk.access(Access::Read, |files| Ok(files.len(self.id)))
    }

    /// Returns whether `path` is a name of this file. On a real disk, compare inode numbers.
    pub fn is_at(&self, path: impl AsRef<Path>) -> io::Result<bool> {
        self.disk.access(Access::Read, |files| Ok(files.is_at(self.id, path.as_ref())))
    }

    /// Truncates the file to `len` bytes, or extends it with a hole, which reads as zeros and
    /// reserves no disk space.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.access(Access::Write, |files| files.set_len(self.id, len))
    }

    /// Fills `buf` from `offset` on, without moving the position. Fails with
    /// [`ErrorKind::UnexpectedEof`] if the file ends first.
    pub fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let len = self.disk.access(Access::Read, |files| Ok(files.read(self.id, offset, buf)))?;
        if len == buf.len() { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
    }

    /// Writes all of `buf` at `offset`, without moving the position.
    pub fn write_all_at(&self, mut buf: &[u8], mut offset: u64) -> io::Result<()> {
        while !buf.is_empty() {
            let len = self.disk.access(Access::Write, |files| files.write(self.id, offset, buf))?;
            buf = &buf[len..];
            offset += len as u64;
        }
        Ok(())
    }

    /// Takes the file's advisory lock until this handle is dropped or its process crashes. Fails
    /// with [`ErrorKind::WouldBlock`] if another handle has it.
    pub fn try_lock(&mut self) -> io::Result<()> {
        if !self.has_lock {
            self.disk.access(Access::Read, |files| files.lock(self.id))?;
            self.has_lock = true;
        }
        Ok(())
    }
}

impl Read for File {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = self.disk.access(Access::Read, |files| Ok(files.read(self.id, self.at, buf)))?;
        self.at += len as u64;
        Ok(len)
    }
}

impl Write for File {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let (at, len) = self.disk.access(Access::Write, |files| {
            let at = if self.appends { files.len(self.id) } else { self.at };
            Ok((at, files.write(self.id, at, buf)?))
        })?;
        self.at = at + len as u64;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let at = match to {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::Current(by) => self.at.checked_add_signed(by),
            SeekFrom::End(by) => self.size()?.checked_add_signed(by),
        };
        let outside = || io::Error::new(ErrorKind::InvalidInput, "a file has no such position");
        self.at = at.ok_or_else(outside)?;
        Ok(self.at)
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let mut state = self.disk.world.state();
        let host = self.disk.host;
        // If the process has crashed, the crash has already closed the file.
        if state.host_state(host).process == self.disk.process {
            state.disks.of(host).files.close(self.id, self.has_lock);
        }
    }
}
