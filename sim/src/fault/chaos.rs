//! [`Chaos`]: the choice of random faults that a story makes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Trigger;
use crate::base::host::HostId;
use crate::base::time::SimTime;

/// The longest time of one [`Chaos`], because all its faults are drawn at once.
const TIME_MAX: Duration = Duration::from_hours(24);

/// Random faults for [`World::chaos`](crate::World::chaos): their time, kinds and hosts.
///
/// ```
/// # use front_door as chinwag;
/// use chinwag::sim::{Chaos, FaultKind, secs};
///
/// let everyday = Chaos::lasting(secs(60));
/// let harsher = everyday.clone().with([FaultKind::LostHost]);
/// let milder = everyday.without([FaultKind::FailingDisk]).exempt([0]);
/// ```
///
/// # Which kinds a chaos enables
///
/// One kind can hide the bugs of another. A restart or a change of the view, for example, can
/// repair damaged state before the story sees it. So each chaos enables only some of the allowed
/// kinds. It draws one probability for them: 10, 30, 50 or 70 %. Kinds that need many tries get up
/// to 20 percentage points more.
///
/// The following kinds have a fixed probability:
///
/// | kind | probability |
/// |---|---|
/// | `StartOrder` | 90 % |
/// | `FaultAtPoint` | 70 % |
/// | `StalledTask`, `SyncLatency` | 50 %, whatever else is enabled |
///
/// Half of the draws also concentrate on a few faults:
///
/// | draws | what differs |
/// |---|---|
/// | 1 in 10 | Only rolling restarts come. |
/// | 1 in 10 | `CutInSend` comes more often. Of the others, only `BadConnections`, `StartOrder`, `StalledTask` and `SyncLatency` may come. |
/// | 2 in 10 | `FaultAtPoint` comes more often, and crashes the hosts that reach one to three chosen points. The other kinds that restart a process are left out. Half of these draws also leave out the errors of disks and of `accept`. |
/// | 1 in 10 | `CrashAfterError` comes more often, and itself fails a write or a sync each time. |
///
/// A chaos of three minutes or more may instead have [one long outage](FaultKind::LongSilence).
///
/// # When the faults come
///
/// A fault comes about every 1 to 6 s, and most last 0.25 to 30 s. Up to a third closely follow the
/// beginning or end of another. Half of the faults of disks hit all hosts.
///
/// A fault in a send, or in an operation of the disk, waits for one of the next 32. Three in four
/// faults in sends count only sends of one rare sort: within a stream, just after a write to the
/// disk, or on a new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "pass it to `World::chaos`"]
pub struct Chaos {
    pub(crate) time: Duration,
    pub(crate) kinds: BTreeSet<FaultKind>,
    /// The kinds that stay without [`FaultKind::Kill`] and [`FaultKind::PowerOff`], because
    /// [`Chaos::with`] has named them.
    named_crashes: BTreeSet<FaultKind>,
    pub(crate) exempt: BTreeSet<u32>,
}

impl Chaos {
    /// Returns faults that keep coming for `time`, on all hosts. They are of all kinds except
    /// [`FaultKind::ClockJump`], [`FaultKind::LostHost`] and [`FaultKind::DamagedByte`].
    ///
    /// # Panics
    /// If `time` is less than a second, or more than a day.
    #[track_caller]
    pub fn lasting(time: Duration) -> Self {
        assert!(
            (Duration::from_secs(1)..=TIME_MAX).contains(&time),
            "`Chaos::lasting` takes a time from a second to a day, and not {time:?}"
        );

        let all = Self {
            time,
            kinds: FaultKind::all().collect(),
            named_crashes: BTreeSet::new(),
            exempt: BTreeSet::new(),
        };
        all.without([FaultKind::ClockJump, FaultKind::LostHost, FaultKind::DamagedByte])
    }

    /// Adds `kinds` to those from which the seed picks.
    pub fn with(mut self, kinds: impl IntoIterator<Item = FaultKind>) -> Self {
        for kind in kinds {
            self.kinds.insert(kind);
            if !kind.ways_of_crash().is_empty() {
                self.named_crashes.insert(kind);
            }
        }
        self
    }

    /// Leaves out `kinds`. To keep only a few, write `without(FaultKind::all()).with([..])`.
    ///
    /// Three more kinds crash hosts: [`FaultKind::MassCrash`], [`FaultKind::CrashInSend`] and
    /// [`FaultKind::PowerOffInWrite`]. They kill only if [`FaultKind::Kill`] is allowed, and cut
    /// the power only if [`FaultKind::PowerOff`] is. A kind that can do neither is left out, unless
    /// [`Chaos::with`] names it.
    pub fn without(mut self, kinds: impl IntoIterator<Item = FaultKind>) -> Self {
        for kind in kinds {
            self.kinds.remove(&kind);
            self.named_crashes.remove(&kind);
        }
        self
    }

    /// Keeps faults away from `hosts`, and from the links between them. Another host can still be
    /// cut off from them. An exempt spare host replaces no lost one.
    pub fn exempt(mut self, hosts: impl IntoIterator<Item = u32>) -> Self {
        self.exempt.extend(hosts);
        self
    }

    /// Removes the kinds that crash hosts only in ways that are left out, unless they are named.
    pub(crate) fn remove_unwanted_crashes(&mut self) {
        for kind in self.kinds.clone() {
            let ways = kind.ways_of_crash();
            let is_possible = ways.is_empty() || ways.iter().any(|way| self.kinds.contains(way));
            if !is_possible && !self.named_crashes.contains(&kind) {
                self.kinds.remove(&kind);
            }
        }
    }
}

/// A kind of fault that a [`Chaos`] can draw.
// The position of a kind is part of the keys of its random choices, so new kinds go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum FaultKind {
    /// The hosts first start in a random order, up to 20 s apart. It is drawn only if the chaos
    /// comes before the call that starts them.
    StartOrder,
    /// Links lose packets, singly or in bursts.
    PacketLoss,
    /// Links have more latency, or little bandwidth.
    SlowLink,
    /// Datagrams arrive twice, out of order, cut short, or not at all.
    BadDatagrams,
    /// Connections are reset, stall, or cannot be opened. Or they become half-open, and then stay
    /// silent even after the fault.
    BadConnections,
    /// Hosts are cut off from each other: both ways, one way, or on and off.
    Partition,
    /// A host's DNS look-ups fail, or are slow.
    BadLookups,
    /// A process stalls, or only its network I/O does.
    Pause,
    /// One host is paused or cut off for 20 s to 5 minutes, so that the others give up on it.
    /// Like every fault, it ends with the chaos at the latest.
    ///
    /// Half of the draws for three minutes or more have only one such fault, for most of their
    /// time. It may also be a kill, if [`FaultKind::Kill`] is allowed.
    LongSilence,
    /// A process dies as by `kill -9`, and restarts later.
    Kill,
    /// A host loses power, and restarts later.
    PowerOff,
    /// A host loses power in one of its next writes or syncs, even if another process makes it.
    /// Nothing happens if that operation does not come within a minute.
    PowerOffInWrite,
    /// Several hosts, or all, are killed or lose power together. They return in a random order.
    MassCrash,
    /// The hosts [leave](crate::check::At::leave) and restart in a random order. Each waits until
    /// the program and the node of the one before it are ready again.
    RollingRestart,
    /// A disk is full.
    FullDisk,
    /// A disk fails all operations, or its syncs.
    FailingDisk,
    /// A disk is slow, or hangs.
    SlowDisk,
    /// A clock steps by up to 200 ms, and drifts. If a node has a lower `drift_max`, the clocks
    /// stay within that.
    ClockSkew,
    /// Opt-in: a wall clock is wrong by half a second to an hour, and so by more than the default
    /// `drift_max`. Timestamps that it has issued stay wrong after the fault.
    ClockJump,
    /// Opt-in: a host is lost for good, with its disk. Later a
    /// [spare host](crate::World::spare_hosts) starts in its place, and its DNS names move there.
    /// So the number of spare hosts limits the losses.
    LostHost,
    /// A connection breaks in one of a host's next sends, of which nothing, a part or all arrives.
    /// It is reset up to 8 s later. So a stream is cut, a handler is cancelled halfway, or the
    /// answer of a completed call is lost.
    CutInSend,
    /// A process is killed in one of its next sends, so that perhaps only some peers get a message.
    /// Its host may lose power instead, if [`FaultKind::PowerOff`] is allowed.
    CrashInSend,
    /// A fault comes within 3 s after a process starts or ends, declares a member dead, or begins a
    /// slow sync. It is a kill, a power cut, a pause or a partition, as far as those kinds are
    /// allowed. It may also crash a host first, to hit its next start.
    SecondFault,
    /// One open, read, write or sync of a disk fails, and the next one works.
    DiskError,
    /// One `accept` fails as `ConnectionAborted`, and its connection is reset.
    AcceptError,
    /// Opt-in: one bit of a synced file flips for good, without an error. In one run this happens
    /// only on one host, and once to each file.
    DamagedByte,
    /// A [point](chinwag::point) is the cue for a kill, a power cut or a partition of its host or
    /// another, as far as those kinds are allowed. Rare points get their share beside hot ones,
    /// and some seeds aim at only one to three points.
    ///
    /// The n-th time that a point is reached in a chaos, it triggers a waiting fault with odds of
    /// 1 in 3n. In three draws of four, the fault hits the host that has reached the point, and
    /// otherwise any host. The points of an exempt host trigger faults of other hosts.
    ///
    /// A crash at one point can keep a program from reaching another, which is why some seeds aim
    /// at few points. Such a seed draws a moment in the first half of the chaos, and chooses among
    /// the points that are new after it. A point is chosen with odds of 1 in 2, the first two times
    /// that it is reached. From then on, its odds are 1 in n.
    FaultAtPoint,
    /// A host crashes within 3 s after an operation of its disk has failed. It needs
    /// [`FaultKind::Kill`] or [`FaultKind::PowerOff`]. It may also cause that error, if
    /// [`FaultKind::DiskError`] is allowed.
    CrashAfterError,
    /// Throughout the chaos, tasks stall for 1 to 128 ms at an awaited [point](chinwag::point),
    /// before they see the answer of a unary call, or at their start. It needs
    /// [`FaultKind::Pause`].
    ///
    /// Every second task stalls. After a stall, its point, method or `spawn` stalls no other task
    /// of that host for three times as long. So a hot loop still makes progress.
    ///
    /// Only a task that a node or its runtime has spawned stalls at its start, which includes some
    /// of chinwag's own. tokio can hold back a task of `tokio::spawn` only as `preempt_tasks` does,
    /// which can fail a correct program. So begin such a task with an awaited point.
    ///
    /// While a program terminates, each new stall takes at most 8 ms, and all together at most
    /// 100 ms.
    StalledTask,
    /// Throughout the chaos, each sync takes a random time, below a limit of 2 to 32 ms that the
    /// chaos draws. It needs [`FaultKind::SlowDisk`]. While a program terminates, syncs have no
    /// such latency.
    SyncLatency,
}

impl FaultKind {
    /// Returns every kind, also those that are opt-in.
    pub fn all() -> impl Iterator<Item = Self> {
        [
            Self::StartOrder,
            Self::PacketLoss,
            Self::SlowLink,
            Self::BadDatagrams,
            Self::BadConnections,
            Self::Partition,
            Self::BadLookups,
            Self::Pause,
            Self::LongSilence,
            Self::Kill,
            Self::PowerOff,
            Self::PowerOffInWrite,
            Self::MassCrash,
            Self::RollingRestart,
            Self::FullDisk,
            Self::FailingDisk,
            Self::SlowDisk,
            Self::ClockSkew,
            Self::ClockJump,
            Self::LostHost,
            Self::CutInSend,
            Self::CrashInSend,
            Self::SecondFault,
            Self::DiskError,
            Self::AcceptError,
            Self::DamagedByte,
            Self::FaultAtPoint,
            Self::CrashAfterError,
            Self::StalledTask,
            Self::SyncLatency,
        ]
        .into_iter()
    }

    /// Returns whether the faults of this kind come on top of a chaos's overall rate, because most
    /// of them are brief, or never fire.
    pub(crate) fn comes_on_top(self) -> bool {
        self >= Self::CutInSend
    }

    /// Returns whether a fault of this kind is no incident, but part of a healthy host's life. It
    /// lasts for the whole chaos, and excuses no failed shutdown.
    pub(crate) const fn is_background(self) -> bool {
        matches!(self, Self::StalledTask | Self::SyncLatency)
    }

    /// Returns the plain crashes of which this kind is a special case.
    const fn ways_of_crash(self) -> &'static [Self] {
        match self {
            Self::MassCrash | Self::CrashInSend => &[Self::Kill, Self::PowerOff],
            Self::PowerOffInWrite => &[Self::PowerOff],
            _ => &[],
        }
    }

    /// Returns whether the `allowed` kinds include an effect that this kind can have.
    pub(crate) fn has_effect_among(self, allowed: &BTreeSet<Self>) -> bool {
        let effects: &[Self] = match self {
            Self::FaultAtPoint => &[Self::Kill, Self::PowerOff, Self::Partition],
            Self::CrashAfterError => &[Self::Kill, Self::PowerOff],
            Self::StalledTask => &[Self::Pause],
            Self::SyncLatency => &[Self::SlowDisk],
            _ => return true,
        };
        effects.iter().any(|effect| allowed.contains(effect))
    }
}

/// The mark of a fault that a [`Chaos`] has drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OfChaos {
    pub(crate) kind: FaultKind,
    pub(crate) action: Action,
    pub(crate) trigger: Option<Trigger>,
}

/// The way in which a fault of a [`Chaos`] differs from the same fault in a story.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// It does not differ.
    Plain,
    /// A crash that stands for the time before the host's first start.
    LateStart,
    /// A change of a clock that is undone at its end.
    WrongClock,
    /// A leave that waits for the previous one's restart. It is dropped if it cannot begin `before`
    /// that time.
    RestartInTurn { before: SimTime },
    /// A power cut that happens only in a write, and then lasts for at most `down_for`.
    CutInWrite { down_for: Duration },
    /// A power cut from which the host never returns. At its end, `spare` replaces the host.
    Loss { spare: HostId },
    /// The connection whose send has fired the trigger sends nothing more, and is reset at the end.
    CutConnection,
    /// The operation that fires the trigger fails.
    FailOperation,
    /// A byte changes. The random number `place` selects it.
    DamageByte { place: u64 },
    /// Tasks stall at points and at answers.
    StallTasks,
    /// Slow syncs, each of which takes a random part of the fault's time.
    VarySyncs,
}
