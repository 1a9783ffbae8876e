//! [`Seal`]: encrypts a node's outgoing datagrams and decrypts incoming ones (`docs/protocol.md`
//! §2.6).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::keyring::{Entry, KeyError, KeyId, Keyring};
use super::opened::{Opened, Refusal, SealedBy, Stats};
use super::peers::Peers;
use super::runs::Runs;
use super::sending::Sending;
use super::sessions::{Session, Sessions, Subkey};
use super::{Cryptography, SALT_LEN, Salt, TAG_LEN};
use crate::clock::Timestamp;
use crate::id::{Epoch, Fence, NodeId};
use crate::time::Now;
use crate::wire::datagram::{self, HEADER_LEN};

/// The length in bytes of an encrypted datagram's unencrypted head: version, key id and counter.
/// The head overwrites the version and fence (cluster hash) of the plain payload, which the
/// receiver knows, so the remaining bytes do not move.
const HEAD_LEN: usize = 9;

/// The number of bytes that sealing adds to a payload.
pub const OVERHEAD: usize = TAG_LEN + SALT_LEN;

/// The byte offset of the sender's id in a decrypted datagram.
const SENDER_AT: usize = HEAD_LEN;

/// The bit in a datagram's first byte that marks the datagram as encrypted.
const SEALED: u8 = 0x80;

/// How a node with a secret treats nodes that do not encrypt (`docs/protocol.md` §2.10).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// The node refuses plaintext and never sends any.
    #[default]
    Required,
    /// The node also accepts plaintext, and sends plaintext to peers that are not known to encrypt.
    /// This mode is for giving a running cluster a secret. It does not protect against an attacker
    /// who can send packets.
    Transitional,
}

/// The state machine that seals (encrypts and authenticates) and opens one node's datagrams.
pub struct Seal<C: Cryptography> {
    crypto: C,
    /// The HKDF salt. It contains the cluster's name, so each cluster derives different keys.
    context: Vec<u8>,
    fence: Fence,
    local: NodeId,
    keyring: Keyring<C>,
    sending: Option<Sending<C>>,
    sessions: Sessions<C>,
    mode: Mode,
    peers: Peers,
    runs: Runs,
    stats: Stats,
}

impl<C: Cryptography> Seal<C> {
    /// Creates the seal of node `local` in `cluster`, with one key derived from `secret`. `started`
    /// is the node's own timestamp at its start; older datagrams may be replays.
    pub fn new(
        crypto: C,
        cluster: &str,
        local: NodeId,
        secret: &[u8; 32],
        started: Timestamp,
    ) -> Self {
        let mut context = Vec::from(*b"chinwag/1 ");
        context.extend_from_slice(cluster.as_bytes());
        let first = Self::entry(&crypto, &context, secret);
        Self {
            crypto,
            context,
            fence: Fence::of(cluster),
            local,
            keyring: Keyring::new(first),
            sending: None,
            sessions: Sessions::new(started),
            mode: Mode::Required,
            peers: Peers::default(),
            runs: Runs::default(),
            stats: Stats::default(),
        }
    }

    /// Sets how nodes that do not encrypt are treated from now on.
    pub fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
    }

    /// Returns how nodes that do not encrypt are treated.
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Records that node `id`, started at `epoch`, is a member and announces `key` in its metadata.
    /// `key` is `None` if the member has no secret.
    pub fn handle_member(&mut self, id: NodeId, epoch: Epoch, key: Option<KeyId>) {
        self.peers.joined(id, epoch, key);
        self.runs.joined(id, epoch, key);
    }

    /// Records that node `id` is no longer a member.
    pub fn handle_gone(&mut self, id: NodeId) {
        self.peers.gone(id);
        self.runs.gone(id);
    }

    /// Returns whether node `id` encrypts with a key of the local keyring, or `None` if the node is
    /// unknown.
    pub fn encrypts(&self, id: NodeId) -> Option<bool> {
        self.peers.encrypts(id, |key| self.keyring.get(key).is_some())
    }

    /// Derives a key and its id from `secret` (docs/protocol.md §2.7).
    fn entry(crypto: &C, context: &[u8], secret: &[u8; 32]) -> Entry<C> {
        let root = crypto.extract(context, secret);
        let mut id = [0; 4];
        crypto.expand(&root, &[b"key id"], &mut id);
        Entry { id: KeyId::new(u32::from_le_bytes(id)), root }
    }

    /// Returns whether `handle_random` must be called before the next datagram is sealed
    /// (`docs/protocol.md` §2.8).
    pub fn poll_random(&self, now: Now) -> bool {
        self.sending.as_ref().is_none_or(|sending| sending.is_over(now, self.key_in_use()))
    }

    /// Starts new sending sessions, with salts derived from `random`. The bytes must come from the
    /// operating system's generator.
    pub fn handle_random(&mut self, now: Now, epoch: Epoch, random: &[u8; 32]) {
        let hash = self.crypto.hash(&[
            random,
            &self.local.get().to_le_bytes(),
            &epoch.get().to_le_bytes(),
            &now.mono.as_nanos().to_le_bytes(),
            &now.wall.as_nanos().to_le_bytes(),
        ]);
        self.sending = Some(Sending::new(hash, now, self.key_in_use()));
    }

    /// Advances the datagram counter for the key in use so that only one value is left, to test its
    /// exhaustion.
    #[cfg(test)]
    pub(super) fn use_up(&mut self) {
        let sending = self.sending.as_mut().expect("a draw");
        sending.session(&self.crypto, self.keyring.in_use()).counter = u32::MAX - 1;
    }

    /// Encrypts `payload` in place into a datagram for node `to`. `payload` comes from
    /// [`poll_transmit`](crate::membership::Membership::poll_transmit).
    ///
    /// Returns `false` and clears `payload` if there is no usable session, so that no plaintext is
    /// sent. In [`Mode::Transitional`], returns `true` and leaves `payload` unchanged if the
    /// receiver is not known to encrypt.
    ///
    /// Uses the key that the receiver announces if the keyring has it, and otherwise the key in
    /// use. So a node that has only one of two keys can read all peers (`docs/protocol.md` §2.7).
    pub fn seal(&mut self, to: NodeId, payload: &mut Vec<u8>) -> bool {
        if self.mode == Mode::Transitional && self.encrypts(to) != Some(true) {
            self.stats.plain_out += 1;
            return true;
        }

        let in_use = self.keyring.in_use();
        let other = self.runs.other_key(to, in_use.id).and_then(|id| self.keyring.get(id));
        let key = other.unwrap_or(in_use);

        // A session whose counter has run out would repeat a nonce.
        let sending = self.sending.as_mut().map(|sending| sending.session(&self.crypto, key));
        let Some(sending) = sending.filter(|sending| sending.counter < u32::MAX) else {
            payload.clear();
            return false;
        };
        if payload.len() < HEADER_LEN {
            payload.clear();
            return false;
        }

        // The key id and the counter take the place of the fence, which the receiver knows.
        sending.counter += 1;
        payload[0] |= SEALED;
        payload[1..5].copy_from_slice(&sending.key_id.get().to_le_bytes());
        payload[5..9].copy_from_slice(&sending.counter.to_le_bytes());

        let (head, body) = payload.split_at_mut(HEAD_LEN);
        let aad = aad(head[0], to);
        let nonce = nonce(&sending.subkey.iv, sending.counter);
        let tag = self.crypto.seal(&sending.subkey.key, &nonce, &aad, body);
        payload.extend_from_slice(&tag);
        payload.extend_from_slice(sending.salt.bytes());

        self.stats.sealed += 1;
        true
    }

    /// Authenticates and decrypts a datagram in place. The replay window is checked before
    /// decryption, and advances only after the tag is verified (`docs/protocol.md` §2.9).
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the datagram is rejected, and counts it in the statistics.
    pub fn open(&mut self, now: Now, datagram: &mut [u8]) -> Result<Opened, Refusal> {
        let opened = self.try_open(now, datagram);
        match &opened {
            Ok(opened) if !opened.is_sealed() => self.stats.plain_in += 1,
            Ok(opened) => {
                self.stats.opened += 1;
                self.stats.unproven += u64::from(!opened.is_proven);
            }
            Err(Refusal::Plain) => self.stats.plain += 1,
            Err(Refusal::Malformed) => self.stats.malformed += 1,
            Err(Refusal::UnknownKey(_)) => self.stats.unknown_key += 1,
            Err(Refusal::Replayed) => self.stats.replayed += 1,
            Err(Refusal::Forged) => self.stats.forged += 1,
        }
        opened
    }

    /// Does the work of [`Seal::open`], except for counting the result.
    fn try_open(&mut self, now: Now, datagram: &mut [u8]) -> Result<Opened, Refusal> {
        if datagram.first().is_none_or(|first| first & SEALED == 0) {
            return self.open_plain(datagram);
        }
        if datagram.len() < OVERHEAD + HEADER_LEN {
            return Err(Refusal::Malformed);
        }

        // Read the fields that are not encrypted (docs/protocol.md §2.6). Counters start at 1.
        let key_id = KeyId::new(u32::from_le_bytes(field(datagram, 1)));
        let counter = u32::from_le_bytes(field(datagram, 5));
        let (datagram, salt) = datagram.split_at_mut(datagram.len() - SALT_LEN);
        let salt = Salt::new(field(salt, 0));
        if counter == 0 {
            return Err(Refusal::Malformed);
        }
        let entry = self.keyring.get(key_id).ok_or(Refusal::UnknownKey(key_id))?;

        // Refuse a repeated counter before decrypting. The session must not change yet, because the
        // datagram may be forged (§2.9).
        let known = self.sessions.find(&salt);
        if let Some(session) = &known {
            if session.key_id != key_id {
                return Err(Refusal::Malformed);
            }
            if !session.window.is_new(counter.into()) {
                return Err(Refusal::Replayed);
            }
        }

        // The key of an unknown session is derived from its salt.
        let fresh;
        let subkey = if let Some(session) = &known {
            &session.subkey
        } else {
            fresh = Subkey::new(&self.crypto, &entry.root, &salt);
            &fresh
        };
        let (head, body) = datagram.split_at_mut(HEAD_LEN);
        let aad = aad(head[0], self.local);
        if !self.crypto.open(&subkey.key, &nonce(&subkey.iv, counter), &aad, body) {
            return Err(Refusal::Forged);
        }

        // The tag is valid, so the sender's id, epoch and stamp are authentic.
        let sender = NodeId::new(u64::from_le_bytes(field(datagram, SENDER_AT)));
        let epoch = Epoch::new(u48(datagram, SENDER_AT + 8));
        let stamp =
            Timestamp::from_raw(u64::from_le_bytes(field(datagram, datagram::STAMP_AT.start)));
        let by = SealedBy { salt, key_id, counter, stamp, sender, epoch };

        // A datagram is proven if it cannot be a replay.
        let is_proven = if let Some(session) = known {
            // A session has one sender (§2.9).
            if session.sender != sender {
                return Err(Refusal::Malformed);
            }
            if !session.take(counter.into(), stamp) {
                return Err(Refusal::Replayed);
            }
            // The lookup marks the session as recently used.
            self.sessions.get(&salt).is_some()
        } else {
            self.begin_if_fresh(now, &by)
        };

        // Restore the version and fence at the front, as in the plain payload.
        datagram[0] &= !SEALED;
        datagram[1..HEAD_LEN].copy_from_slice(&self.fence.get().to_le_bytes());
        let len = datagram.len() - TAG_LEN;
        if is_proven {
            self.heard(&by);
        }
        Ok(Opened { len, by: Some(by), is_proven })
    }

    /// Begins the session of an authentic datagram with an unknown salt, if its stamp shows that it
    /// is no replay (docs/protocol.md §2.9). Returns `false` if it may be one.
    fn begin_if_fresh(&mut self, now: Now, by: &SealedBy) -> bool {
        let newest = self.runs.newest(by.sender, by.epoch);
        let Some(floor) = self.sessions.floor(by, newest, now.wall) else { return false };
        self.begin(by, floor);
        true
    }

    /// Accepts a plaintext datagram only in transitional mode (docs/protocol.md §2.10.2).
    fn open_plain(&self, datagram: &[u8]) -> Result<Opened, Refusal> {
        match self.mode {
            Mode::Required => Err(Refusal::Plain),
            Mode::Transitional => Ok(Opened { len: datagram.len(), by: None, is_proven: true }),
        }
    }

    /// Records what a datagram that is no replay shows about its sender: its key, its latest stamp,
    /// and that it encrypts.
    fn heard(&mut self, by: &SealedBy) {
        self.runs.heard(by);
        if self.mode == Mode::Transitional {
            self.peers.heard(by.sender, by.epoch);
        }
    }

    /// Trusts later datagrams of the session that `opened` belongs to. Call this when the datagram
    /// answers a ping that this node has just sent, which proves that it is not a replay.
    pub fn prove(&mut self, opened: &Opened) {
        let Some(by) = &opened.by else { return };
        if self.sessions.get(&by.salt).is_none() {
            self.begin(by, by.stamp);
        }
        self.heard(by);
    }

    /// Remembers a new session whose first datagram is `by`. Later datagrams of that session are
    /// refused unless their stamp is after `floor`.
    fn begin(&mut self, by: &SealedBy, floor: Timestamp) {
        let Some(entry) = self.keyring.get(by.key_id) else { return };
        let subkey = Subkey::new(&self.crypto, &entry.root, &by.salt);
        let mut session = Session::new(by.key_id, subkey, by.sender, floor);
        let _has_answered = session.take(by.counter.into(), by.stamp);
        self.sessions.insert(by.salt, Box::new(session));
    }

    /// Adds the key derived from `secret` to the keyring, and returns its id. Datagrams sealed with
    /// that key are accepted from now on.
    ///
    /// # Errors
    /// [`KeyError::Full`].
    pub fn install(&mut self, secret: &[u8; 32]) -> Result<KeyId, KeyError> {
        let entry = Self::entry(&self.crypto, &self.context, secret);
        let id = entry.id;
        self.keyring.install(entry)?;
        Ok(id)
    }

    /// Makes `id` the key in use, the default for sealing. Install it on every member first.
    ///
    /// # Errors
    /// [`KeyError::Unknown`].
    pub fn use_key(&mut self, id: KeyId) -> Result<(), KeyError> {
        self.keyring.use_key(id)
    }

    /// Removes key `id` and its sessions. Datagrams sealed with that key are refused from now on.
    ///
    /// # Errors
    /// [`KeyError::Unknown`], [`KeyError::InUse`].
    pub fn remove(&mut self, id: KeyId) -> Result<(), KeyError> {
        self.keyring.remove(id)?;
        self.sessions.remove_key(id);
        if let Some(sending) = &mut self.sending {
            sending.remove_key(id);
        }
        Ok(())
    }

    /// Returns the id of the key derived from `secret`, whether or not that key is installed.
    pub fn key_id(&self, secret: &[u8; 32]) -> KeyId {
        Self::entry(&self.crypto, &self.context, secret).id
    }

    /// Returns the id of the key that this node announces. The node seals with that key unless the
    /// receiver announces another.
    pub fn key_in_use(&self) -> KeyId {
        self.keyring.in_use().id
    }

    /// Returns the ids of all installed keys.
    pub fn keys(&self) -> Vec<KeyId> {
        self.keyring.ids().collect()
    }

    /// Returns the number of peers' sessions that are remembered for replay detection.
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// Returns the counters of sealed, opened and refused datagrams.
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// Returns the implementation of the cryptographic algorithms.
    pub fn crypto(&self) -> &C {
        &self.crypto
    }
}

impl<C: Cryptography> fmt::Debug for Seal<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key_in_use();
        f.debug_struct("Seal").field("key_in_use", &key).finish_non_exhaustive()
    }
}

/// Returns a datagram's nonce as in TLS 1.3: the session's `iv`, with `counter` XORed into its last
/// four bytes.
fn nonce(iv: &[u8; 12], counter: u32) -> [u8; 12] {
    let mut nonce = *iv;
    for (byte, counter) in nonce[8..].iter_mut().zip(counter.to_be_bytes()) {
        *byte ^= counter;
    }
    nonce
}

/// Returns the associated data that the tag also covers: the version and the receiver's id. The
/// other unencrypted fields need no cover, because they determine the key and the nonce.
fn aad(version: u8, to: NodeId) -> [u8; 9] {
    let mut aad = [version; 9];
    aad[1..].copy_from_slice(&to.get().to_le_bytes());
    aad
}

fn u48(bytes: &[u8], at: usize) -> u64 {
    let [a, b, c, d, e, f] = field(bytes, at);
    u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&bytes[at..at + N]);
    field
}
