//! [`HookedDisk`]: a simulated disk on which a test can act at an exact step.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use chinwag_journal::{Access, Disk, DiskFile, File, Medium, Permissions};

/// An operation that is about to happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Lock,
    Sleep(Duration),
    Create,
    SetLen,
    Write(usize),
    Sync,
    Link,
    Rename,
    Remove,
}

impl Step {
    pub(crate) fn is_change(self) -> bool {
        !matches!(self, Self::Lock | Self::Sleep(_))
    }
}

/// A function that runs before each step. Its error fails the step.
type Hook = Arc<dyn Fn(Step) -> io::Result<()> + Send + Sync>;

pub(crate) struct HookedDisk {
    disk: Box<dyn Disk>,
    hook: Hook,
}

impl HookedDisk {
    pub(crate) fn new(
        disk: chinwag_sim::disk::Disk,
        hook: impl Fn(Step) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        Self { disk: Box::new(disk), hook: Arc::new(hook) }
    }

    fn hooked(&self, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(HookedFile { file, hook: self.hook.clone() })
    }
}

impl Disk for HookedDisk {
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn follow_links(&self, path: &Path) -> io::Result<PathBuf> {
        self.disk.follow_links(path)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.hooked(self.disk.open(path, access)?))
    }

    fn create_new(&self, path: &Path, mode: Permissions<'_>) -> io::Result<Box<dyn DiskFile>> {
        (self.hook)(Step::Create)?;
        Ok(self.hooked(self.disk.create_new(path, mode)?))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.disk.read(path)
    }

    fn hard_link(&self, original: &Path, link: &Path) -> io::Result<()> {
        (self.hook)(Step::Link)?;
        self.disk.hard_link(original, link)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        (self.hook)(Step::Rename)?;
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        (self.hook)(Step::Remove)?;
        self.disk.remove_file(path)
    }

    fn sync_folder_of(&self, path: &Path) -> io::Result<()> {
        (self.hook)(Step::Sync)?;
        self.disk.sync_folder_of(path)
    }

    fn sleep(&self, time: Duration) -> bool {
        (self.hook)(Step::Sleep(time)).is_ok()
    }

    fn medium(&self, file: Arc<dyn DiskFile>, path: &Path) -> io::Result<Medium> {
        self.disk.medium(file, path)
    }
}

struct HookedFile {
    file: Box<dyn DiskFile>,
    hook: Hook,
}

impl fmt::Debug for HookedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl File for HookedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        (self.hook)(Step::SetLen)?;
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        (self.hook)(Step::Sync)?;
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        (self.hook)(Step::Write(data.len()))?;
        self.file.write(offset, data)
    }
}

impl DiskFile for HookedFile {
    fn try_lock(&mut self) -> io::Result<bool> {
        (self.hook)(Step::Lock)?;
        self.file.try_lock()
    }

    fn unlock(&self) {
        self.file.unlock();
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }
}
