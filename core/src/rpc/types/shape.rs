//! [`Shape`]: the directions in which a call streams.

/// The directions in which a call streams chunks, in addition to its request and response. A call
/// with neither is unary (`docs/protocol.md` §5.11.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Shape {
    /// Whether the caller sends chunks to the handler.
    pub streams_in: bool,
    /// Whether the handler sends chunks to the caller.
    pub streams_out: bool,
}

impl Shape {
    /// One request, one response.
    pub const UNARY: Self = Self { streams_in: false, streams_out: false };
    /// Chunks from the caller, then one response.
    pub const CLIENT_STREAMING: Self = Self { streams_in: true, streams_out: false };
    /// Chunks from the handler, then the response.
    pub const SERVER_STREAMING: Self = Self { streams_in: false, streams_out: true };
    /// The shape of a call that carries chunks in both directions.
    pub const BIDIRECTIONAL: Self = Self { streams_in: true, streams_out: true };

    /// Returns whether the call has chunks in at least one direction.
    pub const fn is_streaming(self) -> bool {
        self.streams_in || self.streams_out
    }
}
