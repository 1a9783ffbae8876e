//! How an [`Endpoint`](super::Endpoint) holds its seal and its table.

use crate::membership::{Event, Member};
use crate::seal::{Cryptography, KEY_ID_KEY, Seal, TAG_LEN};

/// A way to reach a part of an endpoint. Every value is one for itself. A driver with threads
/// implements it for a lock of its own, so that calls and handshakes never wait for membership.
pub trait Access<T> {
    /// Runs `work` on the part. The endpoint never nests two of these.
    fn with<R>(&mut self, work: impl FnOnce(&mut T) -> R) -> R;
}

impl<T> Access<T> for T {
    fn with<R>(&mut self, work: impl FnOnce(&mut T) -> R) -> R {
        work(self)
    }
}

/// The cipher of an endpoint that does not encrypt. There is no value of it.
#[derive(Clone, Copy, Debug)]
pub enum NoCipher {}

impl Cryptography for NoCipher {
    type Root = Self;
    type Key = Self;

    fn extract(&self, _: &[u8], _: &[u8]) -> Self {
        *self
    }

    fn expand(&self, _: &Self, _: &[&[u8]], _: &mut [u8]) {}

    fn key(&self, _: &Self, _: &[&[u8]]) -> Self {
        *self
    }

    fn seal(&self, _: &Self, _: &[u8; 12], _: &[u8], _: &mut [u8]) -> [u8; TAG_LEN] {
        match *self {}
    }

    fn open(&self, _: &Self, _: &[u8; 12], _: &[u8], _: &mut [u8]) -> bool {
        match *self {}
    }

    fn hash(&self, _: &[&[u8]]) -> [u8; 32] {
        match *self {}
    }
}

impl Event {
    /// Returns the run that membership holds after this event, if it names a live one. A claim that
    /// has a node suspected, or that clears it, may be of another run than the one before.
    pub fn live_member(&self) -> Option<&Member> {
        use Event::{Joined, Recovered, Suspected, Updated};
        let (Joined(it) | Updated(it) | Suspected(it) | Recovered(it)) = self else { return None };
        Some(it)
    }
}

impl<C: Cryptography> Seal<C> {
    /// Follows an event of membership: who is a member, and which key each one announces.
    pub fn handle_event(&mut self, event: &Event) {
        if let Some(Member { id, epoch, metadata, .. }) = event.live_member() {
            let key = metadata.get(KEY_ID_KEY).and_then(|key| key.parse().ok());
            self.handle_member(*id, *epoch, key);
        } else if let Event::Died(member) | Event::Left(member) = event {
            self.handle_gone(member.id);
        }
    }
}
