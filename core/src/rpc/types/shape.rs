//! [`Shape`]: the directions in which a call streams.

/// Who sends chunks beside the request and the response.
/// Without a direction the call is unary (`docs/protocol.md` §5.11.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Shape {
    /// The caller sends chunks to the handler.
    pub streams_in: bool,
    /// The handler sends chunks to the caller.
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

    /// Whether chunks go either way.
    pub const fn is_streaming(self) -> bool {
        self.streams_in || self.streams_out
    }
}
