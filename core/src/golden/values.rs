//! Values that all nodes must compute alike, or that users store: ids, timestamps, key owners,
//! status codes and settings.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Golden, START};
use crate::clock::{Stamp, Timestamp};
use crate::id::{Fence, NodeId};
use crate::rpc::Code;
use crate::select::{Picks, Rendezvous, Topology};
use crate::{membership, rpc};

const FILE: &str = "f48584e1/values.txt";

#[test]
fn ids_of_names() {
    let golden = Golden::open(FILE);
    for name in ["db-1", "shop", "Zürich"] {
        golden.assert(&format!("id of {name}"), NodeId::from_name(name).get());
        golden.assert(&format!("fence of {name}"), Fence::of(name).get());
    }
}

#[test]
fn timestamps_and_their_text() {
    let golden = Golden::open(FILE);
    let raw = Timestamp::at(START.wall + Duration::from_micros(123_456)).get() + 7;
    golden.assert("timestamp", raw);
    golden.assert("timestamp as text", Timestamp::from_raw(raw));
    assert_eq!(golden.value("timestamp as text").parse(), Ok(Timestamp::from_raw(raw)));
}

#[test]
fn stamps_as_bytes_and_as_text() {
    let golden = Golden::open("89a30c8b/values.txt");
    let time = Timestamp::at(START.wall + Duration::from_micros(123_456));
    let stamp = Stamp { time, node: NodeId::new(0x0102_0304_0506_0708) };

    golden.assert_bytes("stamp", &stamp.to_bytes());
    golden.assert("stamp as text", stamp);
    assert_eq!(golden.value("stamp as text").parse(), Ok(stamp));
    assert_eq!(Stamp::from_bytes(stamp.to_bytes()), stamp);
}

#[test]
fn owners_of_keys() {
    let golden = Golden::open(FILE);
    let mut picks = Picks::new();
    let topology = Topology::new(0, NodeId::new(1), "", (2..=20).map(|id| (NodeId::new(id), "")));
    for key in ["ada", "grace", "a key of more than sixteen bytes"] {
        Rendezvous::new(key.as_bytes()).owners(&topology, 5, &mut picks).expect("enough members");
        let owners: Vec<String> = picks.iter().map(ToString::to_string).collect();
        golden.assert(&format!("owners of {key}"), owners.join(" "));
    }
}

#[test]
fn numbers_of_status_codes() {
    let golden = Golden::open(FILE);
    for number in 1..=12 {
        golden.assert(&format!("code {number}"), format!("{:?}", Code::from_raw(number)));
    }
}

/// The keys of stored settings whose fields are gone, or are not written at their default.
const UNWRITTEN_KEYS: [&str; 8] = [
    "response_window_max",
    "answer_wait_max",
    "version_max",
    "nacks",
    "buddy",
    "second_hand_deaths_doubted",
    "probes_as_published",
    "pause_guard",
];

/// Parses the recorded settings `name` and returns them. Asserts that serialising them again keeps
/// every recorded key and value.
fn assert_settings<C: Serialize + DeserializeOwned>(golden: &Golden, name: &str) -> C {
    let recorded: Value = serde_json::from_str(golden.value(name)).expect("JSON");
    let config: C = serde_json::from_value(recorded.clone()).expect("read");
    let written = serde_json::to_value(&config).expect("written");
    for (key, value) in recorded.as_object().expect("an object") {
        if !UNWRITTEN_KEYS.contains(&key.as_str()) {
            assert_eq!(&written[key], value, "`{key}` of the {name}");
        }
    }

    let as_toml = toml::to_string(&recorded).expect("the same file as TOML");
    let from_toml: C = toml::from_str(&as_toml).expect("read as TOML");
    assert_eq!(serde_json::to_value(&from_toml).expect("written"), written);
    config
}

#[test]
fn settings() {
    let files = [FILE, "344bef83/settings.txt", "75c9c8e8/settings.txt", "2667ce1b/settings.txt"];
    for golden in files.map(Golden::open) {
        let config: membership::Config = assert_settings(&golden, "settings of membership");
        assert_eq!((config.validate(), config.probe_interval), (Ok(()), Duration::from_secs(5)));
        let config: rpc::Config = assert_settings(&golden, "settings of rpc");
        assert_eq!((config.validate(), config.in_flight_max), (Ok(()), 77));
        assert_eq!(config.version_max, 1);
    }
}
