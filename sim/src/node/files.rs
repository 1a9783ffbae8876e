//! [`Files`]: the files of one simulated disk, and which of their changes are durable.

mod contents;
mod image;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use chinwag::protocol::rng::Rng;

use self::contents::Contents;
use crate::base::choices::Odds;

/// The largest file length, in bytes. It is limited because files are kept in memory.
const FILE_LEN_MAX: usize = 1 << 30;

/// The identity of a file, independent of its name, like an inode number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileId(u64);

/// The files of one disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Files {
    files: BTreeMap<FileId, Inode>,
    names: Names,
    durable_names: Names,
    /// The unsynced changes that turn `durable_names` into `names`, oldest first.
    name_changes: Vec<NameChange>,
    next_id: u64,
    /// The limit on the bytes of all files together. It is set only during a `Full` fault.
    capacity: Option<usize>,
}

type Names = BTreeMap<PathBuf, FileId>;

/// A change of a file's name. A creation or a link has only `to`, a removal only `from`, and a
/// rename both.
#[derive(Clone, Debug)]
struct NameChange {
    id: FileId,
    from: Option<PathBuf>,
    to: Option<PathBuf>,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    contents: Contents,
    handles: u32,
    is_locked: bool,
    has_damaged_byte: bool,
}

impl Files {
    pub(crate) fn find(&self, path: &Path) -> io::Result<FileId> {
        let missing = || format!("the simulated disk has no file {}", path.display());
        let id = self.names.get(&normal(path)).copied();
        id.ok_or_else(|| io::Error::new(ErrorKind::NotFound, missing()))
    }

    pub(crate) fn list(&self, dir: &Path) -> Vec<PathBuf> {
        let dir = normal(dir);
        self.names.keys().filter(|path| path.starts_with(&dir)).cloned().collect()
    }

    pub(crate) fn open(&mut self, path: &Path) -> io::Result<FileId> {
        let id = self.find(path)?;
        self.file(id).handles += 1;
        Ok(id)
    }

    pub(crate) fn open_or_create(&mut self, path: &Path) -> io::Result<FileId> {
        if self.find(path).is_err() {
            let to = Some(file_name(path)?);
            self.next_id += 1;
            let id = FileId(self.next_id);
            self.files.insert(id, Inode::default());
            self.change_name(NameChange { id, from: None, to });
        }
        self.open(path)
    }

    pub(crate) fn close(&mut self, id: FileId, has_lock: bool) {
        let file = self.file(id);
        file.handles -= 1;
        if has_lock {
            file.is_locked = false;
        }
        self.collect();
    }

    pub(crate) fn lock(&mut self, id: FileId) -> io::Result<()> {
        let file = self.file(id);
        if file.is_locked {
            return Err(io::Error::new(ErrorKind::WouldBlock, "the file is locked"));
        }
        file.is_locked = true;
        Ok(())
    }

    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let id = self.find(from)?;
        // As in POSIX, a rename between two names of one file does nothing.
        if self.is_at(id, to) {
            return Ok(());
        }

        let to = Some(file_name(to)?);
        self.change_name(NameChange { id, from: Some(normal(from)), to });
        Ok(())
    }

    pub(crate) fn link(&mut self, original: &Path, link: &Path) -> io::Result<()> {
        let id = self.find(original)?;
        if self.find(link).is_ok() {
            let taken = format!("the simulated disk has a file {} already", link.display());
            return Err(io::Error::new(ErrorKind::AlreadyExists, taken));
        }

        let to = Some(file_name(link)?);
        self.change_name(NameChange { id, from: None, to });
        Ok(())
    }

    pub(crate) fn is_at(&self, id: FileId, path: &Path) -> bool {
        self.names.get(&normal(path)) == Some(&id)
    }

    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let id = self.find(path)?;
        self.change_name(NameChange { id, from: Some(normal(path)), to: None });
        Ok(())
    }

    pub(crate) fn contents(&self, id: FileId) -> Vec<u8> {
        self.files[&id].contents.image().to_vec()
    }

    /// Returns the length of a file, in bytes.
    pub(crate) fn len(&self, id: FileId) -> u64 {
        self.files[&id].contents.image().len() as u64
    }

    /// Reads from offset `at` into `buf`, up to the end of the file. Returns the number of bytes
    /// read.
    pub(crate) fn read(&self, id: FileId, at: u64, buf: &mut [u8]) -> usize {
        let at = usize::try_from(at).unwrap_or(usize::MAX);
        self.files[&id].contents.image().read(at, buf)
    }

    /// Writes as much of `buf` at offset `at` as the disk has space for, and returns that length.
    pub(crate) fn write(&mut self, id: FileId, at: u64, buf: &[u8]) -> io::Result<usize> {
        if buf.is_empty() {
            return Ok(0);
        }

        let end = offset(at.saturating_add(buf.len() as u64))?;
        let at = end - buf.len();

        let room = self.room();
        let contents = &mut self.file(id).contents;
        let len = match room {
            Some(room) => contents.image().fitting_len(at..end, room),
            None => buf.len(),
        };
        if len == 0 {
            return Err(io::Error::new(ErrorKind::StorageFull, "the simulated disk is full"));
        }

        contents.write(at, &buf[..len]);
        Ok(len)
    }

    /// Sets the file's length. Growing uses no disk space, because the new part is a hole.
    pub(crate) fn set_len(&mut self, id: FileId, len: u64) -> io::Result<()> {
        self.file(id).contents.set_len(offset(len)?);
        Ok(())
    }

    /// Makes the file's contents durable, but not its name.
    pub(crate) fn sync(&mut self, id: FileId) {
        self.file(id).contents.sync();
    }

    /// Records a failed sync. The file's unsynced writes stay readable, but no later sync saves
    /// them.
    pub(crate) fn fail_sync(&mut self, id: FileId) {
        self.file(id).contents.fail_sync();
    }

    /// Makes the creations, renames and removals in `dir` durable. A rename between two directories
    /// also makes the earlier changes in both durable.
    pub(crate) fn sync_dir(&mut self, dir: &Path) {
        let mut dirs = BTreeSet::from([normal(dir)]);
        let mut synced = Vec::new();

        // The loop goes from the newest change to the oldest, so that a rename adds its other
        // directory only for the changes before it.
        for change in std::mem::take(&mut self.name_changes).into_iter().rev() {
            if change.dirs().any(|dir| dirs.contains(dir)) {
                dirs.extend(change.dirs().map(Path::to_owned));
                synced.push(change);
            } else {
                self.name_changes.push(change);
            }
        }
        self.name_changes.reverse();

        for change in synced.iter().rev() {
            change.apply(&mut self.durable_names);
        }
        self.collect();
    }

    /// Limits the free space to `room` bytes. `None` removes the limit.
    pub(crate) fn set_room(&mut self, room: Option<usize>) {
        self.capacity = room.map(|room| self.used() + room);
    }

    /// Closes all handles and releases all locks, as the death of the process does.
    pub(crate) fn close_all(&mut self) {
        for file in self.files.values_mut() {
            file.handles = 0;
            file.is_locked = false;
        }
        self.collect();
    }

    /// Simulates a power cut: loses a random part of the unsynced changes, and makes the rest
    /// durable. Returns a description of each loss.
    ///
    /// `choose` is not called if everything is durable. If it returns 0, nothing is lost.
    pub(crate) fn cut_power(&mut self, mut choose: impl FnMut(Odds) -> u32) -> Vec<String> {
        let mut losses = self.undo_some_name_changes(&mut choose);

        for (path, id) in &self.names {
            let file = self.files.get_mut(id).expect("a file with a name is kept");
            if let Some(how) = file.contents.cut_power(&mut choose) {
                losses.push(format!("{} loses {how}", path.display()));
            }
        }

        self.collect();
        losses
    }

    /// Undoes a random number of the newest unsynced name changes, and makes the others durable.
    /// Returns a description of each undone change.
    fn undo_some_name_changes(&mut self, choose: &mut impl FnMut(Odds) -> u32) -> Vec<String> {
        let changes = std::mem::take(&mut self.name_changes);
        let undone_len = if changes.is_empty() { 0 } else { choose(up_to(changes.len())) as usize };
        let (kept, undone) = changes.split_at(changes.len() - undone_len);

        for change in kept {
            change.apply(&mut self.durable_names);
        }
        self.names = self.durable_names.clone();

        undone.iter().map(|change| format!("{} is undone", change.words())).collect()
    }

    /// Returns to the `earlier` state of this disk. A limit of its space stays.
    pub(crate) fn roll_back(&mut self, earlier: Self) {
        *self = Self { capacity: self.capacity, ..earlier };
    }

    /// Changes a synced byte, which `place` selects, in a file that has no such damage yet. Returns
    /// a description, or `None` if there is no such file.
    pub(crate) fn damage_byte(&mut self, place: u64) -> Option<String> {
        let is_intact = |file: &Inode| !file.has_damaged_byte && file.contents.common_len() > 0;
        let intact = Vec::from_iter(self.names.iter().filter(|(_, id)| is_intact(&self.files[id])));
        if intact.is_empty() {
            return None;
        }

        let mut rng = Rng::new(place);
        let (path, id) = intact[rng.index(intact.len())];
        let file = self.files.get_mut(id).expect("a file with a name is kept");
        let at = rng.index(file.contents.common_len());
        let bit: u8 = 1 << rng.below(8);

        file.contents.flip(at, bit);
        file.has_damaged_byte = true;
        Some(format!("byte {at} of {} changes", path.display()))
    }

    fn file(&mut self, id: FileId) -> &mut Inode {
        self.files.get_mut(&id).expect("a file is kept while it is open or has a name")
    }

    /// Returns the bytes of disk space in use. A removed file counts until it is closed.
    fn used(&self) -> usize {
        let named: BTreeSet<_> = self.names.values().collect();
        let files = self.files.iter().filter(|(id, file)| file.handles > 0 || named.contains(id));
        files.map(|(_, file)| file.contents.image().written_len()).sum()
    }

    /// Returns the free bytes, or `None` if the space is not limited.
    fn room(&self) -> Option<usize> {
        self.capacity.map(|capacity| capacity.saturating_sub(self.used()))
    }

    fn change_name(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.name_changes.push(change);
    }

    /// Deletes the files that are not open and have no name, not even one a power cut could
    /// restore.
    fn collect(&mut self) {
        let changed = self.name_changes.iter().map(|change| &change.id);
        let named: BTreeSet<_> = self.durable_names.values().chain(changed).collect();
        self.files.retain(|id, file| file.handles > 0 || named.contains(id));
    }
}

impl NameChange {
    fn apply(&self, names: &mut Names) {
        if let Some(from) = &self.from {
            names.remove(from);
        }
        if let Some(to) = &self.to {
            names.insert(to.clone(), self.id);
        }
    }

    fn dirs(&self) -> impl Iterator<Item = &Path> {
        self.from.iter().chain(&self.to).filter_map(|path| path.parent())
    }

    fn words(&self) -> String {
        let what = match (&self.from, &self.to) {
            (None, _) => "creation",
            (_, None) => "removal",
            _ => "renaming",
        };
        let path = self.from.as_deref().or(self.to.as_deref()).unwrap_or(Path::new(""));
        format!("the {what} of {}", path.display())
    }
}

fn offset(at: u64) -> io::Result<usize> {
    match usize::try_from(at) {
        Ok(at) if at <= FILE_LEN_MAX => Ok(at),
        _ => Err(io::Error::new(ErrorKind::FileTooLarge, "a simulated file has 1 GiB")),
    }
}

fn up_to(most: usize) -> Odds {
    Odds::up_to(u32::try_from(most).unwrap_or(u32::MAX))
}

/// Returns `path` relative to the root, without `.` and `..`. The root is the working directory.
fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir => _ = normal.pop(),
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    normal
}

fn file_name(path: &Path) -> io::Result<PathBuf> {
    let name = normal(path);
    if name.file_name().is_none() {
        return Err(io::Error::new(ErrorKind::InvalidInput, format!("{path:?} names no file")));
    }
    Ok(name)
}

#[cfg(test)]
mod tests;
