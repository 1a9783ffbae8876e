//! [`Files`]: what is on one disk, and what of it is durable.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use chinwag::protocol::rng::Rng;

use crate::base::choices::Odds;

/// Bytes of a file at most: files are in memory.
const FILE_LEN_MAX: usize = 1 << 30;
/// Bytes that a disk writes as one.
const SECTOR_LEN: usize = 512;
/// A power cut damages a file with unsynced changes so often, in one of three ways.
const DAMAGE: Odds = Odds { per_million: 900_000, most: 3 };

/// A file apart from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileId(u64);

/// The files of one disk.
#[derive(Debug, Default)]
pub(crate) struct Files {
    files: BTreeMap<FileId, Contents>,
    names: Names,
    durable_names: Names,
    /// What leads from `durable_names` to `names`, oldest first.
    name_changes: Vec<NameChange>,
    next_id: u64,
    /// Bytes that all files may have together, while the disk is full.
    capacity: Option<usize>,
}

type Names = BTreeMap<PathBuf, FileId>;

/// A creation has only `to`, a removal only `from`, and a rename both.
#[derive(Debug)]
struct NameChange {
    id: FileId,
    from: Option<PathBuf>,
    to: Option<PathBuf>,
}

#[derive(Debug, Default)]
struct Contents {
    bytes: Vec<u8>,
    durable: Vec<u8>,
    /// What leads from `durable` to `bytes`, oldest first.
    changes: Vec<Change>,
    handles: u32,
    is_locked: bool,
}

#[derive(Debug)]
enum Change {
    Write { at: usize, bytes: Vec<u8> },
    SetLen(usize),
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
            self.files.insert(id, Contents::default());
            self.change_name(NameChange { id, from: None, to });
        }
        self.open(path)
    }

    pub(crate) fn close(&mut self, id: FileId, has_lock: bool) {
        let file = self.file(id);
        file.handles -= 1;
        file.is_locked &= !has_lock;
        self.collect();
    }

    pub(crate) fn lock(&mut self, id: FileId) -> io::Result<()> {
        match std::mem::replace(&mut self.file(id).is_locked, true) {
            true => Err(io::Error::new(ErrorKind::WouldBlock, "the file is locked")),
            false => Ok(()),
        }
    }

    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (id, to) = (self.find(from)?, Some(file_name(to)?));
        self.change_name(NameChange { id, from: Some(normal(from)), to });
        Ok(())
    }

    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.change_name(NameChange { id: self.find(path)?, from: Some(normal(path)), to: None });
        Ok(())
    }

    pub(crate) fn contents(&self, id: FileId) -> &[u8] {
        &self.files[&id].bytes
    }

    /// Fills `buf` from `at` on as far as the file goes, and returns how far that is.
    pub(crate) fn read(&self, id: FileId, at: u64, buf: &mut [u8]) -> usize {
        let rest = usize::try_from(at).ok().and_then(|at| self.contents(id).get(at..));
        let rest = rest.unwrap_or_default();
        let len = rest.len().min(buf.len());
        buf[..len].copy_from_slice(&rest[..len]);
        len
    }

    /// Writes as much of `buf` as there is room for, and returns how much that is.
    pub(crate) fn write(&mut self, id: FileId, at: u64, buf: &[u8]) -> io::Result<usize> {
        if buf.is_empty() {
            return Ok(0);
        }
        let end = self.grow(id, at.saturating_add(1), at.saturating_add(buf.len() as u64))?;
        let at = usize::try_from(at).expect("it is less than `end`");
        self.file(id).change(Change::Write { at, bytes: buf[..end - at].to_vec() });
        Ok(end - at)
    }

    pub(crate) fn set_len(&mut self, id: FileId, len: u64) -> io::Result<()> {
        let len = self.grow(id, len, len)?;
        if len != self.contents(id).len() {
            self.file(id).change(Change::SetLen(len));
        }
        Ok(())
    }

    /// Makes the file's contents durable, and the name that it was created with.
    pub(crate) fn sync(&mut self, id: FileId) {
        let file = self.file(id);
        file.changes.drain(..).for_each(|change| change.apply(&mut file.durable));
        self.sync_names(|change| change.id == id && change.from.is_none());
    }

    pub(crate) fn sync_dir(&mut self, dir: &Path) {
        let dir = normal(dir);
        let is_in = |path: &PathBuf| path.parent() == Some(&dir);
        self.sync_names(|change| change.from.iter().chain(&change.to).any(is_in));
    }

    /// The files may grow by `room` bytes in all; by any number if that is `None`.
    pub(crate) fn set_room(&mut self, room: Option<usize>) {
        self.capacity = room.map(|room| self.used() + room);
    }

    /// The process has died, and its handles and locks with it.
    pub(crate) fn close_all(&mut self) {
        self.files.values_mut().for_each(|file| (file.handles, file.is_locked) = (0, false));
        self.collect();
    }

    /// Loses some of what is not durable, and makes the rest durable. `choose` is not asked if
    /// everything is durable, and its 0 loses nothing. Returns what was lost, in words.
    pub(crate) fn cut_power(&mut self, mut choose: impl FnMut(Odds) -> u32) -> Vec<String> {
        let mut losses = Vec::new();
        let changes = std::mem::take(&mut self.name_changes);
        let undone = if changes.is_empty() { 0 } else { choose(up_to(changes.len())) as usize };
        let (kept, undone) = changes.split_at(changes.len() - undone);
        kept.iter().for_each(|change| change.apply(&mut self.durable_names));
        losses.extend(undone.iter().map(|change| format!("{} is undone", change.words())));
        self.names = self.durable_names.clone();
        for (path, id) in &self.names {
            let file = self.files.get_mut(id).expect("a file with a name is kept");
            let how = file.cut_power(&mut choose);
            losses.extend(how.map(|how| format!("{} loses {how}", path.display())));
        }
        self.collect();
        losses
    }

    fn file(&mut self, id: FileId) -> &mut Contents {
        self.files.get_mut(&id).expect("a file is kept while it is open or has a name")
    }

    fn used(&self) -> usize {
        self.names.values().map(|id| self.contents(*id).len()).sum()
    }

    /// Returns the offset in `least..=wanted` up to which the file may be written.
    fn grow(&self, id: FileId, least: u64, wanted: u64) -> io::Result<usize> {
        let too_large = || io::Error::new(ErrorKind::FileTooLarge, "a simulated file has 1 GiB");
        let wanted = usize::try_from(wanted).ok().filter(|&wanted| wanted <= FILE_LEN_MAX);
        let mut end = wanted.ok_or_else(too_large)?;
        if let Some(capacity) = self.capacity {
            end = end.min(self.contents(id).len() + capacity.saturating_sub(self.used()));
        }
        if (end as u64) < least {
            return Err(io::Error::new(ErrorKind::StorageFull, "the simulated disk is full"));
        }
        Ok(end)
    }

    fn change_name(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.name_changes.push(change);
    }

    /// Makes changes of names durable in their order, up to the last one that is wanted.
    fn sync_names(&mut self, is_wanted: impl Fn(&NameChange) -> bool) {
        let Some(last) = self.name_changes.iter().rposition(is_wanted) else { return };
        self.name_changes.drain(..=last).for_each(|change| change.apply(&mut self.durable_names));
        self.collect();
    }

    /// Forgets the files that nobody can reach, also not after a power cut.
    fn collect(&mut self) {
        let changed = self.name_changes.iter().map(|change| &change.id);
        let named: std::collections::BTreeSet<_> =
            self.durable_names.values().chain(changed).collect();
        self.files.retain(|id, file| file.handles > 0 || named.contains(id));
    }
}

impl NameChange {
    fn apply(&self, names: &mut Names) {
        if let Some(from) = &self.from {
            names.remove(from);
        }
        names.extend(self.to.clone().map(|to| (to, self.id)));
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

impl Contents {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.bytes);
        self.changes.push(change);
    }

    /// Returns what was lost, if anything was.
    fn cut_power(&mut self, choose: &mut impl FnMut(Odds) -> u32) -> Option<&'static str> {
        let changes = std::mem::take(&mut self.changes);
        if changes.is_empty() {
            return None;
        }
        let how = match choose(DAMAGE) {
            0 => {
                self.durable.clone_from(&self.bytes);
                return None;
            }
            1 => "all that was not synced",
            2 => {
                let torn = changes.len() - 1 - choose(up_to(changes.len() - 1)) as usize;
                changes[..torn].iter().for_each(|change| change.apply(&mut self.durable));
                if let Change::Write { at, bytes } = &changes[torn] {
                    let kept = choose(up_to(bytes.len() - 1)) as usize;
                    write(&mut self.durable, *at, &bytes[..kept]);
                }
                "the end of what was not synced"
            }
            _ => {
                let mut rng = Rng::new(choose(Odds::up_to(u32::from(u16::MAX))).into());
                changes.iter().for_each(|change| change.apply_some(&mut self.durable, &mut rng));
                "sectors of what was not synced"
            }
        };
        let is_damaged = self.bytes != self.durable;
        self.bytes.clone_from(&self.durable);
        is_damaged.then_some(how)
    }
}

impl Change {
    fn apply(&self, file: &mut Vec<u8>) {
        match self {
            Self::Write { at, bytes } => write(file, *at, bytes),
            Self::SetLen(len) => file.resize(*len, 0),
        }
    }

    /// The file gets its new length, and each sector by chance its new contents. Those of the
    /// others that are new read as zeros.
    fn apply_some(&self, file: &mut Vec<u8>, rng: &mut Rng) {
        let Self::Write { at, bytes } = self else { return self.apply(file) };
        file.resize(file.len().max(at + bytes.len()), 0);
        let mut done = 0;
        while done < bytes.len() {
            let len = (SECTOR_LEN - (at + done) % SECTOR_LEN).min(bytes.len() - done);
            if rng.below(2) == 0 {
                write(file, at + done, &bytes[done..done + len]);
            }
            done += len;
        }
    }
}

fn write(file: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    file.resize(file.len().max(at + bytes.len()), 0);
    file[at..at + bytes.len()].copy_from_slice(bytes);
}

fn up_to(most: usize) -> Odds {
    Odds::up_to(u32::try_from(most).unwrap_or(u32::MAX))
}

/// The path from the top directory, which is also the working directory.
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
    let name = Some(normal(path)).filter(|name| name.file_name().is_some());
    name.ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, format!("{path:?} names no file")))
}

#[cfg(test)]
mod tests;
