//! The queues of outgoing one-way messages, and their use of links (`docs/protocol.md` §5.6).

pub(crate) mod channels;
pub(crate) mod delivery_record;
pub(crate) mod shared_channel;
