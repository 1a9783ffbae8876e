//! [`Item`]: a message or a gap, as a subscriber receives it.

use std::fmt;

use chinwag::NodeId;
use chinwag::messages::{Body, Received};

/// An item of a [`Subscription`](crate::Subscription) to messages of the type `T`.
pub enum Item<T: Body> {
    /// The next message of a publisher.
    Message {
        /// The publisher, which may be this node.
        from: NodeId,
        /// The message: a [`View`](chinwag::View) of it, unless it is raw or has a codec.
        body: Received<T>,
    },
    /// Messages of a publisher may be missing here. Its next message comes after this item.
    Gap {
        /// The publisher.
        from: NodeId,
        /// The cause of the loss. Consecutive losses form one gap, with the cause of the first.
        reason: GapReason,
    },
}

impl<T: Body<Received: fmt::Debug>> fmt::Debug for Item<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Message { from, body } => {
                f.debug_struct("Message").field("from", from).field("body", body).finish()
            }
            Self::Gap { from, reason } => {
                f.debug_struct("Gap").field("from", from).field("reason", reason).finish()
            }
        }
    }
}

/// The cause of an [`Item::Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GapReason {
    /// The stream from the member has broken or cannot be opened, the member has died, or it has
    /// dropped this node for being too slow. Another gap follows when the member is back, is known
    /// to have run meanwhile, can publish no more, or is forgotten.
    Disconnected,
    /// The publisher did not confirm the subscription in time, for example just after it joined.
    Late,
    /// The subscription's queue was full, because it was not read.
    Overflow,
    /// The member has published a type with another layout.
    OtherLayout,
    /// A message has the expected layout or codec, but cannot be decoded.
    Malformed,
}

impl fmt::Display for GapReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disconnected => "the stream from the publisher has broken",
            Self::Late => "the publisher has learned of the subscription late",
            Self::Overflow => "the subscription is read too slowly for its `queue_len_max`",
            Self::OtherLayout => "the published type has another layout than the subscribed one",
            Self::Malformed => "a message cannot be decoded as the subscribed type",
        })
    }
}
