use super::*;

const HOUR: u64 = 3_600;
const WEEK: u64 = 7 * 24 * HOUR;

/// What happens around the local replica, which has the id 1.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// It is live in this phase, and speaks.
    Is(u64, Phase),
    /// The local replica is in this phase.
    Own(Phase),
    /// The local replica has caught up, which it began to do so many steps ago.
    CaughtUp(u64),
    Answers(u64, Phase),
    Dies(u64),
    Leaves(u64),
    Forget(u64),
    /// So many seconds pass.
    Wait(u64),
    Restart,
}

use Phase::{Founding, Joining, Voting};
use Step::{Answers, CaughtUp, Dies, Forget, Is, Leaves, Own, Restart, Wait};

struct Bench {
    census: Census,
    roster: Roster,
    live: BTreeMap<u64, Phase>,
    own: Phase,
    now: Instant,
}

impl Bench {
    /// A cluster of `count` voters after `steps`.
    fn after(config: Config, count: u64, steps: &[Step]) -> Self {
        let (census, now) = (Census::new(config), Instant::ZERO);
        let mut bench =
            Self { census, roster: Roster::default(), live: BTreeMap::new(), own: Voting, now };
        (2..=count).for_each(|id| bench.step(Is(id, Voting)));
        steps.iter().for_each(|step| bench.step(*step));
        bench
    }

    fn step(&mut self, step: Step) {
        self.now = self.now + Duration::from_secs(1);
        match step {
            Is(id, phase) => {
                self.live.insert(id, phase);
                self.look();
                self.roster.members.insert(id.into(), Standing::default());
            }
            Own(phase) => self.own = phase,
            Answers(id, phase) => self.census.handle_phase(id.into(), phase),
            CaughtUp(ago) => {
                self.own = Voting;
                self.census
                    .handle_arrival(Instant::from_nanos(self.now.as_nanos() - ago * 1_000_000_000));
            }
            Dies(id) => _ = self.live.remove(&id),
            Leaves(id) => {
                self.live.remove(&id);
                self.roster.members.get_mut(&id.into()).expect("met").has_left = true;
            }
            Forget(id) => self.roster.record(id.into(), Change::Removed),
            Wait(seconds) => self.now = self.now + Duration::from_secs(seconds),
            Restart => self.census = Census::new(self.census.config),
        }
        self.look();
        for (id, change) in self.census.poll_changes(self.now, &self.roster, self.own) {
            self.roster.record(id, change);
        }
    }

    fn look(&mut self) {
        let sighting = |(&id, &phase): (&u64, &Phase)| Sighting {
            id: id.into(),
            epoch: 1,
            phase,
            data_center: "",
        };
        let live: Vec<_> = self.live.iter().map(sighting).collect();
        self.census.handle_view(self.now, &live, &self.roster);
    }

    fn count(&self, leavers: Leavers) -> Count {
        self.census.count(self.now, &self.roster, &Reported::new(), self.own, leavers)
    }
}

/// docs/protocol.md §6.3.8, §6.3.12, §6.5.5: replicas at the start and what happens; then how many
/// `Quorum` and `All` count, and whether tombstones are purged.
#[test]
fn replicas_are_removed_one_at_a_time() {
    type Row = (u64, &'static [Step], usize, usize, bool);
    let rows: [Row; 28] = [
        (3, &[], 3, 3, true),
        (3, &[Dies(2)], 3, 3, false),
        (3, &[Dies(2), Wait(WEEK)], 2, 2, true),
        (3, &[Dies(2), Wait(WEEK), Restart], 2, 2, true),
        (3, &[Dies(2), Wait(WEEK), Is(2, Voting), Dies(2)], 3, 3, false),
        (3, &[Dies(2), Forget(2)], 2, 2, true),
        // A minority removes nobody, until a majority is back.
        (3, &[Dies(2), Dies(3), Wait(WEEK)], 3, 3, false),
        (3, &[Dies(2), Dies(3), Wait(WEEK), Restart, Is(3, Voting)], 2, 2, true),
        // The removed do not count against the majority.
        (5, &[Dies(2), Dies(3), Wait(WEEK), Dies(4), Wait(WEEK)], 2, 2, true),
        (3, &[Leaves(2)], 2, 2, true),
        (3, &[Leaves(2), Leaves(3)], 2, 1, false),
        (3, &[Leaves(2), Leaves(3), Wait(WEEK)], 2, 1, true),
        (3, &[Leaves(2), Leaves(3), Forget(2)], 1, 1, false),
        (3, &[Leaves(2), Leaves(3), Forget(2), Forget(3)], 1, 1, true),
        (3, &[Leaves(2), Wait(HOUR), Leaves(3)], 1, 1, false),
        (7, &[Leaves(2), Leaves(3), Leaves(4), Wait(HOUR)], 5, 4, true),
        (7, &[Leaves(2), Leaves(3), Leaves(4), Wait(HOUR), Wait(HOUR)], 4, 4, true),
        // The hour begins when a majority is live.
        (5, &[Leaves(2), Leaves(3), Dies(4), Wait(HOUR), Is(4, Voting)], 4, 3, true),
        // A replica that catches up after a leave removes that leaver.
        (4, &[Leaves(2), Own(Joining), Leaves(3)], 3, 2, false),
        (4, &[Leaves(2), Own(Joining), CaughtUp(1), Leaves(3)], 2, 2, true),
        (3, &[Own(Joining), Leaves(2), CaughtUp(2), Leaves(3)], 2, 1, false),
        // It removes one only, and those who see it catch up remove none of their own.
        (6, &[Leaves(2), Leaves(3), Leaves(4), Own(Joining), CaughtUp(1)], 4, 3, true),
        (3, &[Leaves(2), Is(4, Joining), Is(4, Voting), Leaves(3)], 3, 2, false),
        // The hour begins again when another replica has removed a leaver.
        (7, &[Leaves(2), Leaves(3), Leaves(4), Wait(HOUR - 9), Forget(2), Wait(9)], 5, 4, true),
        // The last voter counts after its leave, for as long as the others are joining.
        (2, &[Own(Joining), Leaves(2)], 2, 1, false),
        (2, &[Own(Joining), Is(3, Joining), Leaves(2), Wait(HOUR)], 3, 2, true),
        (2, &[Own(Joining), Is(3, Joining), Leaves(2), Forget(2)], 2, 2, true),
        (1, &[Own(Joining), Is(2, Joining), Leaves(2)], 1, 1, false),
    ];
    for (count, steps, quorum, all, purges) in rows {
        let bench = Bench::after(Config::default(), count, steps);
        let without = bench.census.purged_without(bench.now, &bench.roster);
        let totals = [Leavers::AllButOne, Leavers::None].map(|it| bench.count(it).total);
        assert_eq!((totals, without.is_some()), ([quorum, all], purges), "{count} {steps:?}");
    }
}

/// docs/protocol.md §6.3.11: whether reads may go without the vote of replica 3.
#[test]
fn a_replica_is_taken_for_joining_only_by_fresh_news() {
    let rows: [(&[Step], bool); 11] = [
        (&[Is(3, Joining)], true),
        (&[Is(3, Founding)], true),
        (&[Is(3, Joining), Dies(3)], true),
        (&[Is(3, Founding), Dies(3)], false),
        (&[Is(3, Joining), Dies(3), Restart], false),
        (&[Is(3, Joining), Answers(3, Voting)], false),
        (&[Is(3, Voting), Answers(3, Joining), Wait(1)], true),
        (&[Is(3, Voting), Answers(3, Joining), Is(3, Joining), Is(3, Voting)], false),
        (&[Is(3, Joining), Is(4, Joining)], true),
        (&[Is(3, Joining), Is(2, Joining)], false),
        (&[Is(3, Joining), Is(2, Joining), Answers(3, Joining)], true),
    ];
    for (steps, is_joining) in rows {
        let count = Bench::after(Config::default(), 2, steps).count(Leavers::AllButOne);
        let seat = count.seats.iter().find(|seat| seat.id == 3.into()).expect("it counts");
        assert_eq!(seat.is_joining, is_joining, "{steps:?}");
    }
}

/// docs/protocol.md §6.3.8: others that are live, others that are away, what is configured, and how
/// many replicas there are.
#[test]
fn replicas_count_whether_or_not_they_are_live() {
    let rows = [
        (0, 0, None, 1, 1),
        (2, 0, None, 1, 3),
        (0, 2, None, 1, 3),
        (0, 0, None, 3, 3),
        (1, 3, None, 3, 5),
        (0, 0, Some(3), 1, 3),
        (2, 1, Some(3), 1, 3),
        (4, 1, Some(3), 1, 5),
    ];
    for (live, away, replicas, replicas_min, total) in rows {
        let config = Config { replicas, replicas_min, ..Config::default() };
        let deaths: Vec<Step> = (2..2 + away).map(Dies).collect();
        let count = Bench::after(config, 1 + live + away, &deaths).count(Leavers::AllButOne);
        assert_eq!(count.total, total, "{live} {away} {config:?}");
        assert!(count.seats.len() < total);
        assert_eq!(count.seats.iter().take_while(|seat| seat.is_live).count() as u64, live);
    }
}

/// docs/protocol.md §6.3.8: a new replica counts whom the voters report, as if it had met them.
#[test]
fn reported_replicas_count() {
    let bench = Bench::after(Config::default(), 3, &[Leaves(3), Forget(3)]);
    let reported = [(3, false), (7, false), (8, true), (9, true)];
    let reported = reported.map(|(id, has_left)| (NodeId::new(id), has_left)).into();
    let count = |it| bench.census.count(bench.now, &bench.roster, &reported, Joining, it).missing();
    assert_eq!(count(Leavers::AllButOne), [7, 9].map(NodeId::new));
    assert_eq!(count(Leavers::None), [NodeId::new(7)]);
}

/// docs/protocol.md §6.3.8: the word of a single voter decides only the reads of a joining replica.
#[test]
fn writes_go_by_the_rosters_of_all() {
    let census = Bench::after(Config::default(), 2, &[Is(3, Joining), Is(4, Joining)]).census;
    for (own, access, count) in
        [(Joining, Access::Read, 1), (Joining, Access::Write, 3), (Voting, Access::Read, 3)]
    {
        assert_eq!(census.witnesses(own, access).len(), count, "{own:?} {access:?}");
    }
}
