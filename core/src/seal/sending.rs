//! [`Sending`]: the sessions in which this node seals, one for each key (`docs/protocol.md` §2.8).

use alloc::vec::Vec;
use core::time::Duration;

use super::keyring::{Entry, KeyId};
use super::sessions::Subkey;
use super::{Cryptography, SALT_LEN, Salt};
use crate::time::Now;

/// How long a salt is used.
const SALT_AGE_MAX: Duration = Duration::from_secs(600);

/// How far the wall clock and the monotonic one may part before the salt is drawn anew: a machine
/// that was suspended, or cloned, has its own session from then on.
const CLOCKS_PART_MAX: Duration = Duration::from_secs(1);

/// The sessions that follow from one draw of random bytes.
pub(super) struct Sending<C: Cryptography> {
    /// What the next salt is cut from. It is hashed again for each, so that no salt comes twice,
    /// not even for a key that is removed and installed again.
    seed: [u8; 32],
    began: Now,
    /// The key that was in use at the draw.
    in_use: KeyId,
    sessions: Vec<Outgoing<C>>,
}

/// One session in which this node seals.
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

    /// Whether it is time for another draw.
    pub(super) fn is_over(&self, now: Now, in_use: KeyId) -> bool {
        let (mono, wall) = (now.mono.since(self.began.mono), now.wall);
        let expected = self.began.wall + mono;
        mono >= SALT_AGE_MAX
            || self.sessions.iter().any(|session| session.counter == u32::MAX)
            || self.in_use != in_use
            || wall > expected + CLOCKS_PART_MAX
            || expected > wall + CLOCKS_PART_MAX
    }

    /// The session under `key`, which begins if there is none.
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
