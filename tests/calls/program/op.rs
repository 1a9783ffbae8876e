//! [`Op`]: one call, stream, message or flush, as its caller and its handler saw it.

use std::fmt;
use std::time::Duration;

use chinwag::Status;

/// The index of a node's host, or [`GUEST`].
pub(super) type Host = u32;
/// The index of a process in the record.
pub(super) type RunId = usize;
/// The index of an operation in the record.
pub(super) type OpId = usize;

pub(super) const NODES: Host = 3;
pub(super) const GUEST: Host = NODES;

/// Returns the id of the node or guest on `host`.
pub(super) fn id_of(host: Host) -> u64 {
    u64::from(host) + 1
}

/// A point in the record. Ticks order the points of one instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    pub(super) tick: u64,
    pub(super) time: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServiceName {
    Quick,
    Slow,
    Forward,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mailbox {
    Shared,
    OfSlow,
}

impl ServiceName {
    pub(super) const ALL: [Self; 3] = [Self::Quick, Self::Slow, Self::Forward];

    pub(super) fn mailbox(self) -> Mailbox {
        if self == Self::Slow { Mailbox::OfSlow } else { Mailbox::Shared }
    }
}

/// The one-way methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Letter {
    Note,
    LongNote,
    /// An interceptor refuses it.
    Banned,
    /// An interceptor refuses it, and its handler is long.
    LongBanned,
    /// It goes to the serial handler of the slow service.
    Job,
    /// Its handler sends a note to another node.
    Pass,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Call,
    /// A call whose handler waits until `hold` has passed, or its node leaves.
    Poll,
    /// A call whose handler calls another node.
    Relay,
    Download,
    Upload,
    /// A download with `hold` between its chunks, which ends when its server leaves.
    Subscription,
    Send(Letter),
    /// A message that is queued without a wait.
    OneWay(Letter),
    Flush(ServiceName),
}

impl Kind {
    pub(super) fn letter(self) -> Option<Letter> {
        match self {
            Self::Send(letter) | Self::OneWay(letter) => Some(letter),
            _ => None,
        }
    }

    pub(super) fn service(self) -> ServiceName {
        match (self, self.letter()) {
            (Self::Flush(service), _) => service,
            (Self::Relay, _) | (_, Some(Letter::Pass)) => ServiceName::Forward,
            (_, Some(Letter::Job)) => ServiceName::Slow,
            _ => ServiceName::Quick,
        }
    }

    pub(super) fn is_stream(self) -> bool {
        matches!(self, Self::Download | Self::Upload | Self::Subscription)
    }

    /// Whether it is a call, with or without streams.
    pub(super) fn is_call(self) -> bool {
        self.is_stream() || matches!(self, Self::Call | Self::Poll | Self::Relay)
    }
}

/// The timeout of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeout {
    Default,
    /// So short that it may pass at any time.
    Short(Duration),
    /// [`Timeout::LONG`], which outlasts every incident.
    Long,
    Never,
}

impl Timeout {
    pub(super) const DEFAULT: Duration = Duration::from_secs(5);
    pub(super) const LONG: Duration = Duration::from_mins(5);
}

/// What a caller asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    pub(super) kind: Kind,
    pub(super) to: Host,
    /// Bytes of the request.
    pub(super) len: usize,
    /// Bytes of the reply, or of each chunk.
    pub(super) part_len: usize,
    pub(super) chunks: usize,
    /// How long the handler waits.
    pub(super) hold: Duration,
    /// The host to which the handler forwards.
    pub(super) next: Host,
    /// How often a forwarded call or message is forwarded in all.
    pub(super) hops: u32,
}

impl Order {
    /// Returns a small order whose handler does not wait.
    pub(super) fn new(kind: Kind, to: Host) -> Self {
        Self { kind, to, len: 8, part_len: 0, chunks: 0, hold: Duration::ZERO, next: to, hops: 1 }
    }
}

/// Through which client an operation went.
#[derive(Clone, Copy, Debug)]
pub(super) struct Via {
    pub(super) run: RunId,
    /// When the client was made or cloned. It also identifies the client.
    pub(super) made: Moment,
    pub(super) timeout: Timeout,
    /// The operation whose handler made the client.
    pub(super) parent: Option<OpId>,
}

#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Ok,
    Failed(Status),
    /// Its task has dropped the future.
    Dropped,
    /// Its task or handler was dropped.
    Abandoned,
}

/// The first poll of a handler.
#[derive(Clone, Copy, Debug)]
pub(super) struct Begin {
    pub(super) at: Moment,
    pub(super) run: RunId,
    /// When the service instance had been removed, if it had.
    pub(super) removed: Option<Moment>,
}

#[derive(Clone, Debug)]
pub(super) struct Op {
    pub(super) id: OpId,
    pub(super) from: Host,
    pub(super) order: Order,
    pub(super) via: Via,
    pub(super) started: Moment,
    /// The tick before the last poll of its future.
    pub(super) last_poll: u64,
    pub(super) end: Option<(Moment, Outcome)>,
    pub(super) begins: Vec<Begin>,
    /// When the handler ended, and whether it ran to its end.
    pub(super) handler_end: Option<(Moment, bool)>,
}

impl Op {
    pub(super) fn ended(&self) -> Moment {
        self.end.as_ref().map_or(Moment { tick: u64::MAX, time: Duration::MAX }, |(at, _)| *at)
    }

    pub(super) fn is_ok(&self) -> bool {
        matches!(self.end, Some((_, Outcome::Ok)))
    }

    pub(super) fn failure(&self) -> Option<&Status> {
        match &self.end {
            Some((_, Outcome::Failed(status))) => Some(status),
            _ => None,
        }
    }

    /// Whether its future has ended, and its handler too if that has begun.
    pub(super) fn is_over(&self) -> bool {
        self.end.is_some() && (self.begins.is_empty() || self.handler_end.is_some())
    }

    pub(super) fn begun(&self) -> Option<Moment> {
        self.begins.first().map(|begin| begin.at)
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, from, order: Order { kind, to, len, part_len, chunks, .. }, via, .. } = self;
        write!(f, "#{id} {kind:?} from host {from} to {to}, {len} B, {chunks} x {part_len} B")?;
        via.parent.iter().try_for_each(|parent| write!(f, ", inside #{parent}"))?;
        write!(f, ", timeout {:?}, started {:.4?}", via.timeout, self.started.time)?;
        self.begins.iter().try_for_each(|begin| write!(f, ", begun {:.4?}", begin.at.time))?;
        match &self.end {
            None => write!(f, ", never ended"),
            Some((at, Outcome::Failed(status))) => {
                let ran = if status.may_have_run() { "may have run" } else { "never ran" };
                write!(f, ", failed {:.4?} ({ran}): {status}", at.time)
            }
            Some((at, outcome)) => write!(f, ", {outcome:?} {:.4?}", at.time),
        }
    }
}
