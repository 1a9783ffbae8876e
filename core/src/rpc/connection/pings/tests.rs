use super::*;

fn at(secs: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(secs)
}

#[test]
fn s5_8_1_a_silent_peer_is_asked_once() {
    let config = Config::default();
    let mut pings = Pings::new(at(0));
    assert_eq!([0, 1].map(|calls| pings.silent_at(&config, calls)), [at(30), at(5)]);
    assert!(pings.ask(at(5)));
    assert_eq!(pings.silent_at(&config, 1), at(15));
    assert!(!pings.ask(at(15)));
    pings.received(at(16));
    assert_eq!(pings.silent_at(&config, 0), at(46));
    assert!(pings.ask(at(46)), "it has answered since");
}

#[test]
fn the_shortest_round_trip_counts() {
    let mut pings = Pings::new(at(0));
    let first = pings.next_probe(at(1)).expect("none was sent");
    assert_eq!(pings.next_probe(at(5)), None, "it is too soon");
    pings.measured(at(9), first + 1);
    assert_eq!(pings.round_trip, None, "another ping was answered");
    pings.measured(at(3), first);
    for (sent, trip) in [(10, 1), (20, 3)] {
        let next = pings.next_probe(at(sent)).expect("it is time");
        pings.measured(at(sent + trip), next);
    }
    assert_eq!(pings.round_trip, Some(Duration::from_secs(1)));
}
