use super::*;
use crate::base::time::SimTime;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_plan_is_read_as_people_write_it() {
    let json = r#"{ "faults": [
        { "at": "10s", "for": "1.5s", "fault": { "cut": { "from": [1, 0], "to": [2, 3, 4] } } },
        { "at": "0s",
          "fault": { "link": { "to": [3], "quality": { "loss": 0.05, "delay": "20ms" } } } },
        { "at": "20s", "for": "5s", "fault": { "crash": { "node": 3 } } },
        { "at": "3s", "for": "10s", "fault": { "full_pause": 2 } }
    ] }"#;
    let quality = Quality { loss: 50_000, delay: Duration::from_millis(20), ..Quality::default() };
    let of = |at, until, fault| Timed { at: SimTime::after(Duration::from_secs(at)), until, fault };
    let expected = vec![
        of(
            10,
            SimTime::from_nanos(11_500_000_000),
            Fault::Cut { from: vec![0, 1], to: vec![2, 3, 4], one_way: false },
        ),
        of(0, SimTime::NEVER, Fault::Link { from: vec![], to: vec![3], quality }),
        of(
            20,
            SimTime::after(25 * SECOND),
            Fault::Crash { node: 3, moves: false, keeps_clock: false },
        ),
        of(3, SimTime::after(13 * SECOND), Fault::FullPause(2)),
    ];
    assert_eq!(Plan::parse(json, 5), Ok(Plan { faults: expected }));
}

#[test]
fn a_plan_takes_durations_as_the_settings_do() {
    let start = |at: &str| {
        let json =
            format!(r#"{{ "faults": [ {{ "at": "{at}", "fault": {{ "full_pause": 2 }} }} ] }}"#);
        Plan::parse(&json, 5)
            .map(|plan| plan.faults[0].at.elapsed())
            .map_err(|wrong| wrong.to_string())
    };
    for (text, seconds) in [("1m 30s", 90), ("2min", 120), ("1.5m", 90), ("0.25h", 900)] {
        assert_eq!(start(text), Ok(seconds * SECOND), "{text}");
    }
    for (text, nanos) in [("0.0015s", 1_500_000), ("2.5us", 2_500), ("1000000001ns", 1_000_000_001)]
    {
        assert_eq!(start(text), Ok(Duration::from_nanos(nanos)), "{text}");
    }
    for text in [".3s", "0.30000000000000004s", "300.0000001ms"] {
        assert_eq!(start(text), Ok(Duration::from_millis(300)), "{text}");
    }
    assert!(start("1M").is_err_and(|error| error.contains("`m` for minutes")));
}

#[test]
fn what_makes_no_sense_is_said() {
    let of = |fault: &str| format!(r#"{{ "faults": [ {{ "at": "1s", "fault": {fault} }} ] }}"#);
    for (fault, says) in [
        (r#"{ "full_pause": 5 }"#, "no node 5"),
        (r#"{ "cut": { "from": [], "to": [1] } }"#, "both sides"),
        (r#"{ "link": { "quality": { "losss": 0.1 } } }"#, "losss"),
        (r#"{ "link": { "quality": { "loss": 5 } } }"#, "not a share"),
        (r#"{ "link": { "quality": { "bandwidth": 0 } } }"#, "is a cut"),
        (r#"{ "flap": { "from": [0], "to": [1], "every": "0s" } }"#, "less than 1ms"),
        (r#"{ "take_over": { "node": 1, "by": 1 } }"#, "itself"),
        (r#"{ "take_over": { "node": 1, "by": 5 } }"#, "no node 5"),
        (r#"{ "addresses": { "node": 1, "odd": { "nat": "0s" } } }"#, "1ms"),
        (r#"{ "names": { "node": 1, "answers": "wrong" } }"#, "wrong"),
        (r#"{ "crash": { "node": 1, "soon": true } }"#, "soon"),
        (r#"{ "explode": 1 }"#, "explode"),
    ] {
        let error = Plan::parse(&of(fault), 5).expect_err(fault);
        assert!(error.contains(says), "{fault}: {error}");
    }
    assert!(Plan::parse(r#"{ "faults": [], "more": 1 }"#, 5).is_err());
}

#[test]
fn every_plan_of_the_swarm_is_the_same_after_writing_and_reading() {
    for seed in 0..200 {
        let plan =
            crate::fault::swarm::plan(&mut crate::base::choices::Seeded::new(seed), 5, 60 * SECOND);
        let json = serde_json::to_string(&plan).expect("plans are JSON");
        assert_eq!(Plan::parse(&json, 5), Ok(plan), "{json}");
    }
}

#[test]
fn a_fault_shrinks_to_those_that_stay() {
    let cut = Fault::Cut { from: vec![0, 1], to: vec![2, 3], one_way: true };
    let kept = Fault::Cut { from: vec![1], to: vec![2, 3], one_way: true };
    assert_eq!(cut.among(|node| node != 0), Some(kept));
    assert_eq!(cut.among(|node| node > 1), None);
    let everywhere = Fault::Link { from: vec![], to: vec![2], quality: Quality::default() };
    assert_eq!(
        everywhere.among(|node| node == 2),
        Some(everywhere.clone()),
        "from all that are left"
    );
    assert_eq!(everywhere.among(|node| node != 2), None);
    assert_eq!(Fault::Leave(3).among(|node| node != 3), None);
}

#[test]
fn a_fault_is_described_in_few_words() {
    let quality = Quality { loss: 50_000, delay: Duration::from_millis(20), ..Quality::default() };
    let slow = Quality { delay: Duration::from_nanos(210_858_440), ..Quality::default() };
    let cut = |one_way| Fault::Cut { from: vec![0, 1, 2, 4], to: vec![3], one_way };
    for (fault, words) in [
        (cut(false), "0-2,4 | 3"),
        (cut(true), "0-2,4 → 3"),
        (Fault::Link { from: vec![], to: vec![1], quality }, "all → 1: loss 0.05, delay 20ms"),
        (Fault::Link { from: vec![0], to: vec![1], quality: slow }, "0 → 1: delay 211ms"),
        (Fault::Clock { node: 2, step_ms: -5, drift_ppm: 200 }, "clock of host 2 -5 ms, +200 ppm"),
    ] {
        assert_eq!(fault.to_string(), words);
    }
}

/// A line of `examples.txt` names families, and has a fault of one of them as people write it.
#[test]
fn every_family_has_an_example_that_is_read() {
    let mut named = Vec::new();
    for line in include_str!("examples.txt").lines() {
        let (families, fault) = line.split_once(' ').expect("families and a fault");
        let json = format!(r#"{{ "faults": [ {{ "at": "1s", "fault": {fault} }} ] }}"#);
        let plan = Plan::parse(&json, 5).unwrap_or_else(|error| panic!("{line}: {error}"));
        assert!(families.split(',').any(|name| name == plan.faults[0].fault.family()), "{line}");
        named.extend(families.split(','));
    }
    assert_eq!(named, [&FAMILIES[..], &ODD_FAMILIES].concat());
}
