//! The disk of the simulator, which has no threads, owners or symbolic links.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chinwag_sim::disk as sim;
use futures_util::FutureExt as _;

use super::{Access, Disk, DiskFile, File, Permissions};
use crate::Medium;
use crate::device::CheckpointScope;

impl Disk for sim::Disk {
    fn exists(&self, path: &Path) -> io::Result<bool> {
        sim::Disk::exists(self, path)
    }

    fn follow_links(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }

    fn open(&self, path: &Path, _: Access) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(sim::Disk::open(self, path)?))
    }

    fn create_new(&self, path: &Path, _: Permissions<'_>) -> io::Result<Box<dyn DiskFile>> {
        if sim::Disk::exists(self, path)? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        Ok(Box::new(self.open_or_create(path)?))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        sim::Disk::read(self, path)
    }

    fn hard_link(&self, original: &Path, link: &Path) -> io::Result<()> {
        sim::Disk::hard_link(self, original, link)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        sim::Disk::rename(self, from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        sim::Disk::remove_file(self, path)
    }

    fn sync_folder_of(&self, path: &Path) -> io::Result<()> {
        self.sync_dir(path.parent().unwrap_or(Path::new("")))
    }

    /// A simulation has one thread, so the holder of a lock cannot run meanwhile.
    fn sleep(&self, _: Duration) -> bool {
        false
    }

    /// No commit waits for the syncs of a checkpoint, because a real one has its own thread.
    fn medium(&self, file: Arc<dyn DiskFile>, _: &Path) -> io::Result<Medium> {
        let disk = self.clone();
        let scope = move |checkpoint: &mut dyn FnMut()| _ = disk.unblock(checkpoint).now_or_never();
        Ok(Medium { scope: CheckpointScope(Box::new(scope)), ..Medium::of(file) })
    }
}

impl File for sim::File {
    fn len(&self) -> io::Result<u64> {
        self.size()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(out, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        sim::File::set_len(self, len)
    }

    fn sync_data(&self) -> io::Result<()> {
        sim::File::sync_data(self)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write_all_at(data, offset)
    }
}

impl DiskFile for sim::File {
    fn try_lock(&mut self) -> io::Result<bool> {
        match sim::File::try_lock(self) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// No other thread has the file, so it is dropped next, and that releases the lock.
    fn unlock(&self) {}

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        sim::File::is_at(self, path)
    }
}
