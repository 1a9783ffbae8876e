//! A file in memory with a page cache, and its faults. Unlike the simulator's disk, it can fail at
//! an exact operation, and threads can share it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag_journal::File;
use fastrand::Rng;

pub(crate) const SECTOR: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// The process ends within a write, and nothing more reaches the file.
    Stop,
    /// One sync fails. Some writes stay readable, although no later sync saves them.
    FailedSync,
    /// Writes fail unless their sectors were written before.
    Full,
}

#[derive(Clone, Debug)]
pub(crate) struct Disk(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    cached: Image,
    durable: Image,
    dirty: BTreeSet<usize>,
    /// A fault, and the number of changes that succeed before it.
    fault: Option<(Fault, u32)>,
    has_stopped: bool,
    syncs: u32,
    rng: Rng,
}

/// A sparse file.
#[derive(Clone, Debug, Default)]
struct Image {
    sectors: BTreeMap<usize, [u8; SECTOR]>,
    len: usize,
}

impl Image {
    fn set_len(&mut self, len: usize) {
        self.sectors.split_off(&len.div_ceil(SECTOR));
        self.len = len;
    }
}

impl Disk {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            cached: Image::default(),
            durable: Image::default(),
            dirty: BTreeSet::new(),
            fault: None,
            has_stopped: false,
            syncs: 0,
            rng: Rng::with_seed(seed),
        })))
    }

    pub(crate) fn holding(bytes: &[u8]) -> Self {
        let disk = Self::new(0);
        disk.set_len(bytes.len() as u64).expect("no fault");
        disk.write(0, bytes).expect("no fault");
        disk
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.state().cached.len];
        self.read(0, &mut bytes).expect("within the file");
        bytes
    }

    pub(crate) fn syncs(&self) -> u32 {
        self.state().syncs
    }

    pub(crate) fn fail(&self, fault: Fault, after: u32) {
        self.state().fault = Some((fault, after));
    }

    pub(crate) fn awaits_fault(&self) -> bool {
        self.state().fault.is_some()
    }

    pub(crate) fn heal(&self) {
        let mut state = self.state();
        state.fault = None;
        state.has_stopped = false;
    }

    pub(crate) fn cut_power(&self) {
        let mut state = self.state();
        state.save_some();
        state.cached = state.durable.clone();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Counts a change, and returns the fault that applies to it.
    fn step(&mut self) -> io::Result<Option<Fault>> {
        if self.has_stopped {
            return Err(stopped());
        }
        let Some((fault, after)) = &mut self.fault else { return Ok(None) };
        if *after > 0 {
            *after -= 1;
            return Ok(None);
        }
        self.has_stopped = *fault == Fault::Stop;
        Ok(Some(*fault))
    }

    /// Saves none, some or all of the dirty sectors, and some of them in part.
    fn save_some(&mut self) {
        let share = self.rng.u8(..=4);
        self.save(|rng| match rng.u8(..4) < share {
            true if rng.u8(..8) == 0 => rng.usize(..SECTOR),
            true => SECTOR,
            false => 0,
        });
    }

    /// Saves the first `len` bytes of each dirty sector.
    fn save(&mut self, len: impl Fn(&mut Rng) -> usize) {
        self.durable.set_len(self.cached.len);
        for index in std::mem::take(&mut self.dirty) {
            let len = len(&mut self.rng);
            if let Some(sector) = self.cached.sectors.get(&index)
                && len > 0
            {
                let saved = self.durable.sectors.entry(index).or_insert([0; SECTOR]);
                saved[..len].copy_from_slice(&sector[..len]);
            }
        }
    }
}

impl File for Disk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.state().cached.len as u64)
    }

    fn read(&self, offset: u64, mut out: &mut [u8]) -> io::Result<()> {
        let state = self.state();
        let mut at = usize::try_from(offset).map_err(io::Error::other)?;
        if at + out.len() > state.cached.len {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        while !out.is_empty() {
            let sector = state.cached.sectors.get(&(at / SECTOR)).unwrap_or(&[0; SECTOR]);
            at += io::Write::write(&mut out, &sector[at % SECTOR..])?;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.state();
        if state.step()? == Some(Fault::Stop) {
            return Err(stopped());
        }
        state.cached.set_len(len.try_into().map_err(io::Error::other)?);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        // Yield the checkpoint thread, so that commits can run during a checkpoint.
        if std::thread::current().name() == Some("chinwag-journal") {
            std::thread::yield_now();
        }
        let mut state = self.state();
        state.syncs += 1;
        match state.step()? {
            Some(Fault::Stop) => Err(stopped()),
            Some(Fault::FailedSync) => {
                state.fault = None;
                state.save_some();
                Err(io::Error::other("the sync fails"))
            }
            _ => {
                state.save(|_| SECTOR);
                Ok(())
            }
        }
    }

    fn write(&self, offset: u64, mut data: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        let fault = state.step()?;
        let mut at = usize::try_from(offset).map_err(io::Error::other)?;
        while !data.is_empty() {
            let index = at / SECTOR;
            if fault == Some(Fault::Full) && !state.cached.sectors.contains_key(&index) {
                return Err(ErrorKind::StorageFull.into());
            } else if state.has_stopped && state.rng.bool() {
                break;
            }
            state.dirty.insert(index);
            let sector = state.cached.sectors.entry(index).or_insert([0; SECTOR]);
            at += io::Read::read(&mut data, &mut sector[at % SECTOR..])?;
        }
        if state.has_stopped { Err(stopped()) } else { Ok(()) }
    }
}

fn stopped() -> io::Error {
    io::Error::other("the process has ended")
}
