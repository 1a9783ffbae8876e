//! The reasons why a connection ends, and the errors of its methods.

use alloc::string::String;
use core::fmt;

use super::status::Code;

/// The reason why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloseReason {
    /// The stream ended or was reset.
    Lost,
    /// The peer's first bytes are not chinwag's magic, so it speaks another protocol.
    NotChinwag,
    /// The two sides have no protocol version in common.
    Version {
        /// The lowest and highest protocol version of this node.
        ours: (u8, u8),
        /// The lowest and highest protocol version of the peer.
        theirs: (u8, u8),
    },
    /// The peer belongs to another cluster.
    ForeignCluster {
        /// The name of this node's cluster.
        ours: String,
        /// The name of the peer's cluster, from its hello; at most 255 bytes.
        theirs: String,
    },
    /// The peer archives messages in another rkyv format (endianness, pointer width, alignment).
    Format {
        /// This build's format byte (`docs/protocol.md` §5.1).
        ours: u8,
        /// The format that the peer uses.
        theirs: u8,
    },
    /// The peer's hello did not come in time.
    HelloTimeout,
    /// Nothing arrived within `keepalive_timeout` after a ping.
    KeepaliveTimeout,
    /// The peer violated the protocol. The text names the rule.
    Protocol(&'static str),
    /// The peer keeps sending frames that need a reply, and does not read the replies.
    Overrun,
    /// Membership declared the peer dead or restarted.
    PeerGone,
    /// The graceful close has completed: both sides sent `GoAway`, and every call ended.
    Drained,
    /// Calls were still open `drain_timeout` after a graceful close began.
    DrainTimeout,
    /// The peer's hello lacks a flag that this node needs (`docs/protocol.md` §5.1.4). Serving such
    /// a peer in part could lose data.
    TooOld,
    /// This side no longer trusts the peer, and the connection did not finish draining.
    PeerUntrusted(Distrust),
    /// The peer no longer trusts this side, and the connection did not finish draining.
    LocalUntrusted(Distrust),
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost => f.write_str("the connection was lost"),
            Self::NotChinwag => f.write_str(
                "the peer does not speak chinwag, or it encrypts and this node has no secret",
            ),
            Self::Version { ours, theirs } => write!(
                f,
                "no common version: this node speaks {} to {}, the peer {} to {}",
                ours.0, ours.1, theirs.0, theirs.1
            ),
            Self::ForeignCluster { ours, theirs } => {
                write!(f, "the peer is in cluster {theirs:?}, this node in {ours:?}")
            }
            Self::Format { ours, theirs } => {
                write!(
                    f,
                    "the peer archives in format {theirs:#04x}, this node in {ours:#04x}: build \
                     both with the same rkyv features (`unaligned`, `big_endian`, \
                     `pointer_width_16`, `pointer_width_64`), which \
                     `cargo tree -e features -i rkyv` lists"
                )
            }
            Self::HelloTimeout => f.write_str("the peer sent no hello in time"),
            Self::KeepaliveTimeout => f.write_str("the peer fell silent"),
            Self::Protocol(rule) => write!(f, "the peer broke the protocol: {rule}"),
            Self::Overrun => f.write_str("the peer floods and does not read"),
            Self::PeerGone => f.write_str("the peer is gone"),
            Self::Drained => f.write_str("drained after a go-away"),
            Self::DrainTimeout => f.write_str("not drained in time after a go-away"),
            Self::TooOld => f.write_str(
                "the peer runs a release that is too old to form a cluster with this one: upgrade \
                 it one release at a time, or stop all nodes and upgrade them together",
            ),
            Self::PeerUntrusted(why) => write!(f, "the peer is no longer trusted: {why}"),
            Self::LocalUntrusted(why) => write!(f, "the peer no longer trusts this node: {why}"),
        }
    }
}

/// The reason why one end of a connection no longer trusts the other (`docs/protocol.md` §5.9.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Distrust {
    /// The key of the connection was removed from the keyring.
    KeyRemoved,
    /// The certificate of the connection is revoked.
    Revoked,
    /// The certificate of the connection has expired.
    Expired,
    /// Another reason: a root was removed, or encryption or certificates are required.
    Other,
}

impl Distrust {
    pub(crate) const fn code(self) -> u16 {
        match self {
            Self::Other => 1,
            Self::KeyRemoved => 2,
            Self::Revoked => 3,
            Self::Expired => 4,
        }
    }

    pub(crate) const fn from_code(code: u16) -> Option<Self> {
        match code {
            0 => None,
            2 => Some(Self::KeyRemoved),
            3 => Some(Self::Revoked),
            4 => Some(Self::Expired),
            _ => Some(Self::Other),
        }
    }
}

impl fmt::Display for Distrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::KeyRemoved => "the key of the connection was removed",
            Self::Revoked => "the certificate of the connection is revoked",
            Self::Expired => "the certificate of the connection has expired",
            Self::Other => "what the connection was authenticated with is no longer accepted",
        })
    }
}

/// The reason why a call or a one-way message was not accepted. Nothing changed; nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// Too many calls, or too many bytes of one-way messages, wait for capacity.
    #[error("too many calls wait for the peer (`waiting_calls_max`, `waiting_len_max`)")]
    Full,
    /// The message is larger than the peer accepts (or, before its hello, than this side would), or
    /// has more than 16 attachments.
    #[error("the message has {len} bytes, and the peer accepts {len_max}")]
    TooLarge {
        /// Bytes of the message with its attachments.
        len: usize,
        /// Bytes of the largest message that is accepted.
        len_max: usize,
    },
    /// The headers are larger than the peer accepts (or, before its hello, than this side would).
    #[error("the headers have {len} bytes, and the peer accepts {len_max}")]
    HeadersTooLarge {
        /// Bytes of the headers.
        len: usize,
        /// Bytes of the largest header block that is accepted.
        len_max: usize,
    },
    /// The largest chunk that the call declares is larger than a message may be.
    #[error("chunks may have {len} bytes, and the peer accepts {len_max}")]
    ChunkTooLarge {
        /// Bytes of the largest chunk that the call declares.
        len: usize,
        /// Bytes of the largest message that is accepted.
        len_max: usize,
    },
    /// The service or method name is empty, or longer than 255 bytes.
    #[error("a service or method name has 1 to 255 bytes")]
    Name,
    /// The peer's table of method names is full.
    #[error("the peer's table of method names is full")]
    TooManyMethods,
    /// One side has begun to close the connection. Use another connection.
    #[error("the connection is going away")]
    GoingAway,
    /// The connection has ended.
    #[error("the connection has ended")]
    Closed,
}

impl RequestError {
    /// Returns the code with which the call fails.
    pub const fn code(self) -> Code {
        match self {
            Self::Full | Self::TooManyMethods => Code::Overloaded,
            Self::TooLarge { .. } | Self::HeadersTooLarge { .. } | Self::ChunkTooLarge { .. } => {
                Code::TooLarge
            }
            Self::Name => Code::UnknownMethod,
            Self::GoingAway | Self::Closed => Code::Unavailable,
        }
    }
}

/// The reason why a response was not sent as given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RespondError {
    /// The call is over: answered, cancelled, past its deadline, or the connection ended. Nothing
    /// changed.
    #[error("the call is over")]
    Ended,
    /// The answer or its headers are larger than the peer accepts. The call was answered with
    /// `TooLarge` instead.
    #[error("the answer is larger than the peer accepts")]
    TooLarge,
    /// The node has no memory left for queued responses, so this one was dropped. The call was
    /// answered with `Overloaded` instead (`docs/protocol.md` §5.7.4).
    #[error("too many answers wait to be sent")]
    Full,
}

/// The reason why gossip was not accepted. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GossipError {
    /// Too many bytes of gossip wait to be sent.
    #[error("too many bytes wait to be sent")]
    Full,
    /// The payload is larger than [`GOSSIP_LEN_MAX`](crate::rpc::config::GOSSIP_LEN_MAX).
    #[error("the gossip is too large for a frame")]
    TooLarge,
    /// The connection has ended.
    #[error("the connection has ended")]
    Closed,
}

/// The reason why a chunk was not accepted. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// The chunk has no credit, too many bytes wait to be sent, or the call's request is not sent
    /// yet. One [`Event::Sendable`](crate::rpc::Event::Sendable) follows when a retry may succeed.
    #[error("the peer has no room for more")]
    Blocked,
    /// Body and attachments exceed the call's chunk size limit or the peer's `message_len_max`, or
    /// there are more attachments than [`ATTACHMENTS_MAX`](crate::rpc::config::ATTACHMENTS_MAX).
    #[error("the chunk has {len} bytes, and at most {len_max} are accepted")]
    TooLarge {
        /// Bytes of the chunk with its attachments.
        len: usize,
        /// The lower of the two size limits, in bytes.
        len_max: usize,
    },
    /// The call is over.
    #[error("the call is over")]
    Ended,
    /// This side has finished its half of the stream, or the call's shape lets it send no chunks.
    #[error("this half of the stream is finished")]
    Finished,
}
