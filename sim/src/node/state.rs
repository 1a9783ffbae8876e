//! The state of a node-level simulation: hosts, sockets, timers and the event queue. It is one
//! value behind one lock, and decides what happens next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use chinwag::__private::simulated::StartedMember;
use chinwag::NodeId;
use chinwag::protocol::rng::mix;
use chinwag::protocol::time::{Instant, Now};
use chinwag::runtime::BoxFuture;

use super::activity::Activity;
use super::disks::HostDisk;
use super::moment::Moment;
use super::points::Points;
use super::signals::Signals;
use super::stalls::Stalls;
use super::tasks::{PICKED_FROM_MAX, Running, Tasks, Wakeups, Woken};
use super::tcp::{Conn, Listening};
use super::triggers::Triggers;
use super::udp::{Datagram, Udp};
use super::yields::StoryYields;
use crate::base::choices::{Choices, Key, Odds, Site};
use crate::base::clock::HostClock;
use crate::base::panics::Panic;
use crate::base::queue::Queue;
use crate::base::trace::TraceHash;
use crate::base::trace::record::{RecordKind, Trace};
use crate::checker::tally::Tally;
use crate::fault::conditions::Conditions;
use crate::fault::{Concern, Rules};
use crate::network::Network;

/// The first ephemeral port, used when a socket binds port 0 (IANA's dynamic range).
pub(super) const PORT_DYNAMIC_MIN: u16 = 49_152;
/// The number of polls at one instant after which each further poll takes a microsecond. This lets
/// time pass for a task that busy-waits on the clock.
const POLLS_AT_ONCE_MAX: u32 = 100_000;
/// The true time, in nanoseconds (146 years), that counts as never: a timer that is due then or
/// later is not queued.
const NEVER: u64 = 1 << 62;
/// The chance that a task runs ahead of one that was woken earlier, in millionths.
const SCHEDULE_ODDS: u32 = 150_000;
/// The chance that a poll is preempted, if the test has enabled preemption. The task then yields at
/// one of its first `most` tokio operations.
const PREEMPTION_ODDS: Odds = Odds { per_million: 300_000, most: 6 };

/// An event in the simulator's queue, handled when its time comes.
#[derive(Debug)]
pub(crate) enum HostEvent {
    Datagram(Box<Datagram>),
    /// The first packet in flight in direction `pipe` of connection `conn` is due.
    Arrive {
        conn: u64,
        pipe: usize,
    },
    Timer(u64),
    /// The timers of this host wake their tasks spuriously, before their deadlines.
    Spurious(u32),
    /// A slow reader may read from its end of the connection again.
    Readable {
        conn: u64,
        end: usize,
    },
    Step(Step),
    UdpReadable(Port),
    /// A stalled process resumes. The event only advances the time to that point.
    GoesOn,
}

/// A scheduled action that the cluster executes: a process start, or a stage of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The process of this host starts.
    Start(u32),
    /// The fault with this number begins.
    Begin(usize),
    /// The flapping network cut with this fault number toggles.
    Flap(usize),
    /// The power cut with this fault number happens now, if it still waits for a disk write.
    Crash(usize),
    /// The trigger of the fault with this number has fired.
    Fire(usize),
    /// The fault with this number ends.
    End(usize),
    /// The supervisor restarts or kills the process of this host, if that is still due.
    Supervise(u32),
}

/// A host's index and a port number on that host.
pub(crate) type Port = (u32, u16);

/// The state of one host: its clock, process, active faults and disk.
#[derive(Debug, Default)]
pub(crate) struct HostState {
    pub(crate) clock: HostClock,
    /// The number of the host's current process. It starts at 0 and rises with each kill.
    pub(crate) process: u32,
    /// The number of the last process that has called `Process::ready`.
    pub(crate) last_ready_process: Option<u32>,
    /// The true time at which the first process has called it.
    pub(crate) first_ready_at: Option<u64>,
    pub(super) signals: Signals,
    /// The original host in whose place this spare one runs.
    pub(crate) replaces: Option<u32>,
    /// The names that the host has looked up, each as `host:port`.
    pub(super) looked_up: BTreeSet<String>,
    pub(crate) is_up: bool,
    pub(crate) is_off: bool,
    /// Whether a test uses the host's runtime, so that tasks and sockets may not be the node's.
    pub(crate) is_shared: bool,
    /// Whether any process of this host has used `tokio::fs`.
    pub(crate) has_used_real_disk: bool,
    pub(crate) conditions: Conditions,
    /// The number of pauses, suspensions and stalls that have begun on this host.
    pub(crate) pauses_begun: u32,
    /// The true time, in nanoseconds, until which a handler or a slow disk blocks the process.
    pub(crate) stalled_until: u64,
    /// The true time, in nanoseconds, at which the latest uninterrupted stall began.
    pub(crate) stalled_since: u64,
    pub(crate) disk: HostDisk,
    pub(super) stalls: Stalls,
    /// Whether a send or a point has fired a trigger in the current poll. Later sends wait for its
    /// fault.
    pub(super) is_send_interrupted: bool,
    /// Whether the host runs a process that a fault can crash. A node that the world builds is
    /// spared during its start.
    pub(super) can_crash: bool,
    /// Whether a point has fired the crash of the process in the current poll. The task runs until
    /// it yields, but nothing that it sends or writes has an effect.
    pub(crate) has_crashed_at_point: bool,
    /// The number of operations of the disk that have failed since then.
    pub(crate) errors_since_crash: u32,
    /// Datagrams queued while the host's I/O is blocked, as `(source, destination, payload)`.
    /// `unsent_len` is the sum of their bytes.
    pub(crate) unsent: Vec<(SocketAddr, SocketAddr, Vec<u8>)>,
    pub(crate) unsent_len: usize,
    next_port: u16,
    seeds: u32,
}

impl HostState {
    fn new() -> Self {
        Self { is_up: true, next_port: PORT_DYNAMIC_MIN, ..Self::default() }
    }
}

/// The state of one timer. It uses the clock of `host`, or true time if `host` is `None`.
#[derive(Debug)]
pub(crate) struct Timing {
    pub(crate) host: Option<u32>,
    deadline: Instant,
    /// The true time of this timer's valid entry in the event queue, or `u64::MAX` if it has none.
    /// Entries for other times are stale.
    queued_at: u64,
    /// Whether the story sleeps on this timer for so long that it could seem stuck.
    pub(super) is_long_sleep: bool,
    pub(crate) waker: Option<Waker>,
}

/// The state of a node-level simulation: hosts, tasks, sockets, timers and the event queue. Its
/// `now` is the *true time*: nanoseconds since the start, free of any host's clock error.
pub(crate) struct State {
    pub(crate) now: u64,
    pub(crate) seed: u64,
    pub(crate) queue: Queue<HostEvent>,
    pub(crate) choices: Box<dyn Choices>,
    asked: BTreeMap<(Site, u32, u32), u32>,
    pub(crate) network: Network,
    pub(crate) host_states: Vec<HostState>,
    pub(crate) tasks: Tasks,
    pub(crate) woken: Woken,
    pub(crate) timers: BTreeMap<u64, Timing>,
    pub(crate) udp: BTreeMap<Port, Udp>,
    pub(crate) listeners: BTreeMap<Port, Listening>,
    pub(crate) conns: BTreeMap<u64, Conn>,
    /// The latest connection that was dialled from each port. It may have ended.
    pub(super) dialled_from: BTreeMap<Port, u64>,
    next_id: u64,
    /// The steps that are due, queued until the cluster executes them.
    pub(crate) steps: VecDeque<Step>,
    /// The highest reading of any host's wall clock so far, in microseconds.
    wall_max: u64,
    /// Wakers to fire once the state's lock is released. The tasks in `trash` are dropped then too.
    pub(crate) wakers: Vec<Waker>,
    pub(crate) trash: Vec<(u32, BoxFuture<()>)>,
    /// Whether a task of a dead process is being dropped. Its disk accesses fail meanwhile.
    pub(crate) is_discarding: bool,
    /// Descriptions of the data lost in power cuts, kept until the cluster logs them.
    pub(crate) disk_losses: Vec<String>,
    pub(crate) names: BTreeMap<String, IpAddr>,
    /// The hosts behind each name that the test has defined.
    pub(crate) aliases: BTreeMap<String, Vec<u32>>,
    /// Whether the hosts run programs that start their own nodes.
    pub(crate) runs_programs: bool,
    /// The members that a program has started in the current poll.
    pub(super) started_members: Vec<StartedMember>,
    pub(crate) warnings: BTreeMap<Concern, String>,
    /// The host and the message of each task that has panicked.
    pub(crate) panics: Vec<(u32, String)>,
    /// A panic of user code that chinwag has caught, and its host. `None` means the test itself.
    pub(crate) caught_panic: Option<(Option<u32>, Panic)>,
    pub(crate) hash: TraceHash,
    pub(crate) trace: Trace,
    /// The number of datagrams and stream writes sent so far. It gives each its id in the trace.
    pub(super) payloads: u64,
    /// The run's statistics. `events` counts task polls and handled queue events.
    pub(crate) tally: Tally,
    /// Copies of the sent datagrams, while a test captures them.
    pub(crate) wiretap: Option<Vec<super::Captured>>,
    pub(crate) polls_at_once: u32,
    /// The host whose task was polled last, or `None` for a tokio task of the test.
    pub(crate) polled_last: Option<u32>,
    /// The nanoseconds by which [`State::creep`] has advanced time since no task was ready.
    pub(super) busy_for: u64,
    pub(super) triggers: Triggers,
    pub(crate) points: Points,
    /// The sum of the stalls that have begun since the last moment at which no program terminated.
    pub(super) stalled_in_shutdown: Duration,
    pub(super) activity: Vec<Activity>,
    /// The host on which each id has last started.
    pub(super) hosts_by_id: BTreeMap<NodeId, u32>,
    pub(crate) story_yields: StoryYields,
    pub(crate) rules: Rules,
    pub(super) uses_tokio: bool,
    pub(crate) preempts_tasks: bool,
}

impl State {
    pub(crate) fn new(
        hosts: usize,
        seed: u64,
        choices: Box<dyn Choices>,
        wakeups: Arc<Wakeups>,
    ) -> Self {
        Self {
            now: 0,
            seed,
            queue: Queue::default(),
            choices,
            asked: BTreeMap::new(),
            network: Network::new(hosts),
            host_states: (0..hosts).map(|_| HostState::new()).collect(),
            tasks: Tasks::new(hosts, wakeups),
            woken: Woken::default(),
            timers: BTreeMap::new(),
            udp: BTreeMap::new(),
            listeners: BTreeMap::new(),
            conns: BTreeMap::new(),
            dialled_from: BTreeMap::new(),
            next_id: 0,
            steps: VecDeque::new(),
            wall_max: 0,
            wakers: Vec::new(),
            trash: Vec::new(),
            is_discarding: false,
            disk_losses: Vec::new(),
            names: BTreeMap::new(),
            aliases: BTreeMap::new(),
            runs_programs: false,
            started_members: Vec::new(),
            warnings: BTreeMap::new(),
            panics: Vec::new(),
            caught_panic: None,
            hash: TraceHash::default(),
            trace: Trace::default(),
            payloads: 0,
            tally: Tally::default(),
            wiretap: None,
            polls_at_once: 0,
            polled_last: None,
            busy_for: 0,
            triggers: Triggers::default(),
            points: Points::default(),
            stalled_in_shutdown: Duration::ZERO,
            activity: Vec::new(),
            hosts_by_id: BTreeMap::new(),
            story_yields: StoryYields::default(),
            rules: Rules::Plain,
            uses_tokio: false,
            preempts_tasks: false,
        }
    }

    pub(crate) fn host_state(&mut self, host: u32) -> &mut HostState {
        &mut self.host_states[host as usize]
    }

    /// Returns the current reading of the clocks of `host`, or the true time for `None`.
    pub(crate) fn now_of(&self, host: Option<u32>) -> Now {
        match host {
            Some(host) => self.host_states[host as usize].clock.read(self.now),
            None => HostClock::right().read(self.now),
        }
    }

    /// Returns the current seed, host and time for log lines. `None` means the test itself.
    pub(crate) fn moment(&self, host: Option<u32>) -> Moment {
        Moment { seed: self.seed, host, time: Duration::from_nanos(self.now) }
    }

    /// Updates and returns the highest reading of any host's wall clock so far, in microseconds.
    pub(crate) fn wall_max(&mut self) -> u64 {
        let now = self
            .host_states
            .iter()
            .map(|host_state| host_state.clock.read(self.now).wall.as_micros())
            .max();
        self.wall_max = self.wall_max.max(now.unwrap_or(0));
        self.wall_max
    }

    /// Draws the next random choice for the purpose `site` and the pair `who`, `whom`. Each such
    /// triple has its own sequence of choices.
    pub(crate) fn choose(&mut self, site: Site, who: u32, whom: u32, odds: Odds) -> u32 {
        let asked = self.asked.entry((site, who, whom)).or_default();
        *asked += 1;
        self.choices.choose(Key { site, who, whom, nth: *asked }, odds)
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Returns a new random seed for the current process of `host`. Each call gives another one.
    pub(crate) fn seed_of(&mut self, host: u32) -> u64 {
        let host_state = &mut self.host_states[host as usize];
        host_state.seeds += 1;
        let place = u64::from(host) << 48
            | u64::from(host_state.process) << 24
            | u64::from(host_state.seeds);
        mix(self.seed ^ mix(place))
    }

    /// Writes a record of `host` into the trace, if one is kept.
    pub(crate) fn record(
        &mut self,
        host: impl Into<Option<u32>>,
        what: impl FnOnce() -> RecordKind,
    ) {
        self.trace.record(self.now, host, what);
    }

    pub(super) fn record_clock(&mut self, host: u32) {
        let clock = self.host_state(host).clock;
        let now = self.now;
        self.record(host, || RecordKind::clock(&clock, now));
    }

    /// Schedules `step` for true time `at`, in nanoseconds, or for now if `at` is in the past.
    pub(crate) fn schedule(&mut self, at: u64, step: Step) {
        self.queue.push(at.max(self.now), HostEvent::Step(step));
    }

    // ---- tasks ----

    /// Dequeues and returns the next task to poll, or `None` if no task can run.
    pub(crate) fn pick(&mut self) -> Option<Running> {
        for id in std::mem::take(&mut self.woken.tasks) {
            self.tasks.enqueue(id);
        }
        loop {
            let runs = |host| self.host_states[host as usize].runs_at(self.now);
            let (host, waiting) = self.tasks.next_host(runs)?;
            let most = u32::try_from(waiting.min(PICKED_FROM_MAX) - 1).unwrap_or(0);
            let odds = Odds { per_million: SCHEDULE_ODDS, most };
            let place = if most > 0 { self.choose(Site::Schedule, host, 0, odds) } else { 0 };
            let Some(running) = self.tasks.begin(host, place as usize, self.now) else { continue };
            self.tally.events += 1;
            self.polls_at_once += 1;
            self.polled_last = Some(host);
            return Some(running);
        }
    }

    /// Draws the number of the tokio operation at which the next polled task of `host` yields, or 0
    /// for no preemption. `None` means the test itself. These draws do not affect those of `pick`.
    pub(super) fn draw_preemption(&mut self, host: Option<u32>) -> u32 {
        let who = host.unwrap_or(u32::MAX);
        if self.preempts_tasks { self.choose(Site::Schedule, who, 1, PREEMPTION_ODDS) } else { 0 }
    }

    // ---- events ----

    /// Advances time to the next queued event and handles it. Returns `false` if no event is due by
    /// `until`.
    pub(crate) fn happen(&mut self, until: u64) -> bool {
        let Some((at, what)) = self.queue.pop(until) else { return false };
        self.now = at.max(self.now);
        self.polls_at_once = 0;
        self.busy_for = 0;
        self.tally.events += 1;
        match what {
            HostEvent::Datagram(datagram) => self.datagram_arrives(*datagram),
            HostEvent::Arrive { conn, pipe } => self.packets_arrive(conn, pipe, at),
            HostEvent::Timer(id) => self.timer_fires(id, at),
            HostEvent::Spurious(host) => self.wake_early(host),
            HostEvent::Readable { conn, end } => self.reads_again(conn, end),
            HostEvent::Step(step) => self.steps.push_back(step),
            HostEvent::UdpReadable(port) => self.udp_reads_again(port),
            HostEvent::GoesOn => {}
        }
        true
    }

    /// Returns whether tasks were polled so often at one instant that time must be advanced.
    pub(crate) fn is_busy(&self) -> bool {
        self.polls_at_once > POLLS_AT_ONCE_MAX
    }

    /// Advances time by a microsecond, but not past `until`, although tasks are ready to run.
    /// Handles the events that become due.
    pub(crate) fn creep(&mut self, until: u64) {
        let to = (self.now + 1_000).min(until);
        let busy = self.polls_at_once;
        let busy_for = self.busy_for + to.saturating_sub(self.now);
        while self.happen(to) {}
        self.now = to.max(self.now);
        self.polls_at_once = busy;
        self.busy_for = busy_for;
    }

    pub(crate) fn new_timer(&mut self, host: Option<u32>) -> u64 {
        let id = self.next_id();
        let timing = Timing {
            host,
            deadline: Instant::FAR_FUTURE,
            queued_at: u64::MAX,
            is_long_sleep: false,
            waker: None,
        };
        self.timers.insert(id, timing);
        id
    }

    pub(crate) fn reset_timer(&mut self, id: u64, deadline: Instant) {
        if let Some(timing) = self.timers.get_mut(&id) {
            timing.deadline = deadline;
            timing.waker = None;
            self.queue_timer(id);
        }
    }

    /// Returns the true time at which the last of the story's long sleeps ends, if one will.
    pub(crate) fn end_of_long_sleeps(&self) -> Option<u64> {
        let sleeps = self.timers.values().filter(|timing| timing.is_long_sleep);
        sleeps.map(|timing| timing.queued_at).filter(|at| *at < NEVER).max()
    }

    /// Makes the timer `id` expire now, and wakes its task.
    pub(super) fn expire_timer(&mut self, id: u64) {
        self.expire_timer_by(id, Instant::ZERO);
    }

    /// Makes the timer `id` expire at `deadline`, unless it does so earlier.
    pub(super) fn expire_timer_by(&mut self, id: u64, deadline: Instant) {
        if let Some(timing) = self.timers.get_mut(&id) {
            timing.deadline = deadline.min(timing.deadline);
            self.queue_timer(id);
        }
    }

    pub(crate) fn has_expired(&mut self, id: u64, waker: &Waker) -> bool {
        let Some(timing) = self.timers.get(&id) else { return false };
        let host = timing.host;
        let deadline = timing.deadline;
        if deadline != Instant::FAR_FUTURE && self.now_of(host).mono >= deadline {
            return true;
        }
        if let Some(timing) = self.timers.get_mut(&id) {
            timing.waker = Some(waker.clone());
        }
        false
    }

    /// Queues an event for the deadline of timer `id`, unless it already has one that is no later.
    fn queue_timer(&mut self, id: u64) {
        let Some(timing) = self.timers.get_mut(&id) else { return };
        let clock =
            timing.host.map_or(HostClock::right(), |host| self.host_states[host as usize].clock);
        let at = clock.true_time(timing.deadline).max(self.now);
        if timing.deadline != Instant::FAR_FUTURE && at < timing.queued_at.min(NEVER) {
            timing.queued_at = at;
            self.queue.push(at, HostEvent::Timer(id));
        }
    }

    fn timer_fires(&mut self, id: u64, at: u64) {
        let Some(timing) = self.timers.get_mut(&id).filter(|timing| timing.queued_at == at) else {
            return;
        };
        timing.queued_at = u64::MAX;
        let host = timing.host;
        let deadline = timing.deadline;
        if deadline == Instant::FAR_FUTURE || self.now_of(host).mono < deadline {
            self.queue_timer(id);
        } else {
            self.wakers.extend(self.timers.get_mut(&id).and_then(|timing| timing.waker.take()));
        }
    }

    /// Reschedules all timers of `host` after its clock has changed.
    pub(crate) fn requeue_timers(&mut self, host: u32) {
        let of_host = self.timers.iter_mut().filter(|(_, timing)| timing.host == Some(host));
        let ids: Vec<u64> = of_host
            .map(|(&id, timing)| {
                timing.queued_at = u64::MAX;
                id
            })
            .collect();
        ids.into_iter().for_each(|id| self.queue_timer(id));
    }

    // ---- addresses ----

    /// Returns the address that a socket on `host` gets when it binds `wanted`. Port 0 picks a free
    /// port. Fails if the IP address is not the host's, or the port is taken.
    pub(crate) fn bind(
        &mut self,
        host: u32,
        wanted: SocketAddr,
        is_taken: impl Fn(&Self, Port) -> bool,
    ) -> io::Result<SocketAddr> {
        let is_ours = wanted.ip().is_unspecified()
            || wanted.ip().is_loopback()
            || self.network.addresses.owner(wanted) == Some(host);
        if !is_ours {
            return Err(ErrorKind::AddrNotAvailable.into());
        }
        let mut port = wanted.port();
        while port == 0 {
            let host_state = self.host_state(host);
            let next = host_state.next_port;
            host_state.next_port = next.checked_add(1).unwrap_or(PORT_DYNAMIC_MIN);
            if !is_taken(self, (host, next)) {
                port = next;
            }
        }
        if is_taken(self, (host, port)) {
            return Err(ErrorKind::AddrInUse.into());
        }
        Ok(SocketAddr::new(wanted.ip(), port))
    }

    /// Returns the host that address `to` leads to from `host`. Loopback leads to `host` itself.
    pub(crate) fn host_at(&self, host: u32, to: SocketAddr) -> Option<u32> {
        if to.ip().is_loopback() || to.ip().is_unspecified() {
            return Some(host);
        }
        self.network.addresses.host_at(self.now, to)
    }

    /// Returns the source address of packets that a socket bound at `bound` on `host` sends to
    /// `to`.
    pub(crate) fn source(&mut self, host: u32, bound: SocketAddr, to: SocketAddr) -> SocketAddr {
        if to.ip().is_loopback() {
            return SocketAddr::new(Ipv4Addr::LOCALHOST.into(), bound.port());
        }
        let book = &self.network.addresses;
        let home = if bound.ip().is_unspecified() { book.home(host, bound.port()) } else { bound };
        self.network.source(self.now, host, home)
    }

    // ---- processes ----

    /// Returns whether `host` has crashed during the current poll, in a write or at a point.
    pub(super) fn has_crashed(&self, host: u32) -> bool {
        let host_state = &self.host_states[host as usize];
        host_state.has_crashed_at_point || host_state.disk.has_lost_power()
    }

    /// Ends the process of `host`, with its tasks and sockets. With `sends_reset`, the host closes
    /// its connections. Otherwise it loses power, and peers only notice when they send after it is
    /// up again.
    pub(crate) fn kill(&mut self, host: u32, sends_reset: bool) {
        let host_state = self.host_state(host);
        host_state.process += 1;
        host_state.signals = Signals::default();
        host_state.is_shared = false;
        host_state.is_up = false;
        host_state.is_off = !sends_reset;
        host_state.can_crash = false;
        host_state.has_crashed_at_point = false;
        host_state.errors_since_crash = 0;
        host_state.stalled_until = 0;
        host_state.unsent.clear();
        host_state.unsent_len = 0;
        let killed = self.tasks.kill(host);
        self.trash.extend(killed.into_iter().map(|task| (host, task)));
        self.crash_disk(host, !sends_reset);
        self.udp.retain(|port, _| port.0 != host);
        self.close_streams_of(host, sends_reset);
    }
}
