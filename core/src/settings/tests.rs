extern crate std;

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;
use serde_json::{Value, json};

use super::*;
use crate::id::{Epoch, NodeId};
use crate::membership::{Cause, Death, Event, Member};

#[test]
fn a_configuration_is_its_preset_and_what_the_file_says() {
    let read: membership::Config = toml::from_str(
        "preset = 'wan'\ncluster = 'shop'\nprobe_interval = '2s 500ms'\nplanes = 'stream_only'",
    )
    .unwrap();
    let expected = membership::Config {
        cluster: "shop".into(),
        probe_interval: Duration::from_millis(2_500),
        planes: Planes::StreamOnly,
        ..membership::Config::wan()
    };
    assert_eq!(read, expected);
    assert_eq!(toml::from_str(""), Ok(membership::Config::lan()));
    for name in ["local", "LOCAL", " Local "] {
        assert_eq!(toml::from_str(&format!("preset = '{name}'")), Ok(membership::Config::local()));
    }
    for name in ["STREAM_ONLY", "StreamOnly", "stream-only"] {
        let read: membership::Config = toml::from_str(&format!("planes = '{name}'")).unwrap();
        assert_eq!(read.planes, Planes::StreamOnly);
    }
    assert_eq!(toml::from_str(""), Ok(rpc::Config::default()));
}

#[test]
fn what_is_written_is_read_again_and_durations_are_text() {
    for config in [membership::Config::wan(), membership::Config::local()] {
        let text = toml::to_string(&config).unwrap();
        assert!(text.contains("tombstone_lifetime = \"1day\""), "{text}");
        assert_eq!(toml::from_str(&text), Ok(config));
    }
    let config = rpc::Config { room_wait_max: Duration::from_millis(1), ..rpc::Config::default() };
    assert_eq!(toml::from_str(&toml::to_string(&config).unwrap()), Ok(config));
}

#[test]
fn a_key_whose_field_is_gone_is_read_at_any_value() {
    let expected = rpc::Config { in_flight_max: 7, ..rpc::Config::default() };
    for key in ["response_window_max", "answer_wait_max"] {
        for value in ["0", "-1", "99999999999", "1.5", "\"10s\"", "\"\"", "true", "[1]", "{}"] {
            let toml = format!("{key} = {value}\nin_flight_max = 7");
            assert_eq!(toml::from_str(&toml), Ok(expected.clone()), "{toml}");

            let json = format!(r#"{{"{key}": {value}, "in_flight_max": 7}}"#);
            assert_eq!(serde_json::from_str::<rpc::Config>(&json).unwrap(), expected, "{json}");
        }
        assert!(!toml::to_string(&expected).unwrap().contains(key));
    }
}

#[test]
fn a_key_of_membership_whose_field_is_gone_is_read_at_any_value() {
    let expected = membership::Config { gossip_fanout: 7, ..membership::Config::lan() };
    let keys =
        ["nacks", "buddy", "second_hand_deaths_doubted", "probes_as_published", "pause_guard"];
    for key in keys {
        for value in ["true", "false", "0", "1.5", "\"off\"", "[1]", "{}"] {
            let toml = format!("{key} = {value}\ngossip_fanout = 7");
            assert_eq!(toml::from_str(&toml), Ok(expected.clone()), "{toml}");

            let json = format!(r#"{{"{key}": {value}, "gossip_fanout": 7}}"#);
            let read: membership::Config = serde_json::from_str(&json).unwrap();
            assert_eq!(read, expected, "{json}");
        }
        assert!(!toml::to_string(&expected).unwrap().contains(key));
    }
}

#[test]
fn version_max_is_written_only_if_it_was_changed() {
    assert!(!toml::to_string(&rpc::Config::default()).unwrap().contains("version_max"));

    let pinned = rpc::Config { version_max: 9, ..rpc::Config::default() };
    assert_eq!(toml::from_str(&toml::to_string(&pinned).unwrap()), Ok(pinned));
}

#[test]
fn what_is_wrong_in_a_file_is_named() {
    let why = |text| toml::from_str::<membership::Config>(text).unwrap_err().to_string();
    for (text, parts) in [
        ("probe_intervall = '1s'", ["probe_intervall", "`probe_interval`"]),
        ("probe_interval = '5'", ["`5` is no duration", "unit"]),
        ("probe_interval = 5", ["probe_interval = 5", "with its unit, such as \"1s 500ms\""]),
        ("preset = 'moon'", ["moon", "`wan`"]),
    ] {
        let why = why(text);
        assert!(parts.iter().all(|part| why.contains(part)), "{text}: {why}");
    }
    let why = toml::from_str::<rpc::Config>("preset = 'wan'").unwrap_err().to_string();
    assert!(why.contains("unknown field `preset`"), "{why}");
}

#[test]
fn events_are_written_under_the_names_that_logs_have() {
    let addr = "10.0.0.1:7000".parse().unwrap();
    let mut member = Member::new(NodeId::new(7), Epoch::new(5), addr);
    member.metadata = member.metadata.with("dc", "eu").unwrap();
    member.rtt = Some(Duration::from_micros(1_500));
    let written = json!({
        "id": 7, "epoch": 5, "incarnation": 0, "state": "alive", "addr": "10.0.0.1:7000",
        "metadata": { "dc": "eu" }, "rtt": "1ms 500us",
        "death": { "cause": "refused", "observers": [3] },
    });
    member.death = Some(Death::new(Cause::Refused, [NodeId::new(3)]).into());
    let events = [
        Event::Joined(member.clone()),
        Event::Suspected(member.clone()),
        Event::Recovered(member.clone()),
        Event::Died(member.clone()),
        Event::Left(member.clone()),
        Event::Updated(member.clone()),
        Event::Conflict { id: member.id, known: addr, other: addr },
        Event::Waiting { addr },
        Event::Isolated,
        Event::ForeignCluster { from: addr, cluster: Some("shop".into()) },
        Event::Lost(5),
        Event::Broadcast {
            from: member.id,
            number: 1,
            stamp: crate::clock::Timestamp::default(),
            payload: Bytes::from_static(b"\x01\x02"),
        },
        Event::Message { from: member.id, payload: Bytes::new() },
        Event::LeaveCompleted { acked: 1, needed: 2 },
        Event::Forgotten(member.id),
        Event::Evicted,
        Event::Quarantined { cause: Cause::Lossy },
        Event::Readmitted,
        Event::Unreached { addr },
    ];
    for event in &events {
        match serde_json::to_value(event).unwrap() {
            Value::String(name) => assert_eq!(name, event.name()),
            Value::Object(fields) => {
                let names: Vec<_> = fields.keys().collect();
                assert_eq!(names, [event.name()]);
                if event.member().is_some() {
                    assert_eq!(fields[event.name()], written);
                }
            }
            other => panic!("{other}"),
        }
    }
}

#[test]
fn a_month_must_be_spelt_out() {
    let read = |text| toml::from_str::<rpc::Config>(&format!("drain_timeout = '{text}'"));
    for text in ["1M", "1M 30s", "2h 5 M"] {
        let error = read(text).unwrap_err().to_string();
        assert!(error.contains("`m` for minutes, or `month`"), "{error}");
    }
    assert_eq!(read("1month").unwrap().drain_timeout, Duration::from_secs(2_630_016));
}
