//! Renders a trace as one self-contained HTML page. Each node has a lane that shows its view, its
//! traffic and its faults.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::frames::Frame;
use super::record::{Belief, Record, RecordKind, Way};
use crate::base::host::HostId;

const PAGE: &str = include_str!("timeline.html");
/// The placeholder in the HTML template that the trace's data replaces.
const DATA_AT: &str = "/*DATA*/null";
/// The placeholder in the HTML template that the title replaces.
const TITLE_AT: &str = "TITLE";

// The fates of a payload in `Tables::sends`, as they are at the end of the trace.
const ARRIVED: u8 = 0;
const LOST: u8 = 1;
const DUPLICATE: u8 = 2;
const IN_FLIGHT: u8 = 3;

/// The heading of a timeline.
#[derive(Clone, Debug, Default)]
pub struct Heading {
    /// A one-line description of the run.
    pub title: String,
    /// The labels of the nodes' lanes, from top to bottom.
    pub nodes: Vec<String>,
    /// The command that repeats the run, if there is one.
    pub replay: Option<String>,
}

/// Returns the HTML page that shows `records` as a timeline.
pub fn page(heading: &Heading, records: &[Record]) -> String {
    let data = data(heading, records).to_string();
    // Escape the data, so that no text in it can end the enclosing script element.
    let data =
        data.replace('<', "\\u003c").replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029");
    let title = heading.title.replace('&', "&amp;").replace('<', "&lt;");
    PAGE.replace(TITLE_AT, &title).replace(DATA_AT, &data)
}

/// Returns the time of `record` in microseconds, which is precise enough for drawing.
fn at(record: &Record) -> Value {
    json!(record.at.as_nanos() / 1_000)
}

/// The data of the timeline, in the form that the page's script reads. Times are microseconds.
#[derive(Default)]
struct Tables {
    /// One row per payload: `[sent, from, to, arrived or null, fate, way, length, text, frames]`.
    /// A frame omits the trailing fields that it lacks:
    /// `[kind, index in methods or -1, call, caller, connection, error or null]`.
    sends: Vec<Value>,
    /// The names of the methods that frames refer to, as `SERVICE.METHOD`.
    methods: Vec<String>,
    /// For each payload id, its index in `sends` and whether a copy has arrived.
    by_id: BTreeMap<u64, (usize, bool)>,
    /// One row per change of a view:
    /// `[at, observer, subject, state, epoch, incarnation, cause of death or null]`.
    views: Vec<Value>,
    /// One row per process: `[start, end or null, node, why it ended]`.
    lives: Vec<Value>,
    running: BTreeMap<HostId, usize>,
    /// One row per change of a clock: `[at, node, microseconds ahead, drift in parts per million]`.
    clocks: Vec<Value>,
    /// One row per fault: `[start, end or null, family, senders, receivers, text]`.
    faults: Vec<Value>,
    by_fault: BTreeMap<u32, usize>,
    /// One row per note: `[at, node or null, text]`.
    notes: Vec<Value>,
    fail: Option<Value>,
}

fn data(heading: &Heading, records: &[Record]) -> Value {
    let mut tables = Tables::default();
    for record in records {
        tables.add(record);
    }

    let Tables { sends, methods, views, lives, clocks, faults, notes, fail, .. } = tables;
    json!({
        "title": heading.title, "nodes": heading.nodes, "replay": heading.replay,
        "end": records.last().map_or(json!(0), at),
        "sends": sends, "methods": methods, "views": views, "lives": lives, "clocks": clocks,
        "faults": faults, "notes": notes, "fail": fail,
    })
}

impl Tables {
    fn add(&mut self, record: &Record) {
        let at = at(record);
        let node = json!(record.node);

        match &record.what {
            RecordKind::Start { .. } => {
                self.running.insert(record.node.unwrap_or_default(), self.lives.len());
                self.lives.push(json!([at, null, node, null]));
            }
            RecordKind::Stop { why } => {
                if let Some(life) = self.running.remove(&record.node.unwrap_or_default()) {
                    self.lives[life][1] = at;
                    self.lives[life][3] = json!(why);
                }
            }
            RecordKind::Send { peer, id, way, len, says, frames, .. } => {
                self.by_id.insert(*id, (self.sends.len(), false));
                let way = u8::from(*way == Way::Stream);
                let frames: Value = frames.iter().map(|frame| self.frame(frame)).collect();
                self.sends.push(json!([at, node, peer, null, IN_FLIGHT, way, len, says, frames]));
            }
            RecordKind::Arrive { id, .. } => self.arrived(*id, at),
            RecordKind::Drop { id, why, .. } => self.lost(*id, at, why),
            RecordKind::View { peer, state, epoch, incarnation, why } => {
                let state = match state {
                    Belief::Alive => 1,
                    Belief::Suspect => 2,
                    Belief::Dead => 3,
                    Belief::Left => 4,
                };
                self.views.push(json!([at, node, peer, state, epoch, incarnation, why]));
            }
            RecordKind::Clock { ahead_ns, drift_ppm } => {
                self.clocks.push(json!([at, node, ahead_ns / 1_000, drift_ppm]));
            }
            RecordKind::Begin { fault, family, from, to, text } => {
                self.by_fault.insert(*fault, self.faults.len());
                self.faults.push(json!([at, null, family, from, to, text]));
            }
            RecordKind::End { fault } => {
                if let Some(place) = self.by_fault.remove(fault) {
                    self.faults[place][1] = at;
                }
            }
            RecordKind::Note { text } => self.notes.push(json!([at, node, text])),
            RecordKind::Fail { oracle, detail } => self.fail = Some(json!([at, oracle, detail])),
        }
    }

    fn frame(&mut self, frame: &Frame) -> Value {
        let place = frame.method.as_deref().map(|method| self.method_index(method));
        let method = place.map_or(json!(-1), |place| json!(place));

        match (frame.call, place) {
            (Some(call), _) => {
                json!([frame.frame, method, call, frame.caller, frame.connection, frame.error])
            }
            (None, Some(_)) => json!([frame.frame, method]),
            (None, None) => json!([frame.frame]),
        }
    }

    /// Returns the index of `method` in `methods`, and adds it there if it is new.
    fn method_index(&mut self, method: &str) -> usize {
        if let Some(index) = self.methods.iter().position(|known| known == method) {
            return index;
        }
        self.methods.push(method.into());
        self.methods.len() - 1
    }

    fn arrived(&mut self, id: u64, at: Value) {
        let Some((place, has_arrived)) = self.by_id.get_mut(&id) else { return };
        let is_copy = std::mem::replace(has_arrived, true);
        let place = *place;

        if is_copy {
            let mut copy = self.sends[place].clone();
            copy[3] = at;
            copy[4] = json!(DUPLICATE);
            self.sends.push(copy);
        } else {
            self.sends[place][3] = at;
            self.sends[place][4] = json!(ARRIVED);
        }
    }

    fn lost(&mut self, id: u64, at: Value, why: &str) {
        let Some(&(place, has_arrived)) = self.by_id.get(&id) else { return };
        if has_arrived {
            return;
        }

        let says = format!("{} ({why})", self.sends[place][7].as_str().unwrap_or_default());
        let send = &mut self.sends[place];
        send[3] = at;
        send[4] = json!(LOST);
        send[7] = json!(says);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::SimTime;
    use crate::base::trace::frames::{Kind, words};

    fn record(micros: u64, node: u32, what: RecordKind) -> Record {
        Record { at: SimTime::from_nanos(micros * 1_000), node: Some(HostId::new(node)), what }
    }

    #[test]
    fn payloads_lives_and_faults_are_put_together() {
        let send = |id| RecordKind::Send {
            peer: HostId::new(1),
            id,
            way: Way::Datagram,
            len: 90,
            digest: 7,
            says: "ping".into(),
            frames: vec![],
        };
        let begin = RecordKind::Begin {
            fault: 4,
            family: "partition".into(),
            from: vec![HostId::new(0)],
            to: vec![HostId::new(1)],
            text: "cut".into(),
        };
        let records = [
            record(0, 0, RecordKind::Start { epoch: 9 }),
            record(1, 0, send(1)),
            record(2, 0, send(2)),
            record(2, 0, begin),
            record(2, 0, RecordKind::Drop { peer: HostId::new(1), id: 2, why: "loss".into() }),
            record(3, 1, RecordKind::Arrive { peer: HostId::new(0), id: 1 }),
            record(5, 1, RecordKind::Arrive { peer: HostId::new(0), id: 1 }),
            record(6, 0, RecordKind::End { fault: 4 }),
            record(7, 0, RecordKind::Stop { why: "crash".into() }),
        ];
        let data = data(&Heading::default(), &records);
        assert_eq!(data["lives"], json!([[0, 7, 0, "crash"]]));
        assert_eq!(data["faults"], json!([[2, 6, "partition", [0], [1], "cut"]]));
        assert_eq!(data["sends"][0], json!([1, 0, 1, 3, 0, 0, 90, "ping", []]));
        assert_eq!(data["sends"][1], json!([2, 0, 1, 2, 1, 0, 90, "ping (loss)", []]));
        assert_eq!(data["sends"][2], json!([1, 0, 1, 5, 2, 0, 90, "ping", []]), "the copy");
        assert_eq!(data["end"], json!(7));
    }

    #[test]
    fn frames_of_a_call_can_be_told_from_those_of_another_method() {
        let frame = |kind, method: &str, error: Option<&str>| Frame {
            frame: kind,
            method: Some(method.into()),
            call: Some(9),
            caller: Some(HostId::new(0)),
            connection: 4,
            error: error.map(Into::into),
            len: 3,
        };
        let send = |frames: Vec<Frame>| RecordKind::Send {
            peer: HostId::new(1),
            id: 1,
            way: Way::Stream,
            len: 90,
            digest: 7,
            says: words(&frames),
            frames,
        };
        let ping = Frame { method: None, call: None, ..frame(Kind::Ping, "", None) };
        let there =
            vec![frame(Kind::Request, "kv.put", None), frame(Kind::Request, "kv.get", None)];
        let back = vec![frame(Kind::Answer, "kv.get", Some("TooLarge")), ping];
        let records = [record(1, 0, send(there)), record(2, 1, send(back))];
        let data = data(&Heading::default(), &records);
        assert_eq!(data["methods"], json!(["kv.put", "kv.get"]));
        let expected = json!([["request", 0, 9, 0, 4, null], ["request", 1, 9, 0, 4, null]]);
        assert_eq!(data["sends"][0][8], expected);
        assert_eq!(data["sends"][1][8], json!([["answer", 1, 9, 0, 4, "TooLarge"], ["ping"]]));
        assert_eq!(data["sends"][1][7], "answer kv.get call 9 of node 0: TooLarge, ping");
    }

    #[test]
    fn no_text_ends_the_script_and_nothing_is_fetched() {
        let heading = Heading { title: "a <b>".into(), nodes: vec!["node 0".into()], replay: None };
        let page =
            page(&heading, &[record(1, 0, RecordKind::Note { text: "</script><script>".into() })]);
        assert_eq!(page.matches("</script>").count(), PAGE.matches("</script>").count());
        assert!(!page.contains(DATA_AT) && page.contains("a &lt;b>"));
        for outside in ["http://", "https://", "src=", "@import", "url("] {
            assert!(!PAGE.contains(outside), "{outside}");
        }
    }
}
