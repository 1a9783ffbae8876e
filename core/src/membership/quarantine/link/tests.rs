use alloc::vec::Vec;

use super::*;

const SPAN: Duration = Duration::from_millis(7_250);
const WAIT: Duration = Duration::from_millis(100);

fn at(secs: u64) -> Instant {
    Instant::from_nanos(1_000_000_000_000) + Duration::from_secs(secs)
}

/// Returns a completed check in which `answers` pings were answered.
fn check(answers: u32) -> LinkCheck {
    let mut check = LinkCheck::new(at(0), SPAN, WAIT);
    while check.goes_on(check.due()) {
        assert!(!check.answered(Instant::ZERO), "an answer to an earlier check does not count");
        if check.sent <= answers {
            assert_eq!(check.answered(at(0)), answers == ANSWERS_GOOD);
        }
    }
    assert_eq!(check.due(), at(0) + SPAN + WAIT);
    check
}

/// §4.16.1: the conditions under which a node quarantines itself.
#[test]
fn few_answers_are_evidence_if_others_accuse_the_node_and_are_well() {
    let one_way = Some(Cause::OneWay);
    // Columns: acks, accusers, whether the node still hears others, other accused members, cluster
    // size, verdict.
    for (answers, accusers, is_heard, others, members, expected) in [
        (0, &[1, 2][..], true, 0, 3, one_way),
        (1, &[1, 2], true, 0, 3, Some(Cause::Lossy)),
        (9, &[1, 1, 2, 3], true, 0, 3, Some(Cause::Lossy)),
        // With only one accuser, the accuser's link may be the bad one.
        (0, &[1, 1], true, 0, 3, None),
        (0, &[], true, 0, 3, None),
        // The node hears no member, so it is cut off.
        (0, &[1, 2], false, 0, 3, None),
        // If a quarter of the members are accused too, the whole network is bad.
        (0, &[1, 2], true, 1, 4, None),
        (0, &[1, 2], true, 1, 5, one_way),
        (0, &[1, 2], true, 2, 5, None),
        (0, &[1, 2], true, 249, 1_000, one_way),
        (0, &[1, 2], true, 250, 1_000, None),
    ] {
        let mut check = check(answers);
        check.is_in_touch = is_heard;
        let accusers: Vec<NodeId> = accusers.iter().copied().map(NodeId::new).collect();
        check.accused(&accusers);
        // Each other member is accused twice, and counts once.
        for id in (0..others).chain(0..others) {
            check.other_accused(NodeId::new(id), members);
        }
        let verdict = check.verdict(members);
        assert_eq!(verdict, expected, "{answers}, {accusers:?}, {is_heard}, {others}, {members}");
    }
}

/// §4.16.1.
#[test]
fn only_what_is_heard_in_the_middle_shows_that_the_node_is_not_cut_off() {
    for (sent, expected) in [(20, false), (21, true), (60, true), (61, false), (96, false)] {
        let mut check = LinkCheck::new(at(0), SPAN, WAIT);
        (0..sent).for_each(|_| assert!(check.goes_on(check.due())));
        check.heard();
        assert_eq!(check.is_in_touch, expected, "{sent}");
    }
}

/// §4.16.1: the last pings alone show that the link has become good.
#[test]
fn ten_answers_show_a_good_link() {
    let mut check = LinkCheck::new(at(0), SPAN, WAIT);
    (0..EVEN).for_each(|_| assert!(check.goes_on(check.due())));
    let ends = check.due();
    let answers: Vec<bool> = (0..10)
        .map(|_| {
            assert!(check.due() == ends && check.goes_on(ends), "they are sent together");
            check.answered(ends)
        })
        .collect();
    assert_eq!(answers, [[false; 9].as_slice(), &[true]].concat());
}
