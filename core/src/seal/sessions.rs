//! [`Sessions`]: the keys and replay state of the sessions in which peers send to this node
//! (`docs/protocol.md` §2.9).

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::mem;
use core::time::Duration;

use super::keyring::KeyId;
use super::opened::SealedBy;
use super::replay_window::ReplayWindow;
use super::{Cryptography, Salt};
use crate::clock::Timestamp;
use crate::id::NodeId;
use crate::time::WallTime;

/// The maximum number of peers' sessions that are remembered, at about 700 bytes each. Every member
/// has one session, and starts a new one every ten minutes.
pub(crate) const SESSIONS_MAX: usize = 8_192;

/// The maximum age, by the local wall clock, of a datagram that starts a session. An older one
/// counts as a possible replay, unless it is newer than the last one accepted from its sender.
pub(crate) const STAMP_AGE_MAX: Duration = Duration::from_mins(1);

/// The AES key and base nonce of one session, derived from a keyring key and the session's salt.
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

/// The receiver's state for one session (the datagrams that a peer encrypts with one salt): the key
/// to decrypt with, and the replay window.
pub(super) struct Session<C: Cryptography> {
    pub(super) key_id: KeyId,
    pub(super) subkey: Subkey<C>,
    pub(super) window: ReplayWindow,
    /// The only node that may send in this session.
    pub(super) sender: NodeId,
    /// The replay threshold: datagrams stamped at or before it may have been received before.
    floor: Timestamp,
    /// The latest timestamp of any datagram in this session.
    newest: Timestamp,
}

impl<C: Cryptography> Session<C> {
    pub(super) fn new(key_id: KeyId, subkey: Subkey<C>, sender: NodeId, floor: Timestamp) -> Self {
        Self { key_id, subkey, window: ReplayWindow::new(), sender, floor, newest: floor }
    }

    /// Marks `counter` as seen, for a datagram with a valid tag. Returns `false` if `stamp` is not
    /// after `floor`: the datagram may have been received before this session was known here.
    pub(super) fn take(&mut self, counter: u64, stamp: Timestamp) -> bool {
        self.window.take(counter);
        self.newest = self.newest.max(stamp);
        stamp > self.floor
    }

    /// Raises the entry of this session's key in `forgotten` to the session's latest timestamp.
    fn note_in(&self, forgotten: &mut BTreeMap<KeyId, Timestamp>) {
        let newest = forgotten.entry(self.key_id).or_default();
        *newest = self.newest.max(*newest);
    }
}

/// The decryption keys and replay state of peers' sessions, by salt, in two generations that
/// approximate an LRU cache. When `young` is full, `old` is discarded and `young` replaces it. A
/// session that is used moves to `young`.
pub(super) struct Sessions<C: Cryptography> {
    young: BTreeMap<Salt, Box<Session<C>>>,
    old: BTreeMap<Salt, Box<Session<C>>>,
    /// The timestamp at which this node started. Earlier datagrams may be replays.
    started: Timestamp,
    /// For each key, the latest timestamp of any discarded session; earlier datagrams may be
    /// replays. It is per key, so that the holder of one key cannot raise it for another. Only keys
    /// that the operator has installed get an entry.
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

    /// Returns the session for `salt` without protecting it from eviction, because the datagram has
    /// not been authenticated yet.
    pub(super) fn find(&mut self, salt: &Salt) -> Option<&mut Session<C>> {
        let found = self.young.get_mut(salt).or_else(|| self.old.get_mut(salt));
        found.map(|session| &mut **session)
    }

    /// Returns the replay threshold for a new session: datagrams stamped at or before it may be
    /// replays. `by` describes the session's first datagram. Returns `None` if that datagram may
    /// itself have been received already, before this node started or in a discarded session.
    ///
    /// `newest` is the latest timestamp that this node has accepted from the sender's process. That
    /// datagram was sent after this node started, and the timestamps of one process only rise. So a
    /// datagram with a later timestamp was also sent after the start, even if the wall clocks
    /// differ.
    pub(super) fn floor(
        &self,
        by: &SealedBy,
        newest: Option<Timestamp>,
        wall: WallTime,
    ) -> Option<Timestamp> {
        let forgotten = self.forgotten.get(&by.key_id).copied().unwrap_or_default();
        let is_recent = by.stamp > Timestamp::at(wall - STAMP_AGE_MAX);
        let by_clock = is_recent.then_some(self.started);

        // Either threshold is enough, so the lower one counts. Neither may be before the latest
        // stamp of a discarded session (docs/protocol.md §2.9).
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

    /// Discards the sessions of key `id`, but keeps their latest timestamp. If the key is installed
    /// again, replays of their datagrams cannot start a session.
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
