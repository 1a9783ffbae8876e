//! The counters of a connection.

/// Counters of one connection since it was created. They never decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Stats {
    /// Bytes received, hello and padding included.
    pub bytes_in: u64,
    /// Bytes returned by `poll_transmit`.
    pub bytes_out: u64,
    /// Frames received whole and understood.
    pub frames_in: u64,
    /// Frames queued to be sent.
    pub frames_out: u64,
    /// The number of calls started by this side.
    pub calls_out: u64,
    /// Calls started by this side that have ended, for any reason.
    pub calls_out_ended: u64,
    /// Calls of the peer that became a `Request` event.
    pub calls_in: u64,
    /// Calls of the peer that were refused without a `Request` event, because of a limit, a
    /// deadline or a go-away.
    pub refused: u64,
    /// Responses received for calls that had ended or never existed.
    pub late_replies: u64,
    /// Cancels received for calls that had ended or never existed.
    pub late_cancels: u64,
    /// Chunks and end-of-stream frames received.
    pub chunks_in: u64,
    /// Chunks and end-of-stream frames queued for sending.
    pub chunks_out: u64,
    /// Chunks, end-of-stream frames and credit grants received for calls that had ended or never
    /// existed.
    pub late_chunks: u64,
    /// Responses dropped on arrival, because the node had no memory left for them.
    pub answers_dropped: u64,
    /// One-way messages of the peer that were dropped without a `OneWay` event.
    pub one_way_dropped: u64,
    /// Gossip frames dropped: too large, the event queue was full, the peer was shut out, or the
    /// connection went away before the peer's hello.
    pub gossip_dropped: u64,
    /// Frames of unknown kinds that were skipped.
    pub unknown_frames: u64,
    /// Pings not answered because an earlier pong was still unsent.
    pub pings_merged: u64,
    /// Received timestamps that the clock refused as too far ahead.
    pub stamps_refused: u64,
}
