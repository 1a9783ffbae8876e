//! What happened in a run, one record an event: kept only if asked for, written as JSON lines,
//! drawn as a timeline.
//!
//! Nothing here knows what kind of world it was: the protocol level and the node level write the
//! same records. `sim/REFERENCE.md` shows the lines; [`RecordKind`] is their schema.

use std::collections::VecDeque;
use std::io::{self, Write};

use chinwag_core::membership::{Member, State};
use chinwag_core::wire::Reader;
use chinwag_core::wire::datagram::HEADER_LEN;
use serde::{Serialize, Serializer};

use super::frames::{Frame, words};
use super::short_digest;
use crate::base::clock::{HostClock, WALL_START};

/// Records kept at most, the last ones: about 200 MB. A minute of 50 busy nodes is a tenth of it.
pub const RECORDS_MAX: usize = 2_000_000;

/// One thing that happened.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Record {
    /// Nanoseconds of true time since the run began; in JSON `t`, in seconds.
    #[serde(rename = "t", serialize_with = "as_seconds")]
    pub at: u64,
    /// The node that it happened to, by index from 0; none for what happens to the network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// The kind of the record, with its details.
    #[serde(flatten)]
    pub what: RecordKind,
}

/// The transport that carries a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// A datagram.
    Datagram,
    /// A stretch of a stream.
    Stream,
}

/// What a node believes of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Belief {
    /// The member answers.
    Alive,
    /// Accused of being gone.
    Suspect,
    /// The member was declared dead.
    Dead,
    /// Gone in good order.
    Left,
}

/// Another name of [`RecordKind`].
#[doc(hidden)]
#[deprecated(note = "use `RecordKind`")]
pub type What = RecordKind;

/// The kinds of records; in JSON the name stands under `kind`, in lower case, and its fields beside
/// it.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RecordKind {
    /// The process of the node starts.
    Start {
        /// The epoch of the node's run.
        epoch: u64,
    },
    /// The process ends.
    Stop {
        /// `crash`, `left`, and the like.
        why: String,
    },
    /// The node sends a payload.
    Send {
        /// The index of the node that the payload was sent to.
        peer: u32,
        /// Numbers the payload within the run.
        id: u64,
        /// The transport that carries the payload.
        way: Way,
        /// The length of the payload, in bytes.
        len: u32,
        /// A digest of its bytes, so that two runs can be compared.
        digest: u32,
        /// What is in it, in few words.
        says: String,
        /// The RPC frames in a stretch of a stream.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        frames: Vec<Frame>,
    },
    /// A copy of the payload `id` reaches the process of the node; a second one is a duplicate.
    Arrive {
        /// The index of the sending node.
        peer: u32,
        /// The id of the payload, as in `Send`.
        id: u64,
    },
    /// The payload `id`, sent by the node, is lost.
    Drop {
        /// The index of the node that the payload was sent to.
        peer: u32,
        /// The id of the payload, as in `Send`.
        id: u64,
        /// `loss`, `partition`, `nobody` and the like.
        why: String,
    },
    /// What the node believes of another changes.
    View {
        /// The index of the member that the belief is about.
        peer: u32,
        /// The member's new state.
        state: Belief,
        /// The epoch of the member's run.
        epoch: u64,
        /// The incarnation of the member.
        incarnation: u32,
        /// Of one that is dead: the cause, and who saw it.
        #[serde(skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
    /// The node's own clock runs so from here on: its wall clock shows true time plus `ahead_ns`,
    /// and gains `drift_ppm`.
    Clock {
        /// Nanoseconds ahead of true time.
        ahead_ns: i64,
        /// Parts per million fast.
        drift_ppm: i64,
    },
    /// A fault begins.
    Begin {
        /// Numbers it within the run.
        fault: u32,
        /// The name of the fault's family.
        family: String,
        /// Whom it touches: the node, the senders, one side of a partition.
        from: Vec<u32>,
        /// Receivers, or the other side.
        to: Vec<u32>,
        /// A description of the fault.
        text: String,
    },
    /// The fault with this number ends.
    End {
        /// The number of the fault, as in `Begin`.
        fault: u32,
    },
    /// Something worth a line and a mark: a broadcast, a call, what a user's test notes.
    Note {
        /// The text of the note.
        text: String,
    },
    /// An invariant is violated; the run ends.
    Fail {
        /// The name of the oracle.
        oracle: String,
        /// A description of what the oracle found.
        detail: String,
    },
}

impl RecordKind {
    /// Returns the sending of a datagram, or of a payload of membership on a stream.
    pub(crate) fn send(peer: u32, id: u64, way: Way, bytes: &[u8]) -> Self {
        let (len, digest) = (u32::try_from(bytes.len()).unwrap_or(u32::MAX), short_digest(bytes));
        Self::Send { peer, id, way, len, digest, says: says(bytes), frames: Vec::new() }
    }

    /// Returns the sending of a stretch of a connection, in which these frames are.
    pub(crate) fn write(peer: u32, id: u64, bytes: &[u8], frames: Vec<Frame>) -> Self {
        let (len, digest) = (u32::try_from(bytes.len()).unwrap_or(u32::MAX), short_digest(bytes));
        Self::Send { peer, id, way: Way::Stream, len, digest, says: words(&frames), frames }
    }

    pub(crate) fn lost(peer: u32, id: u64, why: &str) -> Self {
        Self::Drop { peer, id, why: why.into() }
    }

    pub(crate) fn view(peer: u32, member: &Member) -> Self {
        let state = match member.state {
            State::Alive => Belief::Alive,
            State::Suspect => Belief::Suspect,
            State::Dead => Belief::Dead,
            State::Left => Belief::Left,
        };
        let (epoch, incarnation) = (member.epoch.get(), member.incarnation.get());
        let why = member.death.as_ref().map(ToString::to_string);
        Self::View { peer, state, epoch, incarnation, why }
    }

    /// Returns how `clock` runs from the true nanosecond `at` on.
    pub(crate) fn clock(clock: &HostClock, at: u64) -> Self {
        let wall = clock.read(at).wall.as_nanos();
        let ahead = i128::from(wall) - i128::from(WALL_START.as_nanos()) - i128::from(at);
        let ahead_ns = i64::try_from(ahead).unwrap_or(i64::MAX);
        Self::Clock { ahead_ns, drift_ppm: clock.drift_ppm() }
    }

    /// Returns the beginning of the fault with this number, which touches these two sides.
    pub(crate) fn begin(
        number: usize,
        family: &str,
        sides: (Vec<u32>, Vec<u32>),
        text: String,
    ) -> Self {
        let (fault, (from, to)) = (u32::try_from(number).unwrap_or(u32::MAX), sides);
        Self::Begin { fault, family: family.into(), from, to, text }
    }

    pub(crate) fn end(number: usize) -> Self {
        Self::End { fault: u32::try_from(number).unwrap_or(u32::MAX) }
    }
}

fn as_seconds<S: Serializer>(at: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(std::time::Duration::from_nanos(*at).as_secs_f64())
}

/// Keeps records, if it is asked to.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    is_on: bool,
    records: VecDeque<Record>,
}

impl Trace {
    /// Keeps records if `is_on`; else costs one branch a record.
    pub const fn new(is_on: bool) -> Self {
        Self { is_on, records: VecDeque::new() }
    }

    /// Whether records are kept.
    pub const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Adds a record at true nanosecond `at`; `what` is only asked if records are kept.
    #[inline]
    pub fn record(
        &mut self,
        at: u64,
        node: impl Into<Option<u32>>,
        what: impl FnOnce() -> RecordKind,
    ) {
        if self.is_on {
            self.add(Record { at, node: node.into(), what: what() });
        }
    }

    /// Another name of [`Trace::record`].
    #[deprecated(note = "use `record`")]
    pub fn tell(
        &mut self,
        at: u64,
        node: impl Into<Option<u32>>,
        what: impl FnOnce() -> RecordKind,
    ) {
        self.record(at, node, what);
    }

    #[cold]
    fn add(&mut self, record: Record) {
        if self.records.len() == RECORDS_MAX {
            self.records.pop_front();
        }
        self.records.push_back(record);
    }

    /// What was kept, in the order in which it happened.
    pub fn into_records(self) -> Vec<Record> {
        self.records.into()
    }
}

/// Writes records as JSON lines.
///
/// # Errors
/// Those of `out`.
pub fn write_lines(records: &[Record], out: &mut impl Write) -> io::Result<()> {
    for record in records {
        serde_json::to_writer(&mut *out, record)?;
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// The messages of a payload by name (`docs/protocol.md` §2.3): the first by itself, claims
/// counted.
pub(crate) fn says(bytes: &[u8]) -> String {
    const NAMES: [&str; 16] = [
        "ping",
        "ping-req",
        "ack",
        "nack",
        "claim",
        "broadcast",
        "payload",
        "sync",
        "chunk",
        "busy",
        "leave",
        "conflict",
        "vote",
        "unreached",
        "finer",
        "ack",
    ];
    const CLAIM: usize = 5;
    let mut reader = Reader::new(bytes.get(HEADER_LEN..).unwrap_or_default());
    let (mut said, mut claims) = (Vec::new(), 0);
    while let (Some(kind), Some(_)) = (reader.u8(), reader.slice()) {
        let kind = usize::from(kind);
        match NAMES.get(kind.wrapping_sub(1)) {
            Some(_) if kind == CLAIM => claims += 1,
            name => said.push(name.copied().unwrap_or("?")),
        }
    }
    let claims = match claims {
        0 => None,
        1 => Some("1 claim".to_owned()),
        count => Some(format!("{count} claims")),
    };
    said.into_iter().map(str::to_owned).chain(claims).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_an_object_with_time_node_and_kind() {
        let records = [
            Record {
                at: 1_500_000_250,
                node: Some(2),
                what: RecordKind::Arrive { peer: 0, id: 7 },
            },
            Record { at: 2_000_000_000, node: None, what: RecordKind::End { fault: 3 } },
            Record {
                at: 3_000_000_000,
                node: Some(1),
                what: RecordKind::View {
                    peer: 0,
                    state: Belief::Suspect,
                    epoch: 5,
                    incarnation: 1,
                    why: None,
                },
            },
        ];
        let mut out = Vec::new();
        write_lines(&records, &mut out).expect("a vector takes all");
        let expected = concat!(
            r#"{"t":1.50000025,"node":2,"kind":"arrive","peer":0,"id":7}"#,
            "\n",
            r#"{"t":2.0,"kind":"end","fault":3}"#,
            "\n",
            r#"{"t":3.0,"node":1,"kind":"view","peer":0,"state":"suspect","#,
            r#""epoch":5,"incarnation":1}"#,
            "\n",
        );
        assert_eq!(String::from_utf8(out).expect("JSON is text"), expected);
    }

    #[test]
    fn nothing_is_kept_nor_asked_for_when_off() {
        let mut trace = Trace::new(false);
        trace.record(1, 0, || unreachable!("not asked"));
        assert!(trace.into_records().is_empty());
        let mut trace = Trace::new(true);
        trace.record(1, None, || RecordKind::Note { text: "kept".into() });
        assert_eq!(trace.into_records().len(), 1);
    }
}
