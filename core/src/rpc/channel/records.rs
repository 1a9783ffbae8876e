//! [`Records`]: the state that a receiver keeps for each sender, to detect duplicate messages
//! (`docs/protocol.md` §5.6.4).

use alloc::collections::BTreeMap;

use crate::rng::mix;
use crate::rpc::types::config::Config;
use crate::rpc::wire::numbered::{MailboxId, Origin, Token};

/// The byte limit on the records of disconnected senders. It is enough for about 13,000 senders.
const IDLE_LEN_MAX: usize = 16 * 1024 * 1024;
/// The estimated bytes of the duplicate-detection record of one sender. Each of its channels adds
/// `CHANNEL_LEN`.
const RECORD_LEN: usize = 256;
const CHANNEL_LEN: usize = 1_024;

/// A receiver's state for each sender of one-way messages, with one `T` per channel. A `T` holds
/// the channel's [`Intake`](super::Intake) and its queued messages.
#[derive(Debug)]
pub struct Records<T> {
    records: BTreeMap<Origin, Record<T>>,
    /// The senders without a connection, longest idle first. `idle_len` is the bytes of their
    /// records.
    idle: BTreeMap<u64, Origin>,
    idle_len: usize,
    /// A counter that rises when a sender becomes idle. It yields the keys that order `idle`.
    serial: u64,
    /// The number of records removed because of `IDLE_LEN_MAX`.
    evictions: u64,
    seed: u64,
    channels_max: usize,
}

#[derive(Debug)]
struct Record<T> {
    token: Token,
    connections: usize,
    /// The record's key in `idle`, while its sender has no connection.
    idle_since: u64,
    channels: BTreeMap<MailboxId, T>,
}

impl<T> Records<T> {
    /// Returns an empty table. Tokens are derived from `seed`, which must differ after a restart.
    pub fn new(config: &Config, seed: u64) -> Self {
        Self {
            records: BTreeMap::new(),
            idle: BTreeMap::new(),
            idle_len: 0,
            serial: 0,
            evictions: 0,
            seed,
            channels_max: config.methods_max.into(),
        }
    }

    /// Registers a new connection from the sender `origin`, creating its record if needed. Returns
    /// the record's token.
    pub fn connect(&mut self, origin: Origin) -> Token {
        let token = self.new_token(origin);
        let record = self.records.entry(origin).or_insert_with(|| Record {
            token,
            connections: 0,
            idle_since: 0,
            channels: BTreeMap::new(),
        });
        if self.idle.remove(&record.idle_since).is_some() {
            self.idle_len -= record.len();
        }
        record.connections += 1;
        record.token
    }

    /// Returns the sender's channel to `mailbox`, creating it with `make` if needed. Returns `None`
    /// if the sender is not connected, or already has `methods_max` other channels.
    pub fn channel(
        &mut self,
        origin: Origin,
        mailbox: MailboxId,
        make: impl FnOnce() -> T,
    ) -> Option<&mut T> {
        let record = self.records.get_mut(&origin).filter(|record| record.connections > 0)?;
        if record.channels.len() < self.channels_max {
            Some(record.channels.entry(mailbox).or_insert_with(make))
        } else {
            record.channels.get_mut(&mailbox)
        }
    }

    /// Returns the channels of the sender `origin`, who need not be connected.
    pub(crate) fn channels(&mut self, origin: Origin) -> Option<&mut BTreeMap<MailboxId, T>> {
        Some(&mut self.records.get_mut(&origin)?.channels)
    }

    /// Unregisters a connection from the sender `origin`. If the records of disconnected senders
    /// exceed their limit, removes the oldest, except those with a channel for which `has_waiting`
    /// is true.
    ///
    /// A sender without channels leaves no record, if a new record would have the same token. The
    /// token must not change, because the sender's first messages may have been on their way.
    pub fn disconnect(&mut self, origin: Origin, has_waiting: impl Fn(&T) -> bool) {
        let new_token = self.new_token(origin);
        let Some(record) = self.records.get_mut(&origin) else { return };
        if record.connections == 0 {
            return;
        }

        record.connections -= 1;
        if record.connections == 0 {
            let can_be_recreated = record.channels.is_empty() && record.token == new_token;
            if can_be_recreated {
                self.records.remove(&origin);
            } else {
                self.serial += 1;
                record.idle_since = self.serial;
                self.idle.insert(self.serial, origin);
                self.idle_len += record.len();
            }
        }

        self.evict_idle(has_waiting);
    }

    /// Removes the records of disconnected senders, longest idle first, until the rest are within
    /// `IDLE_LEN_MAX`. A record with waiting messages stays, because they have yet to be handled.
    fn evict_idle(&mut self, has_waiting: impl Fn(&T) -> bool) {
        let mut from = 0;
        while self.idle_len > IDLE_LEN_MAX
            && let Some((&since, &origin)) = self.idle.range(from..).next()
        {
            from = since + 1;
            if !self.records[&origin].channels.values().any(&has_waiting) {
                self.evictions += 1;
                self.idle.remove(&since);
                self.idle_len -= self.records.remove(&origin).map_or(0, |record| record.len());
            }
        }
    }

    /// Returns the token that identifies a new record of the sender `origin`. The token depends on
    /// the count of evicted records. So a sender whose record was evicted gets a different token,
    /// and can tell that its message numbers were forgotten.
    fn new_token(&self, origin: Origin) -> Token {
        let words = [origin.id.get(), origin.nonce, origin.to.get(), self.evictions];
        Token(words.into_iter().fold(self.seed, |hash, word| mix(mix(hash) ^ word)))
    }
}

impl<T> Record<T> {
    fn len(&self) -> usize {
        RECORD_LEN + self.channels.len() * CHANNEL_LEN
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Epoch, NodeId};

    fn origin(id: u64) -> Origin {
        Origin { id: NodeId::new(id), nonce: 1, to: Epoch::new(1) }
    }

    /// Connects and disconnects sender `id`, and returns the token that it got.
    fn visit(records: &mut Records<()>, id: u64, sends: bool) -> Token {
        let token = records.connect(origin(id));
        if sends {
            records.channel(origin(id), MailboxId::SHARED, || ()).expect("it is connected");
        }
        records.disconnect(origin(id), |()| false);
        token
    }

    /// §5.6.4.
    #[test]
    fn a_peer_without_channels_leaves_no_record_and_keeps_its_token() {
        let mut records = Records::new(&Config::default(), 0);
        let token = visit(&mut records, 0, false);
        (1..4_000).for_each(|id| _ = visit(&mut records, id, false));
        assert_eq!((records.records.len(), records.idle.len(), records.idle_len), (0, 0, 0));
        assert_eq!(visit(&mut records, 0, true), token);
        assert_eq!(records.records.len(), 1, "its numbers are kept");
    }

    /// §5.6.4.
    #[test]
    fn evictions_during_a_connection_do_not_change_its_token() {
        let mut records = Records::new(&Config::default(), 0);
        let token = records.connect(origin(0));
        (1..14_000).for_each(|id| _ = visit(&mut records, id, true));
        assert!(records.evictions > 0);
        records.disconnect(origin(0), |()| false);
        assert_eq!(visit(&mut records, 0, false), token);
    }
}
