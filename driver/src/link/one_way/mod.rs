//! The queues of outgoing one-way messages, and their use of links (`docs/protocol.md` §5.6).

pub(crate) mod channels;
pub(crate) mod shared_channel;
pub(crate) mod tally;
