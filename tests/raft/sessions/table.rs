//! The rules and the encodings of `Once`, without a group. Its commands are opaque, so they are
//! written as JSON here.

use chinwag::Bytes;
use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use chinwag_openraft::{Once, StateMachine};
use raft_kv::Kv;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// A replica that restarts from a snapshot before each command, beside one that never does.
struct Replicas {
    steady: Once<Kv>,
    restarting: Once<Kv>,
    outputs_len_max: usize,
}

impl Replicas {
    fn new(outputs_len_max: usize) -> Self {
        let state = || Once::new(Kv::default()).outputs_len_max(outputs_len_max);
        Self { steady: state(), restarting: state(), outputs_len_max }
    }

    fn apply(&mut self, command: &Value) -> Value {
        let snapshot = encode(&self.restarting.snapshot());
        self.restarting = Once::new(Kv::default()).outputs_len_max(self.outputs_len_max);
        self.restarting.restore(decode(&snapshot));
        let command = || serde_json::from_value(command.clone()).expect("a command");
        let reply = json!(self.steady.apply(command()));
        assert_eq!(json!(self.restarting.apply(command())), reply, "after a snapshot");
        reply
    }

    fn open(&mut self, sessions_max: u32) -> Value {
        let command = json!({ "OpenSession": { "random": 0, "sessions_max": sessions_max } });
        self.apply(&command)["Opened"].take()
    }

    /// Replaces the one value of the state. The output is the value before.
    fn write(&mut self, session: &Value, slot: u8, sequence: u64, value: &str) -> Value {
        let command = json!({ "key": "k", "value": value });
        self.apply(&json!({ "InSession": [[session, slot, sequence], command] }))
    }

    fn value(&self) -> String {
        self.steady.query("k".into()).expect("written")
    }

    fn saved_outputs(&self) -> usize {
        json!(self.steady.snapshot())["chinwag.outputs"].as_array().expect("a list").len()
    }
}

fn output(value: &str) -> Value {
    json!({ "Output": value })
}

fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Vec<u8> {
    CborCodec::encode(value).expect("encoded")
}

fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> T {
    CborCodec::decode(Bytes::copy_from_slice(bytes)).expect("decoded")
}

#[test]
fn a_late_copy_of_a_cancelled_write_does_not_disturb_the_next() {
    let mut state = Replicas::new(100);
    let session = state.open(4);
    state.write(&session, 0, 1, "first");
    assert_eq!(state.write(&session, 0, 3, "next"), output("first"));
    assert_eq!(state.write(&session, 0, 2, "cancelled"), "NoOutput", "a late copy");
    assert_eq!(state.write(&session, 0, 1, "first"), "NoOutput");
    assert_eq!(state.write(&session, 0, 3, "next"), output("first"));
    assert_eq!(state.write(&session, 255, 1, "in another slot"), output("next"));
    assert_eq!(state.saved_outputs(), 2);
}

#[test]
fn the_least_recently_written_sessions_beyond_the_limit_in_the_log_are_forgotten() {
    let mut state = Replicas::new(100);
    let older = state.open(2);
    let newer = state.open(2);
    assert_ne!(older, newer, "equal random numbers");
    state.write(&newer, 0, 1, "a");
    state.write(&older, 0, 1, "b");
    let third = state.open(2);
    assert_eq!(state.write(&newer, 0, 2, "c"), "UnknownSession", "the least recently written");
    assert_eq!(state.write(&older, 0, 2, "d"), output("b"));

    state.open(1);
    assert_eq!(state.write(&older, 0, 3, "e"), "UnknownSession");
    assert_eq!(state.write(&third, 0, 1, "f"), "UnknownSession");
    assert_eq!(state.value(), "d");
    assert_eq!(state.saved_outputs(), 0);
}

#[test]
fn the_bound_in_bytes_drops_the_oldest_outputs_and_no_session() {
    // An output of four letters has five bytes.
    let mut state = Replicas::new(10);
    let session = state.open(4);
    for (slot, value) in (0..).zip(["aaaa", "bbbb", "cccc", "over the bound", "last"]) {
        state.write(&session, slot, 1, value);
    }
    let repeated = [1, 2, 3, 4].map(|slot| state.write(&session, slot, 1, "again"));
    let dropped = || json!("NoOutput");
    assert_eq!(repeated, [dropped(), output("bbbb"), output("cccc"), dropped()], "saved outputs");
    assert_eq!(state.write(&session, 1, 2, "next"), output("last"));
}

/// Logs, snapshots and messages hold these bytes. Never change them.
#[test]
fn the_encodings_keep_their_golden_bytes() {
    const WRITE: &[u8] =
        b"\xa1\x69InSession\x82\x83\x82\x01\x07\x01\x05\xa2\x63key\x61k\x65value\x61v";
    const OUTPUT: &[u8] = b"\xa1\x66Output\xf6";
    const SNAPSHOT: &[u8] = b"\xa3\x65state\xa1\x61k\x61v\
        \x65table\xa2\x67counter\x02\x68sessions\x81\
        \xa3\x62id\x82\x01\x07\x6awritten_at\x02\x65slots\x82\x82\x00\x00\x82\x05\x02\
        \x6fchinwag.outputs\x81\x82\x02\x62\xc3\xb6";
    let steps: [(&[u8], &[u8]); 3] = [
        (WRITE, b"\x6eUnknownSession"),
        (
            b"\xa1\x6bOpenSession\xa2\x66random\x07\x6csessions_max\x04",
            b"\xa1\x66Opened\x82\x01\x07",
        ),
        (WRITE, OUTPUT),
    ];
    let mut state = Once::new(Kv::default());
    for (bytes, reply) in steps {
        let command = decode(bytes);
        assert_eq!(encode(&command), bytes);
        assert_eq!(encode(&state.apply(command)), reply);
    }
    assert_eq!(encode(&state.snapshot()), SNAPSHOT);
    for (outputs_len_max, reply) in [(1, OUTPUT), (0, b"\x68NoOutput")] {
        let mut restored = Once::new(Kv::default()).outputs_len_max(outputs_len_max);
        restored.restore(decode(SNAPSHOT));
        assert_eq!(encode(&restored.apply(decode(WRITE))), reply);
    }
}
