//! Sealed datagrams: encryption, authentication, and the refusal of replays
//! (`docs/protocol.md` §2.6 to §2.10).
//!
//! ```text
//!   Membership::poll_transmit -> Seal::seal -> network
//!   network -> Seal::open -> Membership::handle_datagram
//! ```
//!
//! Like the other state machines, [`Seal`] has no clock, randomness or cryptography of its own.
//! Time and random bytes are arguments. The algorithms are behind [`Cryptography`], so this crate
//! depends on no implementation of them.

mod keyring;
mod machine;
mod opened;
mod peers;
pub(crate) mod replay_window;
mod runs;
mod sending;
mod sessions;

pub use keyring::{KEYS_MAX, KeyError, KeyId, ParseKeyIdError};
pub use machine::{Mode, OVERHEAD, Seal};
pub use opened::{Opened, Refusal, Stats};

use core::fmt;

/// The name of the metadata entry in which a node with a secret announces the id of its key in use
/// (`docs/protocol.md` §2.10).
pub const KEY_ID_KEY: &str = "chinwag.key";

/// The length of a session's salt, in bytes.
pub const SALT_LEN: usize = 12;

/// The length of a datagram's authentication tag, in bytes.
pub const TAG_LEN: usize = 16;

/// The random identifier of a session: a series of datagrams that one sender seals with one key.
/// The receiver derives the session's key from the salt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Salt([u8; SALT_LEN]);

impl Salt {
    /// Wraps `bytes` as a salt.
    pub const fn new(bytes: [u8; SALT_LEN]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the salt as they are sent.
    pub const fn bytes(&self) -> &[u8; SALT_LEN] {
        &self.0
    }
}

impl fmt::Debug for Salt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The algorithms that a [`Seal`] needs: HKDF and SHA-256 (RFC 5869, FIPS 180-4) and AES-256-GCM
/// (NIST SP 800-38D).
pub trait Cryptography {
    /// The pseudorandom key that HKDF extracts from a secret. It is as sensitive as the secret.
    type Root;
    /// A key of AES-256-GCM.
    type Key;

    /// Runs HKDF-Extract with HMAC-SHA-256, and returns the pseudorandom key.
    fn extract(&self, salt: &[u8], secret: &[u8]) -> Self::Root;

    /// Runs HKDF-Expand: fills `out` with bytes derived from `root` and the concatenated parts of
    /// `info`. `out` has at most 255 × 32 bytes.
    fn expand(&self, root: &Self::Root, info: &[&[u8]], out: &mut [u8]);

    /// Returns the AES key made of the 32 bytes that [`Cryptography::expand`] derives from `root`
    /// and `info`.
    fn key(&self, root: &Self::Root, info: &[&[u8]]) -> Self::Key;

    /// Encrypts `body` in place, and returns the tag that authenticates `body` and `aad`.
    fn seal(&self, key: &Self::Key, nonce: &[u8; 12], aad: &[u8], body: &mut [u8])
    -> [u8; TAG_LEN];

    /// Decrypts `body`, which ends with its tag, in place. Returns `false` if the tag is wrong, in
    /// which case `body` must not be read.
    fn open(&self, key: &Self::Key, nonce: &[u8; 12], aad: &[u8], body: &mut [u8]) -> bool;

    /// Returns the SHA-256 hash of the concatenated `parts`.
    fn hash(&self, parts: &[&[u8]]) -> [u8; 32];
}

#[cfg(test)]
pub(crate) mod tests;
