//! [`SessionTable`]: decides whether a write is applied. It depends on nothing but the log.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// A value of the table's counter, which each new session and each applied write raises. No session
/// or write has the default value.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Tick(u64);

/// The tick at which a session was opened, and a random number from that command. The tick alone
/// could be issued twice, because a recovery from a backup rewinds the counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId(Tick, u64);

/// The session, the slot and the sequence number of a write. Sequence numbers begin at 1. The
/// fields have no names, because every entry of the log would repeat them.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct WriteId(pub(super) SessionId, pub(super) u8, pub(super) u64);

/// The decision about one attempt of a write.
pub(super) enum WriteVerdict {
    /// The write must be applied. `previous` is the tick of the slot's write before it.
    New { tick: Tick, previous: Tick },
    /// The write was applied at `tick`.
    Repeated { tick: Tick },
    /// The caller has given up, and a later write of the slot was applied.
    Late,
    /// The session was forgotten, or opened in another history.
    UnknownSession,
}

/// The open sessions.
#[derive(Default)]
pub(super) struct SessionTable {
    counter: Tick,
    sessions: BTreeMap<SessionId, Session>,
    /// The sessions by their [`Session::written_at`].
    by_age: BTreeMap<Tick, SessionId>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Session {
    id: SessionId,
    /// The tick of the last applied write, or else of the opening.
    written_at: Tick,
    /// For each slot, the sequence number and the tick of its last applied write.
    slots: Vec<(u64, Tick)>,
}

/// A [`SessionTable`] in a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedTable {
    counter: Tick,
    sessions: Vec<Session>,
}

impl SessionTable {
    pub(super) fn open(&mut self, random: u64) -> SessionId {
        self.counter.0 += 1;
        let id = SessionId(self.counter, random);
        self.insert(Session { id, written_at: self.counter, slots: Vec::new() });
        id
    }

    /// Removes the least recently written session, if there are more than `count_max`.
    pub(super) fn forget_beyond(&mut self, count_max: NonZeroU32) -> Option<Session> {
        if self.sessions.len() <= count_max.get() as usize {
            return None;
        }
        let (_, oldest) = self.by_age.pop_first()?;
        self.sessions.remove(&oldest)
    }

    /// Decides about an attempt, and records a new write as applied.
    pub(super) fn record(&mut self, WriteId(id, slot, sequence): WriteId) -> WriteVerdict {
        let Some(session) = self.sessions.get_mut(&id) else { return WriteVerdict::UnknownSession };

        // A slot without a write has the sequence number 0, so its first write counts as new.
        let slot = usize::from(slot);
        if session.slots.len() <= slot {
            session.slots.resize(slot + 1, (0, Tick::default()));
        }

        let (last_sequence, last_tick) = session.slots[slot];
        match sequence.cmp(&last_sequence) {
            Ordering::Less => WriteVerdict::Late,
            Ordering::Equal => WriteVerdict::Repeated { tick: last_tick },
            Ordering::Greater => {
                self.counter.0 += 1;
                session.slots[slot] = (sequence, self.counter);

                // The session becomes the last one to be forgotten.
                self.by_age.remove(&session.written_at);
                session.written_at = self.counter;
                self.by_age.insert(session.written_at, id);

                WriteVerdict::New { tick: self.counter, previous: last_tick }
            }
        }
    }

    pub(super) fn snapshot(&self) -> SavedTable {
        SavedTable { counter: self.counter, sessions: self.sessions.values().cloned().collect() }
    }

    fn insert(&mut self, session: Session) {
        self.by_age.insert(session.written_at, session.id);
        self.sessions.insert(session.id, session);
    }
}

impl From<SavedTable> for SessionTable {
    fn from(saved: SavedTable) -> Self {
        let mut table = Self { counter: saved.counter, ..Self::default() };
        for session in saved.sessions {
            table.insert(session);
        }
        table
    }
}

impl Session {
    /// Returns the tick of each slot's last write.
    pub(super) fn ticks(&self) -> impl Iterator<Item = Tick> {
        self.slots.iter().map(|&(_, tick)| tick)
    }
}
