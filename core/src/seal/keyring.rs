//! [`Keyring`]: the keys that a node accepts, and the one it seals with (`docs/protocol.md` §2.7).

use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use super::Cryptography;

/// The maximum number of keys in a keyring. A key rotation needs two.
pub const KEYS_MAX: usize = 8;

/// The id of a key, sent unencrypted in each sealed datagram. It is derived from the secret and the
/// cluster's name, and reveals nothing about the secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(u32);

impl KeyId {
    /// Wraps an integer as a key id.
    pub const fn new(id: u32) -> Self {
        Self(id)
    }

    /// Returns the id as an integer.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The error for text that is not a key id, which is eight hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a key id is eight hexadecimal digits")]
pub struct ParseKeyIdError;

impl FromStr for KeyId {
    type Err = ParseKeyIdError;

    /// Parses eight hexadecimal digits, as [`Display`](fmt::Display) writes them.
    fn from_str(text: &str) -> Result<Self, ParseKeyIdError> {
        let is_right = text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = is_right.then(|| u32::from_str_radix(text, 16).ok()).flatten();
        id.map(Self).ok_or(ParseKeyIdError)
    }
}

/// The reason why a keyring was not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The keyring has no such key.
    #[error("the keyring has no key {0}: install it first")]
    Unknown(KeyId),
    /// The keyring already has [`KEYS_MAX`] keys. Remove one first.
    #[error("the keyring has {KEYS_MAX} keys: remove one first")]
    Full,
    /// The key to remove is in use. Switch to another key first.
    #[error("key {0} is in use: use another one first")]
    InUse(KeyId),
    /// The keyring has a file, which could not be written. The node's log has the cause.
    #[error("the keyring file cannot be written: the log says why")]
    Unsaved,
}

/// One key of a keyring: its id, and the HKDF key extracted from the secret and the cluster's name.
pub(super) struct Entry<C: Cryptography> {
    pub(super) id: KeyId,
    pub(super) root: C::Root,
}

/// The keys that a node accepts, in order of installation. One of them is in use for sending.
pub(super) struct Keyring<C: Cryptography> {
    entries: Vec<Entry<C>>,
    in_use: KeyId,
}

impl<C: Cryptography> Keyring<C> {
    pub(super) fn new(first: Entry<C>) -> Self {
        Self { in_use: first.id, entries: Vec::from([first]) }
    }

    pub(super) fn in_use(&self) -> &Entry<C> {
        self.get(self.in_use).expect("the key in use is not removed")
    }

    pub(super) fn get(&self, id: KeyId) -> Option<&Entry<C>> {
        self.entries.iter().find(|entry| entry.id == id)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = KeyId> + '_ {
        self.entries.iter().map(|entry| entry.id)
    }

    /// Adds a key, or fails if the keyring is full. Does nothing if the key is already installed.
    pub(super) fn install(&mut self, entry: Entry<C>) -> Result<(), KeyError> {
        if self.get(entry.id).is_some() {
            return Ok(());
        }
        if self.entries.len() >= KEYS_MAX {
            return Err(KeyError::Full);
        }
        self.entries.push(entry);
        Ok(())
    }

    pub(super) fn use_key(&mut self, id: KeyId) -> Result<(), KeyError> {
        self.get(id).ok_or(KeyError::Unknown(id))?;
        self.in_use = id;
        Ok(())
    }

    pub(super) fn remove(&mut self, id: KeyId) -> Result<(), KeyError> {
        self.get(id).ok_or(KeyError::Unknown(id))?;
        if id == self.in_use {
            return Err(KeyError::InUse(id));
        }
        self.entries.retain(|entry| entry.id != id);
        Ok(())
    }
}
