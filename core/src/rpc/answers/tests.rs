//! The window of answers, without a connection around it.

use super::*;

#[test]
fn s5_12_7_what_nobody_takes_is_dropped_once_the_window_is_widest() {
    let at = |ms| Instant::ZERO + Duration::from_millis(ms);
    let config = Config {
        response_window: 16_384,
        response_window_max: 32_768,
        answer_wait_max: Duration::from_secs(1),
        ..Config::default()
    };
    let mut answers = Answers::new(&config, None, at(0));
    let header = FrameHeader { body_len: 20_000, ..FrameHeader::new(Kind::Response, 0) };
    let receive = |answers: &mut Answers, serial| {
        answers.begin(header).expect("there is credit");
        answers.hold(at(0), CallId { slot: 0, serial }, charge_of_message(header))
    };
    let first = receive(&mut answers, 1);
    assert_eq!(answers.begin(header), Err(Overdrawn));
    assert_eq!((answers.next_at(), answers.make_room(at(100), None)), (Some(at(100)), None));
    assert_eq!(answers.next_at(), None, "the window is larger than what is held");
    assert_eq!(answers.take_grant().map(|(_, total)| total), Some(32_768));

    let second = receive(&mut answers, 2);
    assert_eq!(answers.make_room(at(200), None), None, "nobody has waited for long");
    assert_eq!(answers.next_at(), Some(at(1_000)));
    assert_eq!(answers.make_room(at(1_000), None), Some(CallId { slot: 0, serial: 1 }));
    let charges = [first, second].map(|held| match held.0 {
        HeldKind::Answer { serial, .. } => answers.take(serial),
        _ => panic!("it is an answer"),
    });
    assert_eq!(charges, [0, charge_of_message(header)], "what was dropped is not given back twice");
}

/// A caller may look at its answer late, or never, while others go on for long.
#[test]
fn s5_12_7_answers_that_are_taken_leave_nothing_behind_one_that_is_not() {
    let (now, call) = (Instant::ZERO, CallId { slot: 0, serial: 1 });
    let mut answers = Answers::new(&Config::default(), None, now);
    let _untaken = answers.hold(now, call, 10_000);
    for serial in 2..=100 {
        let _taken = answers.hold(now, call, 20_000);
        assert_eq!((answers.take(serial), answers.take(serial)), (20_000, 0));
    }
    assert_eq!(answers.untaken.len(), 1);
    assert_eq!((answers.take(1), answers.untaken.len()), (10_000, 0));
}
