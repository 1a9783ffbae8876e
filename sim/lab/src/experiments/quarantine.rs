//! Measures quarantine (`docs/protocol.md` §4.16, `chinwag-sim quarantine`).
//!
//! For a few members with bad links, it measures how soon they are out, whether they return while
//! the links are bad, and how soon they return afterwards. It also checks that cluster-wide trouble
//! puts no member into quarantine.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_sim::__internals::base::choices::Seeded;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::fault::{Fault, Nodes, Quality};

use crate::protocol::{Setup, World};

/// The warm-up time before the links go bad.
const SETTLES_FOR: Duration = Duration::from_secs(30);
/// The interval at which the views are sampled.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a flapping link stays bad, and then good.
const FLIPS_EVERY: Duration = Duration::from_secs(20);

/// A fault of the links between some members and all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Packets are lost in both directions, with this chance in millionths.
    Loses(u32),
    /// Inbound packets are dropped for 20 s in every 40.
    Deaf,
    /// Outbound packets are dropped for 20 s in every 40.
    Mute,
    /// Packets in both directions are dropped for 20 s in every 40.
    Cut,
}

/// The links that the table compares, with their names.
pub const LINKS: [(&str, Link); 4] = [
    ("80 % of all packets get lost", Link::Loses(800_000)),
    ("hears nothing, for 20 s in every 40", Link::Deaf),
    ("is not heard, for 20 s in every 40", Link::Mute),
    ("is cut off, for 20 s in every 40", Link::Cut),
];

/// A cluster-wide fault that should put no member into quarantine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// Packets are lost between all members, with this chance in millionths.
    Loses(u32),
    /// One member after another is paused for `pause_forgiven`.
    Pauses,
    /// The cluster is partitioned into two halves for 30 s.
    Halves,
    /// Half of the members crash twice, 20 s apart, and restart after 5 s each time.
    Restarts,
    /// Half of the hosts refuse all new connections.
    Refuses,
}

/// The troubles that the table compares, with their names.
pub const TROUBLES: [(&str, Trouble); 10] = [
    ("nothing", Trouble::Loses(0)),
    ("10 % loss everywhere", Trouble::Loses(100_000)),
    ("20 % loss everywhere", Trouble::Loses(200_000)),
    ("30 % loss everywhere", Trouble::Loses(300_000)),
    ("40 % loss everywhere", Trouble::Loses(400_000)),
    ("50 % loss everywhere", Trouble::Loses(500_000)),
    ("pauses, one after another", Trouble::Pauses),
    ("halves that are cut off", Trouble::Halves),
    ("half of all restart, twice", Trouble::Restarts),
    ("half of all refuse connections", Trouble::Refuses),
];

/// The results of a run with bad links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// For each bad member that dropped out, the time from the start of the fault until no healthy
    /// member had it in its view.
    pub out: Vec<Duration>,
    /// The number of times that a bad member returned to a view while its link was still bad.
    pub returns: usize,
    /// For each bad member that came back, the time from the end of the fault until all healthy
    /// members had it in their views.
    pub back: Vec<Duration>,
    /// The number of healthy members that another healthy member declared dead.
    pub well_dead: usize,
}

/// The progress of one member with bad links through a run.
#[derive(Clone, Copy, Default)]
struct BadMember {
    /// Whether the member has been out at any sample.
    was_out: bool,
    /// Whether no healthy member saw it at the latest sample during the fault.
    is_out: bool,
    /// Whether all healthy members have seen it at a sample after the fault.
    is_back: bool,
}

fn plan(link: Link, bad: Nodes, members: u32, span: Duration) -> Plan {
    let all: Nodes = (0..members).collect();
    let flap = |from: &Nodes, to: &Nodes| Fault::Flap {
        from: from.clone(),
        to: to.clone(),
        one_way: link != Link::Cut,
        every: FLIPS_EVERY,
    };
    let lossy =
        |from, to, loss| Fault::Link { from, to, quality: Quality { loss, ..Quality::default() } };

    let plan = Plan::default();
    match link {
        Link::Loses(loss) => plan
            .with(SETTLES_FOR, span, lossy(bad.clone(), Vec::new(), loss))
            .with(SETTLES_FOR, span, lossy(Vec::new(), bad, loss)),
        Link::Deaf => plan.with(SETTLES_FOR, span, flap(&all, &bad)),
        Link::Mute | Link::Cut => plan.with(SETTLES_FOR, span, flap(&bad, &all)),
    }
}

/// Runs a cluster of `members` nodes, of which the last `bad` have the fault `link` for `span`.
/// Then runs it for another `span` without the fault, and returns the results.
pub fn measure(
    config: &Config,
    (members, bad): (u32, u32),
    link: Link,
    span: Duration,
    seed: u64,
) -> Report {
    let well = members - bad;
    let plan = plan(link, (well..members).collect(), members, span);
    let mut world = world(config, members, plan, seed);
    world.record_deaths();

    let begins = SimTime::after(SETTLES_FOR);
    let ends = SimTime::after(SETTLES_FOR + span);
    let mut report = Report::default();
    let mut states = vec![BadMember::default(); bad as usize];
    let mut now = begins;
    while now <= ends + span {
        world.run_until(now).expect("nothing is checked");
        for (subject, member) in (well..).map(HostId::new).zip(&mut states) {
            let seen = world.seen_by(well, subject);
            if now < ends {
                let is_out = seen == 0;
                if is_out && !member.was_out {
                    member.was_out = true;
                    report.out.push(now.since(begins));
                }
                if member.is_out && !is_out {
                    report.returns += 1;
                }
                member.is_out = is_out;
            } else if seen == well as usize && !member.is_back {
                member.is_back = true;
                report.back.push(now.since(ends));
            }
        }
        now += CHECK_INTERVAL;
    }

    let dead = world.take_deaths().into_iter();
    let is_healthy = |host: HostId| host.get() < well;
    let well_dead = dead.filter(|death| is_healthy(death.observer) && is_healthy(death.subject));
    report.well_dead = well_dead.map(|death| death.subject).collect::<BTreeSet<_>>().len();

    report.out.sort_unstable();
    report.back.sort_unstable();
    report
}

fn trouble_plan(config: &Config, trouble: Trouble, members: u32, span: Duration) -> Plan {
    let (first, second): (Nodes, Nodes) = (0..members).partition(|&node| node < members / 2);
    let link = |to: Nodes, quality| Fault::Link { from: Vec::new(), to, quality };

    let mut plan = Plan::default();
    match trouble {
        Trouble::Loses(0) => plan,
        Trouble::Loses(loss) => {
            plan.with(SETTLES_FOR, span, link(Vec::new(), Quality { loss, ..Quality::default() }))
        }
        Trouble::Pauses => {
            let lasts = config.pause_forgiven;
            let mut at = SETTLES_FOR;
            for node in (0..members).cycle() {
                if at + lasts > SETTLES_FOR + span {
                    break;
                }
                plan = plan.with(at, lasts, Fault::FullPause(node));
                at += lasts * 2;
            }
            plan
        }
        Trouble::Halves => {
            let cut = Fault::Cut { from: first, to: second, one_way: false };
            plan.with(SETTLES_FOR, Duration::from_secs(30), cut)
        }
        Trouble::Restarts => {
            for after in [0, 20].map(Duration::from_secs) {
                for &node in &second {
                    let crash = Fault::Crash { node, moves: false, keeps_clock: false };
                    plan = plan.with(SETTLES_FOR + after, Duration::from_secs(5), crash);
                }
            }
            plan
        }
        Trouble::Refuses => {
            let quality = Quality { opens_refused: true, ..Quality::default() };
            plan.with(SETTLES_FOR, span, link(second, quality))
        }
    }
}

/// Runs a cluster of `members` nodes with `trouble` for `span`, and then for another `span`.
/// Returns how many members were in quarantine at any time.
pub fn wronged(
    config: &Config,
    members: u32,
    trouble: Trouble,
    span: Duration,
    seed: u64,
) -> usize {
    let plan = trouble_plan(config, trouble, members, span);
    let mut world = world(config, members, plan, seed);

    let mut out = BTreeSet::new();
    let mut now = SimTime::ZERO;
    while now < SimTime::after(SETTLES_FOR + span * 2) {
        // Sampling every 10 s is enough: no preset has a shorter quarantine.
        now += Duration::from_secs(10);
        world.run_until(now).expect("nothing is checked");
        out.extend(world.quarantined());
    }
    out.len()
}

fn world(config: &Config, members: u32, plan: Plan, seed: u64) -> World {
    let mut config = config.clone();
    config.quarantine = true;
    let setup = Setup::unchecked(members as usize, config);
    World::new(setup, plan, seed, Box::new(Seeded::new(seed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Duration = Duration::from_secs(90);

    /// §4.16: only the members with bad links go into quarantine, and they stay there while the
    /// links are bad. A member that is cut off in both directions returns once, because the cause
    /// may have been an outage.
    #[test]
    #[ignore = "slow"]
    fn members_with_bad_links_go_out_and_stay_out() {
        for (name, link) in LINKS {
            let report = measure(&Config::lan(), (12, 1), link, SPAN, 1);
            let is_out = report.out.len() == 1 && report.out[0] <= Duration::from_secs(15);
            assert!(is_out, "{name}: {report:?}");
            assert_eq!(report.returns, usize::from(link == Link::Cut), "{name}: {report:?}");
            assert_eq!((report.back.len(), report.well_dead), (1, 0), "{name}: {report:?}");
        }
    }

    /// §4.16.1, §4.16.2: a member is not quarantined if its links are no worse than the others'.
    #[test]
    #[ignore = "slow"]
    fn trouble_that_all_have_puts_nobody_out() {
        for (seed, members) in (1..).zip([3, 5]) {
            for (name, trouble) in TROUBLES {
                let out = wronged(&Config::lan(), members, trouble, SPAN, seed);
                assert_eq!(out, 0, "{name}, {members} members");
            }
        }
    }
}
