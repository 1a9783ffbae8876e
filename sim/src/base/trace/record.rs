//! The trace of a simulated run, with one record per event. Records are kept only on request, and
//! can be written as JSON lines or drawn as a timeline.
//!
//! The protocol level and the node level write the same records. `sim/REFERENCE.md` describes the
//! lines, and [`RecordKind`] is their schema.

use std::collections::VecDeque;
use std::io::{self, Write};

use chinwag_core::__driver::wire::Reader;
use chinwag_core::__driver::wire::datagram::HEADER_LEN;
use chinwag_core::membership::{Member, State};
use serde::{Serialize, Serializer};

use super::frames::{Frame, words};
use super::short_digest;
use crate::base::clock::{HostClock, WALL_START};
use crate::base::host::HostId;
use crate::base::time::SimTime;

/// The most records that a trace keeps, about 200 MB; older ones are dropped. One minute of 50 busy
/// nodes produces a tenth of this.
pub const RECORDS_MAX: usize = 2_000_000;

/// One event in the trace of a simulated run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Record {
    /// The virtual time since the run began. JSON has it as `t`, in seconds.
    #[serde(rename = "t", serialize_with = "as_seconds")]
    pub at: SimTime,
    /// The index of the affected node, from 0, or `None` for an event of the network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<HostId>,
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
    /// A range of bytes on a stream.
    Stream,
}

/// The state of a member in another node's view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Belief {
    /// The member is believed to be running.
    Alive,
    /// The member is suspected of having failed.
    Suspect,
    /// The member was declared dead.
    Dead,
    /// The member left the cluster gracefully.
    Left,
}

/// The kind of a trace record, with its details. JSON has the variant's name in lower case under
/// `kind`, and its fields in the same object.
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
        /// The reason, such as `crash` or `left`.
        why: String,
    },
    /// The node sends a payload.
    Send {
        /// The index of the node that the payload was sent to.
        peer: HostId,
        /// The number of the payload, unique within the simulated run.
        id: u64,
        /// The transport that carries the payload.
        way: Way,
        /// The length of the payload, in bytes.
        len: u32,
        /// A hash of the payload's bytes, so that two runs can be compared.
        digest: u32,
        /// A short description of the payload's contents.
        says: String,
        /// The RPC frames in the payload, if it is part of a stream.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        frames: Vec<Frame>,
    },
    /// The payload `id` reaches the node's process. A second record with the same id is a
    /// duplicate.
    Arrive {
        /// The index of the sending node.
        peer: HostId,
        /// The id of the payload, as in `Send`.
        id: u64,
    },
    /// The payload `id`, sent by the node, is lost.
    Drop {
        /// The index of the node that the payload was sent to.
        peer: HostId,
        /// The id of the payload, as in `Send`.
        id: u64,
        /// The reason for the loss, such as `loss`, `partition` or `nobody`.
        why: String,
    },
    /// The record of a member changes in the node's view.
    View {
        /// The index of the member whose record changes.
        peer: HostId,
        /// The member's new state.
        state: Belief,
        /// The epoch of the member's run.
        epoch: u64,
        /// The incarnation of the member.
        incarnation: u32,
        /// For a dead member, the cause of its death and the nodes that observed it.
        #[serde(skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
    /// The node's clock changes. From now on its wall clock shows true (simulator) time plus
    /// `ahead_ns`, and drifts by `drift_ppm`.
    Clock {
        /// The nanoseconds by which the wall clock is ahead of true time.
        ahead_ns: i64,
        /// The rate at which the clock runs fast, in parts per million.
        drift_ppm: i64,
    },
    /// A fault begins.
    Begin {
        /// The number of the fault, unique within the simulated run.
        fault: u32,
        /// The name of the fault's family.
        family: String,
        /// The affected nodes: a single node, the senders of a link, or one side of a partition.
        from: Vec<HostId>,
        /// The receivers of a link, or the other side of a partition.
        to: Vec<HostId>,
        /// A description of the fault.
        text: String,
    },
    /// The fault with this number ends.
    End {
        /// The number of the fault, as in `Begin`.
        fault: u32,
    },
    /// A line of text that the timeline marks, such as a broadcast, a call, or a test's own note.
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
    /// Returns the `Send` record for a datagram, or for a membership payload on a stream.
    pub fn send(peer: HostId, id: u64, way: Way, bytes: &[u8]) -> Self {
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let digest = short_digest(bytes);
        Self::Send { peer, id, way, len, digest, says: says(bytes), frames: Vec::new() }
    }

    /// Returns the `Send` record for `bytes` written to a connection, which contain `frames`.
    pub(crate) fn write(peer: HostId, id: u64, bytes: &[u8], frames: Vec<Frame>) -> Self {
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let digest = short_digest(bytes);
        Self::Send { peer, id, way: Way::Stream, len, digest, says: words(&frames), frames }
    }

    /// Returns the record of the payload `id`, which was dropped on its way to or from `peer`.
    pub fn lost(peer: HostId, id: u64, why: &str) -> Self {
        Self::Drop { peer, id, why: why.into() }
    }

    /// Returns the record of a node's belief `member` about the host `peer`.
    pub fn view(peer: HostId, member: &Member) -> Self {
        let state = match member.state {
            State::Alive => Belief::Alive,
            State::Suspect => Belief::Suspect,
            State::Dead => Belief::Dead,
            State::Left => Belief::Left,
        };
        let epoch = member.epoch.get();
        let incarnation = member.incarnation.get();
        let why = member.death.as_ref().map(ToString::to_string);
        Self::View { peer, state, epoch, incarnation, why }
    }

    /// Returns the `Clock` record with the offset and drift of `clock` at the virtual time `at`.
    pub fn clock(clock: &HostClock, at: SimTime) -> Self {
        let wall = clock.read(at).wall.as_nanos();
        let ahead =
            i128::from(wall) - i128::from(WALL_START.as_nanos()) - i128::from(at.as_nanos());
        let ahead_ns = i64::try_from(ahead).unwrap_or(i64::MAX);
        Self::Clock { ahead_ns, drift_ppm: clock.drift_ppm() }
    }

    /// Returns the `Begin` record for the fault `number`. `sides` holds its `from` and `to` nodes.
    pub(crate) fn begin(
        number: usize,
        family: &str,
        sides: (Vec<HostId>, Vec<HostId>),
        text: String,
    ) -> Self {
        let fault = u32::try_from(number).unwrap_or(u32::MAX);
        let (from, to) = sides;
        Self::Begin { fault, family: family.into(), from, to, text }
    }

    /// Returns the record of the end of fault `number`.
    pub fn end(number: usize) -> Self {
        Self::End { fault: u32::try_from(number).unwrap_or(u32::MAX) }
    }
}

fn as_seconds<S: Serializer>(at: &SimTime, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(at.as_secs_f64())
}

/// A bounded buffer of a run's trace records, which can be switched off.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    is_on: bool,
    records: VecDeque<Record>,
}

impl Trace {
    /// Creates a trace that keeps records if `is_on`. Otherwise each record costs only one branch.
    pub const fn new(is_on: bool) -> Self {
        Self { is_on, records: VecDeque::new() }
    }

    /// Returns whether records are kept.
    pub const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Adds a record at the virtual time `at`. Calls `what` only if records are kept.
    #[inline]
    pub fn record(
        &mut self,
        at: SimTime,
        node: impl Into<Option<HostId>>,
        what: impl FnOnce() -> RecordKind,
    ) {
        if self.is_on {
            self.add(Record { at, node: node.into(), what: what() });
        }
    }

    #[cold]
    fn add(&mut self, record: Record) {
        if self.records.len() == RECORDS_MAX {
            self.records.pop_front();
        }
        self.records.push_back(record);
    }

    /// Returns the kept records, oldest first.
    pub fn into_records(self) -> Vec<Record> {
        self.records.into()
    }
}

/// Writes records as JSON lines.
///
/// # Errors
/// The I/O error if `out` cannot be written or flushed.
pub fn write_lines(records: &[Record], out: &mut impl Write) -> io::Result<()> {
    for record in records {
        serde_json::to_writer(&mut *out, record)?;
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Returns the names of the messages in a membership payload (`docs/protocol.md` §2.3), such as
/// `ping, 2 claims`. Claims are counted, and other messages are listed.
pub fn says(bytes: &[u8]) -> String {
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
    let mut said = Vec::new();
    let mut claims = 0;
    while let (Some(kind), Some(_)) = (reader.u8(), reader.slice()) {
        let kind = usize::from(kind);
        if kind == CLAIM {
            claims += 1;
        } else {
            let name = NAMES.get(kind.wrapping_sub(1));
            said.push(name.copied().unwrap_or("?"));
        }
    }

    let mut parts: Vec<String> = said.into_iter().map(str::to_owned).collect();
    match claims {
        0 => {}
        1 => parts.push("1 claim".to_owned()),
        count => parts.push(format!("{count} claims")),
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_an_object_with_time_node_and_kind() {
        let records = [
            Record {
                at: SimTime::from_nanos(1_500_000_250),
                node: Some(HostId::new(2)),
                what: RecordKind::Arrive { peer: HostId::new(0), id: 7 },
            },
            Record {
                at: SimTime::from_nanos(2_000_000_000),
                node: None,
                what: RecordKind::End { fault: 3 },
            },
            Record {
                at: SimTime::from_nanos(3_000_000_000),
                node: Some(HostId::new(1)),
                what: RecordKind::View {
                    peer: HostId::new(0),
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
        trace.record(SimTime::from_nanos(1), HostId::new(0), || unreachable!("not asked"));
        assert!(trace.into_records().is_empty());
        let mut trace = Trace::new(true);
        trace.record(SimTime::from_nanos(1), None, || RecordKind::Note { text: "kept".into() });
        assert_eq!(trace.into_records().len(), 1);
    }
}
