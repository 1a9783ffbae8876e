//! [`Status`]: the error with which a call fails (`docs/protocol.md` §5.5).

use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use core::fmt;

use super::config::STATUS_MESSAGE_LEN_MAX;
use super::headers::Headers;

/// The message of [`Status::untaken`], for a response that was dropped because responses that the
/// application has not taken fill the node's memory.
pub(crate) const UNTAKEN: &str =
    "the answer was dropped: answers that nobody has taken fill this node (`held_max`)";

/// The kind of a call's failure, for programs to match on. The numbers on the wire are in
/// `docs/protocol.md` §5.5.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Code {
    /// The handler ran and answered with an error of its own.
    AppError,
    /// The peer currently has no service of that name.
    UnknownService,
    /// The service has no method of that name.
    UnknownMethod,
    /// The method exists with another layout of request or reply.
    SchemaMismatch,
    /// The deadline passed.
    DeadlineExceeded,
    /// The caller cancelled.
    Cancelled,
    /// A limit on calls or queues was reached. A later retry may succeed.
    Overloaded,
    /// The request, its headers, or the reply exceeds the size limit of its receiver.
    TooLarge,
    /// Membership declared the peer dead or restarted.
    PeerGone,
    /// The peer does not take calls (it is going away), or the connection ended before the request
    /// left.
    Unavailable,
    /// The connection ended while the call was open: it may have run.
    ConnectionLost,
    /// The handler or the driver failed without producing an answer, for example by a panic.
    Internal,
    /// The caller may not make this call: the method is closed to a guest's certificate, or an
    /// interceptor has refused the caller. No client retries it, and it moves no key.
    PermissionDenied,
    /// A code that this version does not know, with its number on the wire.
    Other(u16),
}

impl Code {
    /// Returns the code's number on the wire, where 0 is reserved for success.
    pub const fn get(self) -> u16 {
        match self {
            Self::AppError => 1,
            Self::UnknownService => 2,
            Self::UnknownMethod => 3,
            Self::SchemaMismatch => 4,
            Self::DeadlineExceeded => 5,
            Self::Cancelled => 6,
            Self::Overloaded => 7,
            Self::TooLarge => 8,
            Self::PeerGone => 9,
            Self::Unavailable => 10,
            Self::ConnectionLost => 11,
            Self::Internal => 12,
            Self::PermissionDenied => 13,
            Self::Other(code) => code,
        }
    }

    /// Returns the code for a number on the wire. An unknown number becomes `Other`.
    pub const fn from_raw(raw: u16) -> Self {
        match raw {
            1 => Self::AppError,
            2 => Self::UnknownService,
            3 => Self::UnknownMethod,
            4 => Self::SchemaMismatch,
            5 => Self::DeadlineExceeded,
            6 => Self::Cancelled,
            7 => Self::Overloaded,
            8 => Self::TooLarge,
            9 => Self::PeerGone,
            10 => Self::Unavailable,
            11 => Self::ConnectionLost,
            12 => Self::Internal,
            13 => Self::PermissionDenied,
            other => Self::Other(other),
        }
    }

    /// Returns whether this code implies that no handler ran, because a dispatcher sends it instead
    /// of calling one.
    const fn says_never_ran(self) -> bool {
        matches!(
            self,
            Self::UnknownService
                | Self::UnknownMethod
                | Self::SchemaMismatch
                | Self::Unavailable
                | Self::PermissionDenied
        )
    }
}

/// The progress that a call made before it failed, which decides whether a retry is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// A `u32` fills the space that would be padding, so that a `Result` is moved in whole words.
#[repr(u32)]
enum Reach {
    NeverSent,
    NeverRan,
    MayHaveRun,
}

/// The failure of a call: a [`Code`], a short message for humans, and how far the call got.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The kind of failure.
    pub code: Code,
    /// A description for humans. At most 1,024 bytes are sent: a longer one is cut, and ends with
    /// its original length.
    pub message: String,
    reach: Reach,
    headers: Headers,
}

impl Status {
    /// Returns a status for a handler or a dispatcher to answer with. `code` determines
    /// [`Status::may_have_run`]. If a handler answers with it, its caller always sees that the call
    /// may have run.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        let reach = if code.says_never_ran() { Reach::NeverRan } else { Reach::MayHaveRun };
        Self::reaching(reach, code, message.into())
    }

    /// Returns a status for a request that no handler has seen or will see, and that is safe to
    /// retry.
    pub fn never_ran(code: Code, message: impl Into<String>) -> Self {
        Self::reaching(Reach::NeverRan, code, message.into())
    }

    /// Returns a status for a request of which no byte left this node.
    pub fn unsent(code: Code, message: impl Into<String>) -> Self {
        Self::reaching(Reach::NeverSent, code, message.into())
    }

    /// Returns the status of a call whose response was dropped on arrival, because earlier
    /// responses that were not taken fill the node's memory (`docs/protocol.md` §5.12.7).
    pub fn untaken() -> Self {
        Self::new(Code::Overloaded, UNTAKEN)
    }

    const fn reaching(reach: Reach, code: Code, message: String) -> Self {
        Self { code, message, reach, headers: Headers::new() }
    }

    /// Returns this status marked as "may have run", regardless of its code. Use it once a handler
    /// has started, also if the status comes from a nested call.
    #[must_use]
    pub fn having_run(self) -> Self {
        Self { reach: Reach::MayHaveRun, ..self }
    }

    /// Returns this status with `headers`, the headers of the failed response.
    #[must_use]
    pub fn with_headers(self, headers: Headers) -> Self {
        Self { headers, ..self }
    }

    /// Returns the headers of the failed response, for the caller to read. A handler that answers
    /// with this status forwards only the [errors](crate::rpc::AppError) among them, beside the
    /// headers set on its context.
    pub const fn headers(&self) -> &Headers {
        &self.headers
    }

    /// Returns whether no byte of the request left this node.
    pub const fn never_sent(&self) -> bool {
        matches!(self.reach, Reach::NeverSent)
    }

    /// Returns whether a handler may have run, wholly or in part. `false` is certain, so a retry
    /// cannot run the call twice.
    ///
    /// | code | may have run |
    /// |---|---|
    /// | `AppError`, `Cancelled`, `Internal` | yes |
    /// | `UnknownService`, `UnknownMethod`, `SchemaMismatch`, `PermissionDenied` | no |
    /// | `Overloaded` | if the answer was dropped, or an earlier attempt may have run |
    /// | `Unavailable` | if an earlier attempt may have run, or a subscription has ended |
    /// | `DeadlineExceeded`, `PeerGone` | unless [`never_sent`](Self::never_sent) |
    /// | `ConnectionLost` | if the whole request was sent |
    /// | `TooLarge` | if the answer or a stream's chunk was too large |
    ///
    /// These are the usual cases, so do not infer the result from the code. For example, if a
    /// handler returns the failure of a nested call, the result is `true` for every code.
    pub const fn may_have_run(&self) -> bool {
        matches!(self.reach, Reach::MayHaveRun)
    }

    /// Returns the message to send, cut to [`STATUS_MESSAGE_LEN_MAX`] bytes. A cut message ends
    /// with its original length (`docs/protocol.md` §5.5.2).
    pub(crate) fn wire_message(&self) -> Cow<'_, str> {
        if self.message.len() <= STATUS_MESSAGE_LEN_MAX {
            return Cow::Borrowed(&self.message);
        }
        let cut = format!("… (cut, {} bytes in all)", self.message.len());
        let kept = clip(&self.message, STATUS_MESSAGE_LEN_MAX - cut.len());
        Cow::Owned(format!("{kept}{cut}"))
    }

    /// Builds a status from the fields of a `Response` frame (§5.5). A message that is too long or
    /// not UTF-8 is repaired, not refused, because only the code matters.
    pub(crate) fn decode(code: u16, never_ran: bool, message: &[u8]) -> Self {
        let message = message.get(..STATUS_MESSAGE_LEN_MAX).unwrap_or(message);
        let reach = if never_ran { Reach::NeverRan } else { Reach::MayHaveRun };
        Self::reaching(reach, Code::from_raw(code), String::from_utf8_lossy(message).into_owned())
    }
}

/// Returns the longest prefix of `text` that has at most `len` bytes and ends between characters.
pub(crate) fn clip(text: &str, len: usize) -> &str {
    let mut end = len.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

#[cfg(feature = "serde")]
impl serde::Serialize for Code {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// Prints the code's name, with the number if this version does not know the code.
impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Prints the same text as `Display`, because a `main` that returns an error prints it with
/// `Debug`.
impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.code)?;
        if self.message.is_empty() { Ok(()) } else { write!(f, ": {}", self.message) }
    }
}

impl core::error::Error for Status {}
