//! [`Loss`]: why a one-way message may be lost (`docs/protocol.md` §5.6).

use core::fmt;

/// The reason why the handler of an accepted one-way message may never have started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// The message exceeds a limit in the peer's hello.
    Unfit,
    /// The peer dropped or refused the message.
    Dropped,
    /// The connection ended.
    Closed,
    /// The peer was declared dead, has left, or has restarted.
    Gone,
    /// The peer has forgotten which messages it received, so resending could deliver them twice.
    Forgotten,
    /// The sender has shut down.
    ShutDown,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unfit => {
                "it is beyond the receiver's `message_len_max`, `headers_len_max` or `methods_max`"
            }
            Self::Dropped => {
                "the receiver refused it: its method is missing, is closed to guests, has another \
                 layout or needs an unmet condition, or an interceptor objected"
            }
            Self::Gone => "the receiver died, left or restarted",
            Self::Forgotten => "the receiver forgot this sender while they had no connection",
            Self::ShutDown => "this node shut down before a `flush` or a `leave` had finished",
            Self::Closed => "the connection ended",
        })
    }
}
