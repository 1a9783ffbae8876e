//! [`SharedCpu`]: members that take turns on one CPU. The simulator cannot show starvation, because
//! work takes no time there.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::clock::SharedHlc;
use chinwag::protocol::id::{Epoch, NodeId};
use chinwag::protocol::membership::{
    Config, Dialed, Event, Local, Membership, Metadata, Plane, StreamEnd, StreamPeer,
};
use chinwag::protocol::time::{Instant, Now, WallTime};

// The costs of a member's work in microseconds, estimated for one of 1,000 real processes.
const WAKE_UP: u64 = 80;
const DATAGRAM: u64 = 20;
const STREAM_PAYLOAD: u64 = 150;
const NEW_VIEW: u64 = 250;
const BYTES_PER_MICROSECOND: u64 = 50;

/// The number of priorities. As on Linux, each gets 1.25 times the CPU of the next. With equal
/// priorities all members would notice a pause, and accuse none.
const NICE_VALUES: u16 = 20;

/// The number of datagrams that a socket holds.
const UNREAD_MAX: usize = 200;

const WALL_START: WallTime = WallTime::from_nanos(1_700_000_000_000_000_000);

#[derive(Default)]
pub(crate) struct SharedCpu {
    /// The CPU time per second and member. With `None`, work takes no time.
    pub(crate) share: Option<Duration>,
    /// The time by which every timer is late.
    pub(crate) timer_delay: Duration,
    /// The members that were declared dead while they ran.
    pub(crate) falsely_dead: BTreeSet<NodeId>,
    now: Instant,
    processes: Vec<Process>,
    timers: BTreeSet<(Instant, u16)>,
    /// The processes that have work, by their virtual run time.
    runnable: BTreeSet<(Duration, u16)>,
    /// The virtual run time of the last scheduled process. Sleeping earns no credit beyond it.
    used_min: Duration,
    /// The greatest virtual run time. When the CPU is idle, `used_min` rises to this value, so that
    /// earlier use of the CPU no longer counts against any process.
    used_max: Duration,
}

struct Process {
    machine: Membership,
    is_stopped: bool,
    unread: VecDeque<Input>,
    timer: Instant,
    /// The virtual run time: the CPU time, weighted by the process's priority.
    used: Duration,
}

enum Input {
    Payload(Plane, u16, Vec<u8>),
    ConnectionLost(u16),
    Dialed(SocketAddr, Dialed),
}

fn peer(index: u16) -> StreamPeer {
    let (id, addr) = (NodeId::new(u64::from(index) + 1), ([127, 0, 0, 1], index + 1).into());
    StreamPeer { id, epoch: Epoch::at(WALL_START), addr }
}

impl SharedCpu {
    /// Starts members with default settings, which join through the first.
    pub(crate) fn start(seed: u64, count: u16) -> Self {
        let now = Now { mono: Instant::ZERO, wall: WALL_START };
        let start = |index| {
            let StreamPeer { id, epoch, addr } = peer(index);
            let local = Local { id, epoch, addr, metadata: Metadata::new() };
            let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
            let machine = Membership::new(Config::lan(), local, clock, seed << 16 | id.get(), now);
            let mut machine = machine.expect("the preset is valid");
            machine.join(now);
            machine.handle_seeds(now, &[peer(0).addr]);
            let (is_stopped, unread, timer, used) = Default::default();
            Process { machine, is_stopped, unread, timer, used }
        };
        let processes = (0..count).map(start).collect();
        let timers = (0..count).map(|index| (now.mono, index)).collect();
        Self { processes, timers, ..Self::default() }
    }

    /// Stops or continues a process.
    pub(crate) fn set_stopped(&mut self, index: u16, is_stopped: bool) {
        self.processes[usize::from(index)].is_stopped = is_stopped;
        self.wake(index);
    }

    /// Ends a process as `kill -9` does.
    pub(crate) fn kill(&mut self, victim: u16) {
        self.set_stopped(victim, true);
        for index in (0..).take(self.processes.len()) {
            self.deliver(index, Input::ConnectionLost(victim));
        }
    }

    /// Returns whether each running member sees exactly as many members as run.
    pub(crate) fn agrees(&self) -> bool {
        let running = || self.processes.iter().filter(|process| !process.is_stopped);
        let others = running().count() - 1;
        running().all(|process| process.machine.live_count() == others)
    }

    /// Runs for `time`, and returns the part of it in which the CPU was busy.
    pub(crate) fn run_for(&mut self, time: Duration) -> f64 {
        let (end, mut busy) = (self.now + time, Duration::ZERO);
        while self.now < end {
            while let Some(&(_, index)) = self.timers.first().filter(|(at, _)| *at <= self.now) {
                self.timers.pop_first();
                self.wake(index);
            }
            let Some((used, index)) = self.runnable.pop_first() else {
                self.used_min = self.used_max;
                self.now = self.timers.first().map_or(end, |(at, _)| end.min(*at));
                continue;
            };
            self.used_min = used;
            let cost = self.run_once(index);
            let speed = self.share.map(|share| share.as_secs_f64() * self.processes.len() as f64);
            let took = speed.map_or(Duration::ZERO, |speed| cost.div_f64(speed));
            (self.now, busy) = (self.now + took, busy + took);
        }
        busy.div_duration_f64(time)
    }

    /// Lets a process read, handle its timers and send, as the driver does. Returns the cost.
    fn run_once(&mut self, index: u16) -> Duration {
        let now = Now { mono: self.now, wall: WALL_START + self.now.since(Instant::ZERO) };
        let Process { machine, unread, timer, used, is_stopped: false } =
            &mut self.processes[usize::from(index)]
        else {
            return Duration::ZERO;
        };
        let cost_of = |plane| if plane == Plane::Datagram { DATAGRAM } else { STREAM_PAYLOAD };
        let (version, mut cost) = (machine.version(), WAKE_UP);
        for input in unread.drain(..) {
            match input {
                Input::Payload(plane, from, bytes) => {
                    cost += cost_of(plane) + bytes.len() as u64 / BYTES_PER_MICROSECOND;
                    match plane {
                        Plane::Datagram => machine.handle_datagram(now, peer(from).addr, &bytes),
                        Plane::Stream => machine.handle_stream(now, peer(from), &bytes),
                    }
                }
                Input::ConnectionLost(from) => {
                    machine.handle_closed(now, peer(from), StreamEnd::Broken);
                }
                Input::Dialed(addr, dialed) => machine.handle_dialed(now, addr, dialed),
            }
        }
        machine.handle_timeout(now);
        let (mut sent, mut bytes) = (Vec::new(), Vec::new());
        while let Some(it) = machine.poll_transmit(now, &mut bytes) {
            cost += cost_of(it.plane);
            sent.push((it.to.addr.port() - 1, Input::Payload(it.plane, index, bytes.clone())));
        }
        cost += if machine.version() == version { 0 } else { NEW_VIEW };
        let cost = Duration::from_micros(cost);
        *used += cost.mul_f64(1.25_f64.powi((index % NICE_VALUES).into()));
        self.used_max = self.used_max.max(*used);
        self.timers.remove(&(*timer, index));
        *timer = machine.poll_timeout().map_or(Instant::FAR_FUTURE, |at| at + self.timer_delay);
        self.timers.insert((*timer, index));
        sent.into_iter().for_each(|(to, input)| self.deliver(to, input));
        self.poll_dials_and_deaths(index);
        cost
    }

    fn poll_dials_and_deaths(&mut self, index: u16) {
        while let Some(addr) = self.processes[usize::from(index)].machine.poll_dial() {
            let dialed = if self.runs_at(addr) { Dialed::Connected } else { Dialed::Refused };
            self.deliver(index, Input::Dialed(addr, dialed));
        }
        while let Some(event) = self.processes[usize::from(index)].machine.poll_event() {
            if let Event::Died(member) = event
                && self.runs_at(member.addr)
            {
                self.falsely_dead.insert(member.id);
            }
        }
    }

    fn runs_at(&self, addr: SocketAddr) -> bool {
        !self.processes[usize::from(addr.port() - 1)].is_stopped
    }

    fn deliver(&mut self, to: u16, input: Input) {
        let unread = &mut self.processes[usize::from(to)].unread;
        if unread.len() < UNREAD_MAX || !matches!(input, Input::Payload(Plane::Datagram, ..)) {
            unread.push_back(input);
            self.wake(to);
        }
    }

    fn wake(&mut self, index: u16) {
        let used = &mut self.processes[usize::from(index)].used;
        *used = self.used_min.max(*used);
        self.runnable.insert((*used, index));
    }
}
