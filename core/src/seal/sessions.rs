//! [`Sessions`]: what is remembered of those who seal datagrams for this node
//! (`docs/protocol.md` §2.9).

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::mem;
use core::time::Duration;

use super::keyring::KeyId;
use super::opened::SealedBy;
use super::window::Window;
use super::{Cryptography, Salt};
use crate::clock::Timestamp;
use crate::id::NodeId;
use crate::time::WallTime;

/// Sessions that are remembered at most, about 700 bytes each. Every member has one, and begins
/// another one every ten minutes.
pub const SESSIONS_MAX: usize = 8_192;

/// How old the stamp of a session's first datagram may be.
pub const STAMP_AGE_MAX: Duration = Duration::from_secs(60);

/// What follows from a salt, to open datagrams with.
pub(super) struct Subkey<C: Cryptography> {
    pub(super) key: C::Key,
    pub(super) iv: [u8; 12],
}

impl<C: Cryptography> Subkey<C> {
    // docs/protocol.md §2.7
    pub(super) fn new(crypto: &C, root: &C::Root, salt: &Salt) -> Self {
        let mut iv = [0; 12];
        crypto.expand(root, &[b"datagram iv ", salt.bytes()], &mut iv);
        Self { key: crypto.key(root, &[b"datagram key ", salt.bytes()]), iv }
    }
}

/// One session of one peer.
pub(super) struct Session<C: Cryptography> {
    pub(super) key_id: KeyId,
    pub(super) subkey: Subkey<C>,
    pub(super) window: Window,
    /// Who seals in it.
    pub(super) sender: NodeId,
    /// What was sealed up to this stamp may have been received before.
    floor: Timestamp,
    /// The latest stamp that a datagram of it had.
    newest: Timestamp,
}

impl<C: Cryptography> Session<C> {
    pub(super) fn new(key_id: KeyId, subkey: Subkey<C>, sender: NodeId, floor: Timestamp) -> Self {
        Self { key_id, subkey, window: Window::new(), sender, floor, newest: floor }
    }

    /// The datagram with this counter has a good tag. Whether it is new for certain: it may have
    /// been sealed, and received, before the session was known here.
    pub(super) fn take(&mut self, counter: u64, stamp: Timestamp) -> bool {
        self.window.take(counter);
        self.newest = self.newest.max(stamp);
        stamp > self.floor
    }

    fn note_in(&self, forgotten: &mut BTreeMap<KeyId, Timestamp>) {
        let newest = forgotten.entry(self.key_id).or_default();
        *newest = self.newest.max(*newest);
    }
}

/// Sessions by salt, in two halves: when the younger half is full, the older one is forgotten. A
/// session that is used moves to the younger half.
pub(super) struct Sessions<C: Cryptography> {
    young: BTreeMap<Salt, Box<Session<C>>>,
    old: BTreeMap<Salt, Box<Session<C>>>,
    /// The start of this run.
    started: Timestamp,
    /// For each key, the latest stamp of any session that was forgotten. Whoever has one key must
    /// not raise that of another. Only keys that the operator has installed get an entry.
    forgotten: BTreeMap<KeyId, Timestamp>,
}

impl<C: Cryptography> Sessions<C> {
    pub(super) fn new(started: Timestamp) -> Self {
        Self { young: BTreeMap::new(), old: BTreeMap::new(), started, forgotten: BTreeMap::new() }
    }

    pub(super) fn get(&mut self, salt: &Salt) -> Option<&mut Session<C>> {
        if let Some(session) = self.old.remove(salt) {
            self.insert(*salt, session);
        }
        self.young.get_mut(salt).map(|session| &mut **session)
    }

    /// The session, left where it is: whether the datagram belongs to it is not known yet.
    pub(super) fn find(&mut self, salt: &Salt) -> Option<&mut Session<C>> {
        let found = self.young.get_mut(salt).or_else(|| self.old.get_mut(salt));
        found.map(|session| &mut **session)
    }

    /// The floor of a session that may begin by the stamp of its first datagram alone. `None` if
    /// that may be a replay: of what was recorded before this run, or before what is remembered.
    ///
    /// `newest` is the latest stamp that was believed of the sender's run. Stamps rise within a
    /// run, so a later one was sealed after this node's start, whatever the wall clocks say.
    pub(super) fn floor(
        &self,
        by: &SealedBy,
        newest: Option<Timestamp>,
        wall: WallTime,
    ) -> Option<Timestamp> {
        let forgotten = self.forgotten.get(&by.key_id).copied().unwrap_or_default();
        let by_clock = (by.stamp > Timestamp::at(wall - STAMP_AGE_MAX)).then_some(self.started);
        let floors = [by_clock, newest].into_iter().flatten().map(|floor| floor.max(forgotten));
        floors.min().filter(|floor| by.stamp > *floor)
    }

    pub(super) fn insert(&mut self, salt: Salt, session: Box<Session<C>>) {
        if self.young.len() >= SESSIONS_MAX / 2 {
            for (_, session) in mem::take(&mut self.old) {
                session.note_in(&mut self.forgotten);
            }
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(salt, session);
    }

    /// Sessions under a key that is removed are forgotten. It may be installed again: what was
    /// sealed in them up to now does not open a session then.
    pub(super) fn remove_key(&mut self, id: KeyId) {
        for half in [&mut self.young, &mut self.old] {
            half.retain(|_, session| {
                if session.key_id == id {
                    session.note_in(&mut self.forgotten);
                }
                session.key_id != id
            });
        }
    }

    pub(super) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }
}
