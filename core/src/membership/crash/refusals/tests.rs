//! The check of one possible crash: the effect of each dial result, ack and vote
//! (`docs/protocol.md` §4.15).

extern crate std;

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;

use std::vec::Vec;

use super::*;
use crate::id::Epoch;
use crate::membership::Cause;
use crate::rng::Rng;

const SUBJECT: Run = Run { id: NodeId::new(9), epoch: Epoch::new(5) };
/// Times after which the wait for acks, and the wait for votes, is over.
const PINGED: Duration = Duration::from_millis(30);
const VOTED: Duration = Duration::from_millis(100);

fn host(id: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, id))
}

fn home(id: u8) -> SocketAddr {
    SocketAddr::new(host(id), 7_000)
}

fn observer(id: u8) -> Observer {
    Observer { id: NodeId::new(id.into()), host: host(id) }
}

/// Node 1, which observes node 9 beside nodes 2 and 3.
struct Bench {
    machine: Refusals,
    now: Instant,
    said: Vec<Effect>,
}

impl Bench {
    fn new() -> Self {
        let mut machine = Refusals::default();
        let now = Instant::from_nanos(1_000_000_000);
        machine.observe(now, PING_FIRST, &[(SUBJECT, home(9))]);
        machine.heard(now, SUBJECT, true, &mut Vec::new());
        Self { machine, now, said: Vec::new() }
    }

    fn inputs(&self) -> RefusalInputs {
        let ping_wait = Duration::from_millis(20);
        RefusalInputs { now: self.now, ping_wait, vote_wait: VOTED, own: observer(1) }
    }

    fn lost(&mut self) -> &mut Self {
        self.lost_with(Observers::Members([observer(2), observer(3)].into_iter().collect()))
    }

    fn lost_with(&mut self, observers: Observers) -> &mut Self {
        let inputs = self.inputs();
        self.machine.lost(inputs, SUBJECT, observers, &mut self.said);
        self
    }

    fn dialed(&mut self, id: u8, dialed: Dialed) -> &mut Self {
        let inputs = self.inputs();
        self.machine.dialed(inputs, home(id), dialed, &mut self.said);
        self
    }

    fn voted(&mut self, id: u8, vote: Vote) -> &mut Self {
        let inputs = self.inputs();
        self.machine.voted(inputs, (SUBJECT, home(9)), observer(id), vote, &mut self.said);
        self
    }

    fn heard(&mut self) -> &mut Self {
        self.machine.heard(self.now, SUBJECT, true, &mut self.said);
        self
    }

    /// Time passes, deadline by deadline.
    fn pass(&mut self, span: Duration) -> &mut Self {
        let end = self.now + span;
        while let Some(due) = self.machine.due().filter(|&due| due <= end) {
            assert!(due >= self.now, "a deadline is not in the past");
            self.now = due;
            let inputs = self.inputs();
            self.machine.pass(inputs, &mut self.said);
            assert!(self.machine.due().is_none_or(|next| next > due), "a deadline moves on");
        }
        self.now = end;
        self
    }

    fn death(&self) -> Option<Death> {
        self.said.iter().find_map(|effect| match effect {
            Effect::DeclareDead(SUBJECT, death) => Some(Death::clone(death)),
            _ => None,
        })
    }

    fn has_accused(&self) -> bool {
        self.said.contains(&Effect::Vote(NodeId::new(2), SUBJECT, Vote::Dead))
    }
}

/// The usual sequence: a lost connection, a refused dial, unanswered pings, and the votes.
#[test]
fn two_observers_are_enough_once_all_have_voted() {
    let mut bench = Bench::new();
    bench.lost();
    assert_eq!(bench.said, [Effect::Dial(home(9))]);
    bench.dialed(9, Dialed::Refused);
    assert!(!bench.has_accused(), "it has not had the time to answer");
    bench.pass(PINGED);
    assert!(bench.has_accused());
    assert_eq!(bench.death(), None);
    bench.voted(2, Vote::Dead);
    assert_eq!(bench.death(), None, "the third has not voted");
    bench.voted(3, Vote::Unknown);
    assert_eq!(bench.death(), Some(Death::new(Cause::Refused, [1, 2].map(NodeId::new))));
    assert_eq!(bench.said.last(), Some(&Effect::PassOn(SUBJECT.id)));
    assert_eq!(bench.machine.len(), 0);
}

/// Each row omits one piece of evidence, so the member must not be declared dead.
#[test]
fn without_any_one_of_these_nobody_dies() {
    type Story = fn(&mut Bench);
    let table: [(&str, Story); 8] = [
        ("the own connection was not lost", |bench| {
            bench.voted(2, Vote::Dead).dialed(9, Dialed::Refused);
            bench.pass(PINGED).voted(3, Vote::Dead);
        }),
        ("the dial was accepted", |bench| {
            bench.lost().dialed(9, Dialed::Connected).pass(PINGED);
            bench.voted(2, Vote::Dead).voted(3, Vote::Dead);
        }),
        ("the dial has failed otherwise", |bench| {
            bench.lost().dialed(9, Dialed::Failed).pass(PINGED);
            bench.voted(2, Vote::Dead).voted(3, Vote::Dead);
        }),
        ("a ping was answered", |bench| {
            bench.lost().dialed(9, Dialed::Refused);
            bench.pass(PINGED / 2).heard().pass(PINGED).voted(2, Vote::Dead).voted(3, Vote::Dead);
        }),
        ("an observer does not vote", |bench| {
            bench.lost().dialed(9, Dialed::Refused).pass(PINGED).voted(2, Vote::Dead);
        }),
        ("nobody else accuses it", |bench| {
            bench.lost().dialed(9, Dialed::Refused).pass(PINGED);
            bench.voted(2, Vote::Unknown).voted(3, Vote::Unknown);
        }),
        ("one has a veto", |bench| {
            bench.lost().dialed(9, Dialed::Refused).pass(PINGED);
            bench.voted(2, Vote::Dead).voted(3, Vote::Alive);
        }),
        ("no datagram of it has come for long", |bench| {
            bench.pass(HEARD_FOR + Duration::from_secs(1));
            bench.lost().dialed(9, Dialed::Refused).pass(PINGED);
            bench.voted(2, Vote::Dead).voted(3, Vote::Dead);
        }),
    ];
    for (why, story) in table {
        let mut bench = Bench::new();
        story(&mut bench);
        bench.pass(CASE_LIFETIME * 2);
        assert_eq!(bench.death(), None, "{why}");
        assert_eq!(bench.machine.len(), 0, "{why}: the case ends");
    }
}

#[test]
fn a_missing_vote_is_reported_once_and_still_counts_when_it_comes() {
    let reports = |bench: &Bench| bench.said.iter().filter(|&it| *it == Effect::Undecided).count();
    let mut bench = Bench::new();
    bench.lost().dialed(9, Dialed::Refused).pass(PINGED).voted(2, Vote::Dead);
    assert_eq!(reports(bench.pass(VOTED / 2)), 0);
    assert_eq!(reports(bench.pass(VOTED * 10)), 1);
    assert_eq!(bench.death(), None);
    assert!(bench.voted(3, Vote::Unknown).death().is_some());
}

#[test]
fn a_suspect_is_dialled_again_although_it_has_refused_before() {
    let death = Arc::new(Death::new(Cause::Refused, [NodeId::new(1)]));
    let mut bench = Bench::new();
    bench.lost().dialed(9, Dialed::Refused).pass(Duration::from_secs(1)).said.clear();
    bench.machine.reported(bench.inputs(), SUBJECT, home(9), death, &mut bench.said);
    assert_eq!(bench.pass(PINGED).said, [Effect::Dial(home(9))]);
}

/// Two accusers on one host share its firewall. They suffice only if all observers are on that
/// host.
#[test]
fn accusers_are_on_two_hosts_if_there_are_two() {
    let neighbour = Observer { id: NodeId::new(2), host: host(1) };
    for (others, dies) in [([neighbour, observer(3)], false), ([neighbour; 2], true)] {
        let mut bench = Bench::new();
        bench.lost_with(Observers::Members(others.into_iter().collect()));
        bench.dialed(9, Dialed::Refused).pass(PINGED);
        let inputs = bench.inputs();
        bench.machine.voted(inputs, (SUBJECT, home(9)), neighbour, Vote::Dead, &mut bench.said);
        if others.contains(&observer(3)) {
            bench.voted(3, Vote::Unknown);
        }
        bench.pass(VOTED * 2);
        assert_eq!(bench.death().is_some(), dies, "{others:?}");
    }
}

#[test]
fn alone_it_takes_two_refusals() {
    let mut bench = Bench::new();
    bench.lost_with(Observers::Nobody).dialed(9, Dialed::Refused).pass(PINGED);
    assert_eq!(bench.death(), None);
    bench.pass(AGAIN_AFTER);
    let dials = bench.said.iter().filter(|&effect| *effect == Effect::Dial(home(9))).count();
    assert_eq!(dials, 2);
    bench.dialed(9, Dialed::Refused);
    assert_eq!(bench.death(), Some(Death::new(Cause::Refused, [NodeId::new(1)])));
}

/// An observer that has not lost its own connection still checks the member, and votes.
#[test]
fn an_observer_answers_those_who_accuse() {
    let to_2 = |vote| Effect::Vote(NodeId::new(2), SUBJECT, vote);
    let mut bench = Bench::new();
    bench.voted(2, Vote::Dead).dialed(9, Dialed::Refused).pass(PINGED);
    assert!(bench.said.contains(&to_2(Vote::Unknown)));
    let mut bench = Bench::new();
    bench.voted(2, Vote::Dead).heard();
    assert!(bench.said.contains(&to_2(Vote::Alive)));
    let mut bench = Bench::new();
    bench.voted(2, Vote::Dead).dialed(9, Dialed::Connected);
    assert!(!bench.said.contains(&to_2(Vote::Alive)), "its listener may be the last to go");
    bench.pass(ACCEPTED_AGAIN).dialed(9, Dialed::Connected);
    assert!(bench.said.contains(&to_2(Vote::Alive)));
}

/// The kernel closes a killed process's sockets one by one, and the listener may be the last.
#[test]
fn a_dial_that_is_accepted_once_and_then_refused_is_a_refusal() {
    let mut bench = Bench::new();
    bench.lost().dialed(9, Dialed::Connected).pass(ACCEPTED_AGAIN);
    assert_eq!(bench.said, [Effect::Dial(home(9)), Effect::Dial(home(9))]);
    bench.dialed(9, Dialed::Refused).pass(PINGED);
    bench.voted(2, Vote::Dead).voted(3, Vote::Unknown);
    assert!(bench.death().is_some());
}

#[test]
fn a_silent_member_is_dialled_until_its_listener_closes_or_it_answers() {
    for has_answered in [false, true] {
        let mut bench = Bench::new();
        bench.lost();
        for _ in 0..50 {
            bench.said.clear();
            // A datagram that was under way when the process ended proves nothing.
            bench.dialed(9, Dialed::Connected).heard().pass(ACCEPTED_AGAIN_MAX);
            assert!(bench.said.contains(&Effect::Dial(home(9))));
        }
        assert!(bench.said.contains(&Effect::Ping(SUBJECT, home(9))));
        if has_answered {
            bench.machine.acked(SUBJECT, bench.now);
            assert_eq!(bench.heard().machine.len(), 0);
        }
        bench.dialed(9, Dialed::Refused).pass(PINGED);
        bench.voted(2, Vote::Dead).voted(3, Vote::Unknown);
        assert_eq!(bench.death().is_some(), !has_answered);
    }
}

#[test]
fn two_accepted_dials_after_an_accusation_are_a_veto() {
    let veto = Effect::Vote(NodeId::new(2), SUBJECT, Vote::Alive);
    let mut bench = Bench::new();
    bench.lost().dialed(9, Dialed::Connected).pass(ACCEPTED_AGAIN).voted(2, Vote::Dead);
    bench.dialed(9, Dialed::Connected).pass(ACCEPTED_AGAIN);
    assert!(!bench.said.contains(&veto), "that dial may be older than the refusal");
    assert!(bench.dialed(9, Dialed::Connected).said.contains(&veto));
}

#[test]
fn a_second_hand_death_needs_a_refusal_and_silence() {
    let death = Arc::new(Death::new(Cause::Refused, [4, 5].map(NodeId::new)));
    for (dialed, dies) in
        [(Dialed::Refused, true), (Dialed::Failed, false), (Dialed::Connected, false)]
    {
        let mut bench = Bench::new();
        let inputs = bench.inputs();
        bench.machine.reported(inputs, SUBJECT, home(9), death.clone(), &mut bench.said);
        bench.dialed(9, dialed).pass(PINGED);
        assert_eq!(bench.death(), dies.then(|| Death::clone(&death)), "{dialed:?}");
        assert!(!bench.said.contains(&Effect::PassOn(SUBJECT.id)), "others check for themselves");
    }
}

#[test]
fn the_crashes_of_a_twentieth_of_the_hosts_are_believed_at_once() {
    for (hosts, most) in [(2, 3), (60, 3), (100, 5)] {
        let mut machine = Refusals::default();
        let admitted = |machine: &mut Refusals, now| {
            (1..=20).filter(|&id| machine.admits(now, host(id), hosts)).count()
        };
        assert_eq!(admitted(&mut machine, Instant::ZERO), most);
        assert_eq!(admitted(&mut machine, Instant::ZERO), most, "the same ones are no more");
        let later = Instant::ZERO + DEATHS_FOR;
        assert_eq!(admitted(&mut machine, later), most);
    }
}

#[test]
fn an_unreachable_member_is_reported_once() {
    let mut bench = Bench::new();
    for _ in 0..3 {
        bench.lost().dialed(9, Dialed::Refused).heard().pass(Duration::from_secs(10)).heard();
    }
    let reported = bench.said.iter().filter(|&effect| *effect == Effect::Unreachable(SUBJECT));
    assert_eq!(reported.count(), 1);
}

/// An accuser that hears from the member again must send the vote `Alive`. The other observers
/// could otherwise still act on its earlier vote `Dead`.
#[test]
fn whoever_takes_its_accusation_back_says_so_to_everybody() {
    let mut bench = Bench::new();
    bench.lost().dialed(9, Dialed::Refused).pass(PINGED);
    assert!(bench.has_accused());
    bench.heard();
    for other in [2, 3] {
        let vote = Effect::Vote(NodeId::new(other), SUBJECT, Vote::Alive);
        assert!(bench.said.contains(&vote), "{other}");
    }
}

/// [`Bench::pass`] checks that each deadline advances and every case ends. A stuck deadline would
/// block the whole machine.
#[test]
fn no_order_of_events_leaves_a_deadline_behind() {
    let mut accused = 0;
    for seed in 0..5_000 {
        let mut rng = Rng::new(seed);
        let mut bench = Bench::new();
        bench.lost();
        for _ in 0..rng.below(16) {
            let dialed = [Dialed::Refused, Dialed::Refused, Dialed::Connected, Dialed::Failed];
            let vote = [Vote::Dead, Vote::Unknown, Vote::Alive][rng.index(3)];
            match rng.below(9) {
                0..=2 => bench.dialed(9, dialed[rng.index(4)]),
                3 | 4 => bench.dialed(4, dialed[rng.index(4)]),
                5 => bench.voted([2, 3, 4][rng.index(3)], vote),
                6 => bench.pass(PINGED),
                7 => bench.pass(Duration::from_millis(rng.below_u64(600))),
                _ => bench.lost(),
            };
        }
        accused += u32::from(bench.has_accused());
        bench.pass(CASE_LIFETIME * 2);
        assert_eq!(bench.machine.len(), 0, "{seed}");
    }
    assert!(accused > 100, "{accused} of them get that far");
}

/// §4.15.8: what was reported is remembered, for a bounded number of runs.
#[test]
fn reports_are_remembered_for_so_many_runs_alone() {
    let mut machine = Refusals::default();
    let now = Instant::ZERO;
    for id in 0..200 {
        let run = Run { id: NodeId::new(id), ..SUBJECT };
        assert!(machine.is_news(now, run) && !machine.is_news(now, run));
        assert!(machine.reported.len() <= CASES_MAX);
    }
}

/// §4.15.8.
#[test]
fn a_member_that_stays_unreachable_is_reported_again() {
    let mut machine = Refusals::default();
    let is_news =
        |halves: u32| machine.is_news(Instant::ZERO + UNREACHABLE_QUIET / 2 * halves, SUBJECT);
    assert_eq!([0, 1, 2].map(is_news), [true, false, true]);
}

/// §4.15.3.
#[test]
fn a_vote_for_life_opens_no_case() {
    assert_eq!(Bench::new().voted(2, Vote::Alive).said, []);
}
