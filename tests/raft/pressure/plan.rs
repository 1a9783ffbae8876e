//! [`Plan`]: the pressure that one seed applies, and the work that must get done under it.

use std::time::Duration;

use chinwag::protocol::rng::Rng;
use chinwag_sim::{millis, secs};

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) part: Part,
    pub(super) pressure: Pressure,
    /// The part's capacity in writes a second. With slow syncs, it is the load instead.
    pub(super) rate: u32,
    pub(super) route: Route,
    pub(super) giving_up: GivingUp,
    /// The voters of Raft.
    pub(super) voters: &'static [u64],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Raft,
    Shard,
    Store,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Pressure {
    /// Writes that take this many seconds together begin at once.
    Burst { seconds: u32 },
    /// The load is this share of the capacity for a minute.
    Overload { percent: u32 },
    /// Every sync of every node takes this time for a minute.
    SlowSyncs(Duration),
}

/// The way on which writes reach the part.
#[derive(Clone, Copy, Debug)]
pub(super) enum Route {
    /// Through the handle on this host.
    Node(u32),
    AllNodes,
    /// From a guest, through a service that `needs` Raft and the store.
    Service,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum GivingUp {
    ByDeadline,
    /// The caller drops a call that has a much later deadline.
    ByCancelling,
}

impl Plan {
    pub(super) fn draw(seed: u64, voters: &'static [u64]) -> Self {
        let rng = &mut Rng::new(seed);
        let host = pick(rng, [0, 1, 2]);
        let pressures = [
            Pressure::Burst { seconds: 4 },
            Pressure::Burst { seconds: pick(rng, [10, 20, 40]) },
            Pressure::Overload { percent: 200 },
            Pressure::SlowSyncs(millis(pick(rng, [400, 700, 1_500]))),
        ];
        Self {
            part: pick(rng, [Part::Raft, Part::Shard, Part::Store]),
            pressure: pick(rng, pressures),
            rate: pick(rng, [10, 20, 25]),
            route: pick(rng, [Route::Node(host), Route::AllNodes, Route::Service]),
            giving_up: pick(rng, [GivingUp::ByDeadline, GivingUp::ByCancelling]),
            voters,
        }
    }

    /// Returns the time after which a caller gives up.
    pub(super) fn patience(self) -> Duration {
        if let Pressure::SlowSyncs(_) = self.pressure { secs(20) } else { secs(5) }
    }

    /// Returns the time within which the writes begin.
    pub(super) fn duration(self) -> Duration {
        if let Pressure::Burst { .. } = self.pressure { Duration::ZERO } else { secs(60) }
    }

    pub(super) fn writes(self) -> u32 {
        match self.pressure {
            Pressure::Burst { seconds } => self.rate * seconds,
            Pressure::Overload { percent } => self.rate * 60 * percent / 100,
            Pressure::SlowSyncs(_) => self.rate * 60,
        }
    }

    /// Returns the bytes by which the heap may grow. It holds all nodes and the simulator's trace.
    pub(super) fn heap_growth_max(self) -> isize {
        match (self.part, self.pressure) {
            // The store's three files and their caches fill too.
            (Part::Store, Pressure::SlowSyncs(_)) => 48 << 20,
            _ => 24 << 20,
        }
    }

    /// Returns how many writes must succeed: all if they can, and otherwise 0.7 of the capacity.
    pub(super) fn successes_min(self) -> u32 {
        let seconds = (self.duration() + self.patience()).as_secs();
        let capacity = self.rate * u32::try_from(seconds).expect("a short time");
        if self.writes() < capacity { self.writes() } else { capacity * 7 / 10 }
    }
}

fn pick<T: Copy, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    choices[rng.index(N)]
}
