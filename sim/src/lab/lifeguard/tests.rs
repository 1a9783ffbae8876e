//! The published order, from a small grid under fixed seeds, and the bookkeeping by hand.

use super::*;

fn row<'a>(rows: &'a [(&'static str, Row)], wanted: &str) -> &'a Row {
    &rows.iter().find(|(name, _)| *name == wanted).expect("a configuration").1
}

/// The asserted ratios leave a wide margin. With similar parameters and two seeds each, the false
/// positives relative to SWIM are 87 to 92% for Buddy, 9 to 12% for LHA-Probe, 1 to 3% for
/// LHA-Suspicion, and 0 for Lifeguard.
#[test]
#[ignore = "slow"]
fn false_positives_fall_in_the_published_order() {
    let rows = compare(&configurations(), &Grid::quick(Slowness::IoBlock), 2);
    let of = |name: &str| row(&rows, name).false_positives;
    let swim = of("SWIM");
    assert!(swim > 5_000, "{swim}");
    assert!(of("Buddy") * 100 < swim * 97, "{} of {swim}", of("Buddy"));
    assert!(of("LHA-Probe") * 2 < of("Buddy"), "{} of {}", of("LHA-Probe"), of("Buddy"));
    assert!(
        of("LHA-Suspicion") * 2 < of("LHA-Probe"),
        "{} of {}",
        of("LHA-Suspicion"),
        of("LHA-Probe")
    );
    assert!(
        of("Lifeguard") * 2 < of("LHA-Suspicion"),
        "{} of {}",
        of("Lifeguard"),
        of("LHA-Suspicion")
    );
    assert!(is_published_order(&rows), "{}", table(&rows));
    let ours = row(&rows, "chinwag");
    assert_eq!(ours.at_healthy, 0, "healthy members must not lose each other");
    assert!(ours.false_positives * 100 < swim, "{} of {swim}", ours.false_positives);
    for (name, row) in &rows {
        assert_eq!((row.runs, row.missed, row.first.len(), row.last.len()), (1, 0, 8, 8), "{name}");
        // Detection takes a few probes plus the shortest suspicion, which lasts 4 or 5 times
        // log10(128) probe intervals.
        let median = percentile(&row.first, 50).expect("slow members are found");
        assert!((8.0..16.0).contains(&median), "{name}: {median}");
        assert!(row.first <= row.last, "{name}");
    }
}

#[test]
#[ignore = "slow"]
fn the_result_does_not_depend_on_the_number_of_threads() {
    let grid = Grid {
        slow: vec![2],
        spans: vec![4_096],
        gaps: vec![1_024],
        ..Grid::quick(Slowness::FullPause)
    };
    assert_eq!(compare(&configurations(), &grid, 1), compare(&configurations(), &grid, 3));
}

#[test]
#[ignore = "slow"]
fn a_death_is_detected_by_the_first_and_reported_by_the_last_of_the_healthy() {
    let slow = BTreeSet::from([7, 9]);
    let declared = |at, observer, subject| DeclaredDeath { at, observer, subject, life: (1, 0) };
    let everybody = (0..128).filter(|node| !slow.contains(node));
    let mut declared_deaths: Vec<DeclaredDeath> = vec![declared(100, 9, 7)];
    declared_deaths.extend((200..).zip(everybody).map(|(at, observer)| declared(at, observer, 7)));
    declared_deaths.push(declared(900, 0, 7));
    declared_deaths.push(declared(950, 1, 9));
    let row = detection(&declared_deaths, &slow, 50);
    assert_eq!(row.first, [150, 900]);
    assert_eq!(row.last, [150 + 125]);
    assert_eq!(row.missed, 1);
}

#[test]
#[ignore = "slow"]
fn every_part_alone_differs_from_swim_in_that_part() {
    let configurations = configurations();
    let of =
        |wanted: &str| &configurations.iter().find(|(name, _)| *name == wanted).expect("named").1;
    let swim = of("SWIM");
    assert!(!swim.second_hand_deaths_doubted && !swim.pause_guard && !swim.buddy && !swim.nacks);
    assert_eq!((swim.awareness_max, swim.suspicion_max_mult), (0, 1));
    assert_eq!(*of("Buddy"), Config { buddy: true, ..swim.clone() });
    assert_eq!(*of("LHA-Probe"), Config { awareness_max: 8, nacks: true, ..swim.clone() });
    assert_eq!(*of("LHA-Suspicion"), Config { suspicion_max_mult: 6, ..swim.clone() });
    let all = Config {
        buddy: true,
        awareness_max: 8,
        nacks: true,
        suspicion_max_mult: 6,
        ..swim.clone()
    };
    assert_eq!(*of("Lifeguard"), all);
    assert_eq!(*of("chinwag"), Config::lan());
    for (name, config) in &configurations {
        assert_eq!(config.validate(), Ok(()), "{name}");
    }
}

#[test]
#[ignore = "slow"]
fn a_table_has_a_row_a_configuration_and_shares_of_the_first() {
    let swim = Row {
        false_positives: 200,
        messages: 4_000_000,
        first: vec![1_500_000_000],
        ..Row::default()
    };
    let other = Row { false_positives: 5, ..Row::default() };
    let text = table(&[("SWIM", swim.clone()), ("other", other.clone())]);
    assert!(
        text.contains("| SWIM | 200 | 100.00 | 0 | 0.00 | 1.5 / 1.5 | - | 4.00 | 0.00 |"),
        "{text}"
    );
    assert!(text.contains("| other | 5 | 2.50 |"), "{text}");
    assert_eq!(other.report("other", &swim)["false_positives_percent"], 2.5);
    assert_eq!(other.report("other", &Row::default())["false_positives_percent"], Value::Null);
}
