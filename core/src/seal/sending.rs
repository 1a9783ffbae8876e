//! [`Sending`]: the sessions in which this node seals, one for each key (`docs/protocol.md` §2.8).

use alloc::vec::Vec;
use core::time::Duration;

use super::keyring::{Entry, KeyId};
use super::sessions::Subkey;
use super::{Cryptography, SALT_LEN, Salt};
use crate::time::Now;

/// The time after which outgoing datagrams get new random salts, and so new derived keys.
const SALT_AGE_MAX: Duration = Duration::from_mins(10);

/// The divergence of wall clock and monotonic clock at which new encryption salts are drawn. A host
/// that was suspended or cloned thus gets derived keys of its own.
const CLOCKS_PART_MAX: Duration = Duration::from_secs(1);

/// The node's sending sessions: for each key, a salt, a derived key and a datagram counter. A key
/// gets its session when it first encrypts. All their salts derive from one draw of random bytes.
pub(super) struct Sending<C: Cryptography> {
    /// The source of the next salt. It is hashed again after each salt, so no salt repeats, even
    /// for a key that is removed and installed again.
    seed: [u8; 32],
    began: Now,
    /// The default key for sending when the random bytes were drawn. If it changes, new ones are
    /// needed.
    in_use: KeyId,
    sessions: Vec<Outgoing<C>>,
}

/// One sending session: its salt, its derived key, and the counter of its last datagram.
pub(super) struct Outgoing<C: Cryptography> {
    pub(super) key_id: KeyId,
    pub(super) salt: Salt,
    pub(super) subkey: Subkey<C>,
    pub(super) counter: u32,
}

impl<C: Cryptography> Sending<C> {
    pub(super) const fn new(seed: [u8; 32], began: Now, in_use: KeyId) -> Self {
        Self { seed, began, in_use, sessions: Vec::new() }
    }

    /// Returns whether the sessions need new random bytes: they are too old, a counter is
    /// exhausted, the key in use has changed, or the two clocks have diverged.
    pub(super) fn is_over(&self, now: Now, in_use: KeyId) -> bool {
        let mono = now.mono.since(self.began.mono);
        let wall = now.wall;
        let expected = self.began.wall + mono;
        mono >= SALT_AGE_MAX
            || self.sessions.iter().any(|session| session.counter == u32::MAX)
            || self.in_use != in_use
            || wall > expected + CLOCKS_PART_MAX
            || expected > wall + CLOCKS_PART_MAX
    }

    /// Returns the session (salt, derived key and counter) for encrypting with `key`, and creates
    /// it if there is none.
    pub(super) fn session(&mut self, crypto: &C, key: &Entry<C>) -> &mut Outgoing<C> {
        let known = self.sessions.iter().position(|session| session.key_id == key.id);
        let at = known.unwrap_or_else(|| {
            let salt = Salt::new(*self.seed.first_chunk::<SALT_LEN>().expect("12 of 32 bytes"));
            self.seed = crypto.hash(&[&self.seed]);
            let subkey = Subkey::new(crypto, &key.root, &salt);
            self.sessions.push(Outgoing { key_id: key.id, salt, subkey, counter: 0 });
            self.sessions.len() - 1
        });
        &mut self.sessions[at]
    }

    pub(super) fn remove_key(&mut self, id: KeyId) {
        self.sessions.retain(|session| session.key_id != id);
    }
}
