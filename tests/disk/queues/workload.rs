//! [`Workload`]: the cluster and the clients of one seed.

use std::time::Duration;

use chinwag::protocol::rng::Rng;

use super::queue::window::LEN_MAX;
use crate::model::limits::DOCUMENT_LEN_MIN;

/// The fixed limits: the open writes of a shard's handle, and the open calls of a connection.
pub(crate) const SHARD_WRITES_MAX: u32 = 128;
pub(crate) const CALLS_MAX: u32 = 768;

#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) cluster: Cluster,
    pub(crate) clients: Vec<Client>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Raft,
    Shard,
    Store,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cluster {
    pub(crate) part: Part,
    /// The number of Raft's voters. All disks and links are alike, so two behave as three do.
    pub(crate) voters: u32,
    /// Whether Raft's handle is on another node than the leader.
    pub(crate) is_remote: bool,
    pub(crate) round_trip: Duration,
    pub(crate) sync: Duration,
    /// The time that a key adds to a transaction of the store.
    pub(crate) key_cost: Duration,
    /// The bytes a second from Raft's leader to a follower.
    pub(crate) bandwidth: u32,
    /// The start and the length of a time in which all disks stand still.
    pub(crate) stall_at: Duration,
    pub(crate) stall: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) start: Duration,
    pub(crate) pattern: Pattern,
    /// The number of its writes.
    pub(crate) count: u32,
    /// The bytes of a command, or the keys of a batch.
    pub(crate) size: u32,
    /// The time of `apply` for a command, or of the disk for a batch.
    pub(crate) cost: Duration,
    /// The number of keys that its writes share with all others, or `None` for distinct keys.
    pub(crate) shared_keys: Option<u32>,
    pub(crate) timeout: Duration,
    /// The time after which it drops a call, if it does.
    pub(crate) drops_after: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Pattern {
    Burst,
    /// One write begins after each such interval.
    Stream(Duration),
    /// Each of this many workers begins a write when its previous one has ended.
    Pool(u32),
}

impl Cluster {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self {
            part: pick(rng, &[Part::Raft, Part::Shard, Part::Store]),
            voters: pick(rng, &[1, 2, 3]),
            is_remote: pick(rng, &[false, true]),
            round_trip: pick_millis(rng, &[0, 1, 10, 50, 100, 220, 300]),
            sync: pick_millis(rng, &[1, 1, 5, 20, 100, 400]),
            key_cost: Duration::from_micros(pick(rng, &[5, 200, 2_000, 10_000])),
            bandwidth: pick(rng, &[1_000_000, 5_000_000, 100_000_000]),
            stall_at: Duration::ZERO,
            stall: Duration::ZERO,
        }
    }

    /// Returns the time for which a command occupies the link. A leader has at least one batch
    /// of 1 MiB on its way to a follower.
    pub(crate) fn link_time(self, len: u32) -> Duration {
        if self.voters == 1 {
            return Duration::ZERO;
        }
        let by_batches = (self.round_trip + self.sync) * len / (1 << 20);
        by_batches.max(Duration::from_secs(1) * len / self.bandwidth)
    }

    /// Returns the time that Raft's leader waits for the network in each commit.
    pub(crate) fn commit_trip(self) -> Duration {
        if self.voters == 1 { Duration::ZERO } else { self.round_trip }
    }

    /// Returns the time from the handle to Raft's leader.
    pub(crate) fn way(self) -> Duration {
        if self.is_remote { self.round_trip / 2 } else { Duration::ZERO }
    }

    /// Returns the time of a write that runs alone.
    pub(crate) fn unloaded(self, client: Client) -> Duration {
        let once = self.sync + client.cost;
        match self.part {
            Part::Store => self.round_trip + 2 * once,
            _ => self.commit_trip() + once + 2 * self.way() + self.link_time(client.size),
        }
    }

    /// Returns the interval at which the writes of `client` use the whole capacity.
    pub(crate) fn interval(self, client: Client) -> Duration {
        // Under load, a write also waits for the running sync.
        let open_time = self.unloaded(client) + self.sync;
        let by_limit = match self.part {
            // The largest window holds two transactions.
            Part::Store => {
                let writes_max =
                    u32::try_from(LEN_MAX / DOCUMENT_LEN_MIN).expect("few") / client.size;
                return client.cost + 2 * self.sync / writes_max;
            }
            Part::Shard => open_time / SHARD_WRITES_MAX,
            Part::Raft if self.is_remote => open_time / CALLS_MAX,
            Part::Raft => Duration::ZERO,
        };
        by_limit.max(client.cost).max(self.link_time(client.size))
    }
}

impl Client {
    /// Returns a client that makes one write of a random size and cost.
    pub(crate) fn draw(rng: &mut Rng, cluster: Cluster) -> Self {
        let size = match cluster.part {
            Part::Store => pick(rng, &[1, 1, 10, 100]),
            _ => pick(rng, &[100, 100, 100, 5_000, 100_000]),
        };
        let cost = match cluster.part {
            Part::Store => cluster.key_cost * size,
            _ => Duration::from_micros(pick(rng, &[5, 5, 1_000, 10_000, 20_000, 50_000])),
        };
        Self {
            start: Duration::ZERO,
            pattern: Pattern::Burst,
            count: 1,
            size,
            cost,
            shared_keys: None,
            timeout: Duration::from_hours(1),
            drops_after: None,
        }
    }

    /// Returns whether the promise covers this client. One whose timeout is too short for an idle
    /// cluster counts as giving up, so that the others are still judged beside it.
    pub(crate) fn is_patient(self, cluster: Cluster) -> bool {
        self.drops_after.is_none() && self.timeout >= 2 * cluster.unloaded(self)
    }

    /// Returns the time after which a caller stops waiting.
    pub(crate) fn patience(self) -> Duration {
        self.drops_after.unwrap_or(self.timeout)
    }
}

impl Workload {
    /// Returns up to four clients of any kind.
    pub(crate) fn mixed(rng: &mut Rng) -> Self {
        let mut cluster = Cluster::draw(rng);
        cluster.stall_at = Duration::from_millis(rng.below_u64(5_000));
        cluster.stall = pick_millis(rng, &[0, 0, 0, 0, 1_000, 4_500]);
        let store_timeout = pick_millis(rng, &[2_000, 5_000, 10_000, 30_000]);
        let mut clients = Vec::new();
        for number in 0..=rng.below(4) {
            let mut client = Client::draw(rng, cluster);
            client.start = Duration::from_millis(rng.below_u64(4_000));
            client.count = pick(rng, &[1, 10, 50, 160, 500, 1_500]);
            let interval = cluster.interval(client) * 100 / pick(rng, &[10, 50, 90, 200]);
            let stream = Pattern::Stream(interval.max(pick_millis(rng, &[1, 10, 100])));
            let pool = Pattern::Pool(pick(rng, &[1, 16, 160, 200]));
            client.pattern = pick(rng, &[Pattern::Burst, stream, pool]);
            client.shared_keys = pick(rng, &[None, None, Some(10), Some(300)]);
            client.timeout = match cluster.part {
                Part::Store => store_timeout,
                _ => pick_millis(rng, &[50, 250, 300, 1_000, 3_000, 10_000, 10_000, 30_000]),
            };
            if number > 0 && rng.below(3) == 0 {
                let time = pick_millis(rng, &[1, 50, 250, 1_000, 3_000]);
                client.drops_after = Some(time.min(client.timeout));
            }
            clients.push(client);
        }
        Self { cluster, clients }
    }
}

pub(crate) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.index(choices.len())]
}

pub(crate) fn pick_millis(rng: &mut Rng, choices: &[u64]) -> Duration {
    Duration::from_millis(pick(rng, choices))
}
