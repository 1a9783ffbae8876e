//! How an [`Endpoint`](super::Endpoint) holds its seal and its table.

use crate::membership::{Event, Member};
use crate::seal::{Cryptography, KEY_ID_KEY, Seal, TAG_LEN};

/// Mutable access to a part of an endpoint (the seal or the table). Every type implements it for
/// itself. A threaded driver implements it for its own lock, so that calls and handshakes never
/// wait for membership.
pub trait Access<T> {
    /// Runs `work` on the part and returns its result. The endpoint never nests these calls.
    fn with<R>(&mut self, work: impl FnOnce(&mut T) -> R) -> R;
}

impl<T> Access<T> for T {
    fn with<R>(&mut self, work: impl FnOnce(&mut T) -> R) -> R {
        work(self)
    }
}

/// The cipher type of an endpoint that does not encrypt. It has no values.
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
    /// Returns the member that this event is about, if the event leaves it alive or suspect. Even
    /// `Suspected` and `Recovered` may name a different run (process lifetime) than earlier events.
    pub fn live_member(&self) -> Option<&Member> {
        use Event::{Joined, Recovered, Suspected, Updated};
        match self {
            Joined(member) | Updated(member) | Suspected(member) | Recovered(member) => {
                Some(member)
            }
            _ => None,
        }
    }
}

impl<C: Cryptography> Seal<C> {
    /// Updates the seal's record of members and their announced keys from a membership event.
    pub fn handle_event(&mut self, event: &Event) {
        if let Some(Member { id, epoch, metadata, .. }) = event.live_member() {
            let key = metadata.get(KEY_ID_KEY).and_then(|key| key.parse().ok());
            self.handle_member(*id, *epoch, key);
        } else if let Event::Died(member) | Event::Left(member) = event {
            self.handle_gone(member.id);
        }
    }
}
