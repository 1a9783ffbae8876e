//! [`Plan`]: what a seed decides before the program starts.

use std::ops::Range;
use std::time::Duration;

use chinwag::protocol::rng::{Rng, mix};
use chinwag::protocol::rpc;
use chinwag_sim::{millis, secs};

use super::body;
use super::bulk::Bulk;
use super::op::{GUEST, Host, NODES, ServiceName};

const KIB: u32 = 1024;
const MIB: u32 = 1024 * KIB;

/// A source of random choices.
pub(super) struct Dice(Rng);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(Rng::new(mix(seed)))
    }

    /// Returns an independent source of random choices.
    pub(super) fn split(&mut self) -> Self {
        Self::new(self.0.next_u64())
    }

    pub(super) fn below(&mut self, bound: u32) -> u32 {
        self.0.below(bound)
    }

    pub(super) fn percent(&mut self, chance: u32) -> bool {
        self.below(100) < chance
    }

    pub(super) fn among(&mut self, range: Range<usize>) -> usize {
        range.start + self.0.index(range.len())
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.index(choices.len())]
    }

    /// Returns a time below `max`.
    pub(super) fn time(&mut self, max: Duration) -> Duration {
        max * self.below(100_000) / 100_000
    }

    /// Returns a caller, and a node on another host.
    fn pair(&mut self) -> (Host, Host) {
        let to = self.below(NODES);
        ((to + 1 + self.below(GUEST)) % (GUEST + 1), to)
    }

    /// Returns two nodes.
    fn link(&mut self) -> (Host, Host) {
        let one = self.below(NODES);
        (one, (one + 1 + self.below(NODES - 1)) % NODES)
    }

    /// Returns a node that may end. The guest shares the process of the first node, which stays.
    fn mortal(&mut self) -> Host {
        1 + self.below(NODES - 1)
    }
}

/// Something that happens during a burst.
#[derive(Clone, Copy, Debug)]
pub(super) enum Incident {
    /// Everybody changes the secret, as the manual says.
    Rotation,
    /// A service is removed, and another instance is added after a while.
    Replacement {
        host: Host,
        service: ServiceName,
        gap: Duration,
    },
    /// A node leaves, is shut down, and starts again.
    Leave {
        host: Host,
    },
    /// A node leaves and starts again, while more messages are queued for it than its window holds.
    LeaveWithQueue {
        host: Host,
    },
    Thin {
        link: (Host, Host),
        bytes_per_second: u32,
        lasts: Duration,
    },
    /// Calls at this percentage of the capacity.
    Flood {
        pair: (Host, Host),
        percent: u32,
    },
    /// More calls than there are slots, which are then dropped at once.
    Batch {
        pair: (Host, Host),
    },
    /// More long polls than there are slots for short calls.
    Polls {
        pair: (Host, Host),
    },
    /// Several senders keep the slow service busy for longer than the default timeout.
    Backlog {
        to: Host,
    },
    Bulk(Bulk),
    Resets {
        link: (Host, Host),
        per_million: u32,
        lasts: Duration,
    },
    /// Streams stand still, and datagrams pass.
    Stall {
        link: (Host, Host),
        lasts: Duration,
    },
    Partition {
        host: Host,
        lasts: Duration,
    },
    Crash {
        host: Host,
        down: Duration,
    },
}

/// What follows a burst.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rest {
    For(Duration),
    /// One node calls another. When their connection has been idle for this time, the other one
    /// subscribes.
    Crossing {
        link: (Host, Host),
        after: Duration,
    },
}

#[derive(Clone, Debug)]
pub(super) struct Burst {
    pub(super) seed: u64,
    /// The time over which each task spreads its steps.
    pub(super) span: Duration,
    /// The percentage of large bodies.
    pub(super) large: u32,
    /// Each with its delay from the start of the burst.
    pub(super) incidents: Vec<(Duration, Incident)>,
    pub(super) rest: Rest,
}

impl Burst {
    pub(super) fn has_backlog(&self) -> bool {
        let is_backlog =
            |it| matches!(it, Incident::Backlog { .. } | Incident::LeaveWithQueue { .. });
        self.incidents.iter().any(|&(_, it)| is_backlog(it))
    }
}

/// The windows and budgets of the nodes.
#[derive(Clone, Copy)]
pub(super) enum Limits {
    Small,
    Default,
}

#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Whether time is virtual, and one task runs at a time. On sockets nothing is timed.
    pub(super) is_simulated: bool,
    pub(super) rpc: rpc::Config,
    /// A budget of the nodes that large requests can exhaust.
    pub(super) held_max: Option<usize>,
    /// Whether membership lets connections become idle, as it does with most in a large cluster.
    pub(super) has_idle_connections: bool,
    pub(super) bursts: Vec<Burst>,
}

impl Plan {
    pub(super) fn draw(seed: u64, has_faults: bool) -> Self {
        let dice = &mut Dice::new(seed);
        let is_shrunk = dice.percent(75);
        let mut plan = Self {
            is_simulated: true,
            rpc: if is_shrunk { shrunk(dice) } else { rpc::Config::default() },
            held_max: dice.percent(15).then_some(3 * MIB as usize),
            has_idle_connections: dice.percent(60),
            bursts: Vec::new(),
        };
        plan.bursts = (0..3).map(|_| plan.burst(dice, has_faults)).collect();
        plan
    }

    /// Draws one burst of bulk transfers, within small limits or the default ones.
    pub(super) fn draw_bulk(seed: u64, limits: Limits) -> Self {
        let dice = &mut Dice::new(seed);
        let (rpc, count_max, len_max) = match limits {
            Limits::Small => (shrunk(dice), 300, body::LEN_MAX),
            Limits::Default => (rpc::Config::default(), 3_000, body::BULK_LEN_MAX),
        };
        let bulks: Vec<_> =
            (0..dice.among(3..9)).map(|_| Bulk::draw(dice, count_max, len_max)).collect();
        let bulks = bulks.into_iter().map(|bulk| bulk.with_drawn_priority(dice));
        let incidents = bulks.map(|bulk| (Duration::ZERO, Incident::Bulk(bulk))).collect();
        let rest = Rest::For(Duration::ZERO);
        let bursts = vec![Burst { seed, span: millis(5), large: 1, incidents, rest }];
        Self { is_simulated: true, rpc, held_max: None, has_idle_connections: true, bursts }
    }

    pub(super) fn draw_for_sockets(seed: u64) -> Self {
        let dice = &mut Dice::new(seed);
        let (host, service) = (dice.below(NODES), dice.pick(&ServiceName::ALL));
        let incidents = [
            Incident::Replacement { host, service, gap: millis(5) },
            Incident::Rotation,
            Incident::Leave { host: dice.mortal() },
        ];
        let bursts = incidents.map(|incident| Burst {
            seed: dice.0.next_u64(),
            span: millis(100),
            large: 5,
            incidents: vec![(dice.time(millis(50)), incident)],
            rest: Rest::For(Duration::ZERO),
        });
        // No timer of a connection may fire on a busy host.
        let long = secs(120);
        let rpc = rpc::Config {
            room_wait_max: long,
            hello_timeout: long,
            keepalive_calls: long,
            keepalive_timeout: long,
            drain_timeout: long,
            ..shrunk(dice)
        };
        let bursts = bursts.into();
        Self { is_simulated: false, rpc, held_max: None, has_idle_connections: false, bursts }
    }

    /// Returns how many calls to one peer can be open outside handlers, if that is few.
    pub(super) fn few_slots(&self) -> Option<usize> {
        let max = self.rpc.in_flight_max as usize;
        (max <= 64).then_some(max - max / 4)
    }

    fn burst(&self, dice: &mut Dice, has_faults: bool) -> Burst {
        let span = dice.pick(&[millis(5), millis(200), secs(3)]);
        let mut incidents: Vec<(Duration, Incident)> = Vec::new();
        for _ in 0..dice.pick(&[1, 1, 2, 3]) {
            let is_fault = has_faults && dice.percent(50);
            let incident = if is_fault { fault(dice) } else { self.ordinary(dice) };
            let at = match incident {
                Incident::Thin { .. } => Duration::ZERO,
                _ => dice.time(span + millis(20)),
            };
            if incidents.iter().all(|(_, other)| !clash(other, &incident)) {
                incidents.push((at, incident));
            }
        }
        let rest = match dice.below(4) {
            0 => Rest::For(dice.time(secs(2))),
            1 => Rest::For(secs(55) + dice.time(secs(7))),
            _ => {
                let after = secs(60) - Duration::from_micros(400) + dice.time(millis(1));
                Rest::Crossing { link: dice.link(), after }
            }
        };
        Burst { seed: dice.0.next_u64(), span, large: dice.pick(&[1, 1, 4, 15]), incidents, rest }
    }

    fn ordinary(&self, dice: &mut Dice) -> Incident {
        match dice.below(13) {
            0..3 => Incident::Rotation,
            3 if dice.percent(50) => Incident::LeaveWithQueue { host: dice.mortal() },
            3..6 => Incident::Leave { host: dice.mortal() },
            6..8 => Incident::Thin {
                link: dice.link(),
                bytes_per_second: dice.pick(&[MIB, 4 * MIB]),
                lasts: secs(2) + dice.time(secs(8)),
            },
            8 => Incident::Replacement {
                host: dice.below(NODES),
                service: dice.pick(&ServiceName::ALL),
                gap: dice.pick(&[Duration::ZERO, millis(20)]),
            },
            9 => Incident::Backlog { to: dice.below(NODES) },
            // Replace `Polls` by a key rotation, because a node with little memory has no separate
            // slots for long polls.
            _ if self.few_slots().is_none() && self.held_max.is_some() => Incident::Rotation,
            _ if self.few_slots().is_none() => Incident::Polls { pair: dice.pair() },
            10 => Incident::Batch { pair: dice.pair() },
            _ => Incident::Flood { pair: dice.pair(), percent: dice.pick(&[150, 300]) },
        }
    }
}

fn fault(dice: &mut Dice) -> Incident {
    match dice.below(6) {
        0..3 => Incident::Resets {
            link: dice.link(),
            per_million: dice.pick(&[10_000, 100_000, 1_000_000]),
            lasts: dice.pick(&[millis(2), millis(100), secs(2)]),
        },
        3 => {
            Incident::Stall { link: dice.link(), lasts: dice.pick(&[secs(3), secs(16), secs(22)]) }
        }
        4 => {
            Incident::Partition { host: dice.below(NODES), lasts: dice.pick(&[secs(2), secs(25)]) }
        }
        _ => Incident::Crash { host: dice.mortal(), down: dice.pick(&[millis(1), secs(15)]) },
    }
}

/// Whether two incidents cannot be in one burst: they are alike, or both change what a node runs.
fn clash(one: &Incident, other: &Incident) -> bool {
    let changed = |incident: &Incident| match *incident {
        Incident::Leave { host }
        | Incident::LeaveWithQueue { host }
        | Incident::Crash { host, .. }
        | Incident::Replacement { host, .. } => Some(host),
        _ => None,
    };
    let is_load = |it: &Incident| matches!(it, Incident::Flood { .. } | Incident::Batch { .. });
    match (changed(one), changed(other)) {
        (Some(one), Some(other)) => one == other,
        _ if is_load(one) => is_load(other),
        _ => std::mem::discriminant(one) == std::mem::discriminant(other),
    }
}

fn shrunk(dice: &mut Dice) -> rpc::Config {
    rpc::Config {
        in_flight_max: dice.pick(&[12, 16, 24]),
        message_len_max: u32::try_from(body::LEN_MAX).expect("it is small"),
        request_budget: dice.pick(&[3, 8]) * MIB,
        stream_reserve_max: dice.pick(&[1, 4]) * MIB,
        stream_pool_max: dice.pick(&[0, MIB]),
        stream_window: dice.pick(&[16, 256]) * KIB,
        response_window: dice.pick(&[16 * KIB, MIB]),
        outbound_len_max: dice.pick(&[64 * KIB, 8 * MIB]) as usize,
        answers_out_max: dice.pick(&[64 * KIB, 8 * MIB]) as usize,
        fragment_len: dice.pick(&[16 * KIB, 64 * KIB]) as usize,
        interleaved_max: dice.pick(&[1, 3]),
        ..rpc::Config::default()
    }
}
