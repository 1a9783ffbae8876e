//! [`State`]: all parts of a node-level simulation. It is one value behind one lock, and passes
//! each event to the part that it concerns.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use chinwag::__private::simulated::StartedMember;
use chinwag_core::membership::{Event, Snapshot};

use super::diagnostics::Diagnostics;
use super::disks::{Access, Disks, crashed};
use super::environment::Environment;
use super::events::HostEvent;
use super::files::Files;
use super::host::HostState;
use super::moment::Moment;
use super::names::Names;
use super::points::Points;
use super::scheduler::Scheduler;
use super::stalls::Stalls;
use super::tasks::Wakeups;
use super::tcp::TcpSockets;
use super::timers::Timers;
use super::udp::UdpSockets;
use crate::base::choices::Choices;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::Topic;
use crate::checker::views::OwnState;
use crate::fault::{Addresses, Fault};

/// The parts of a simulation. None of them knows this type. Their methods take the `env`, and any
/// other part that they need.
pub(crate) struct State {
    pub(crate) env: Environment,
    pub(crate) scheduler: Scheduler,
    pub(crate) timers: Timers,
    pub(crate) udp: UdpSockets,
    pub(super) tcp: TcpSockets,
    pub(crate) names: Names,
    pub(crate) disks: Disks,
    pub(super) stalls: Stalls,
    pub(crate) points: Points,
    pub(crate) programs: Programs,
    pub(crate) diagnostics: Diagnostics,
    /// The stores and Raft groups that have been founded: the cluster's name, and the part's.
    pub(super) founded_parts: BTreeSet<(String, String)>,
}

/// The programs that start their own nodes.
#[derive(Default)]
pub(crate) struct Programs {
    /// Whether the hosts run such programs.
    pub(crate) are_used: bool,
    /// The members that a program has started in the current poll.
    pub(super) started_members: Vec<StartedMember>,
    /// The reports that a program has made of its `Stack` in the current poll.
    pub(crate) stack_reports: Vec<StackReport>,
}

/// The membership of a `Stack`, and its events since the last report.
pub(crate) struct StackReport {
    pub(crate) view: Snapshot,
    pub(crate) word: OwnState,
    pub(crate) events: Vec<Event>,
}

impl State {
    pub(super) fn new(
        hosts: usize,
        seed: u64,
        choices: Box<dyn Choices>,
        wakeups: Arc<Wakeups>,
    ) -> Self {
        Self {
            env: Environment::new(hosts, seed, choices),
            scheduler: Scheduler::new(hosts, wakeups),
            timers: Timers::default(),
            udp: UdpSockets::new(hosts),
            tcp: TcpSockets::default(),
            names: Names::new(hosts),
            disks: Disks::new(hosts),
            stalls: Stalls::new(hosts),
            points: Points::default(),
            programs: Programs::default(),
            diagnostics: Diagnostics::default(),
            founded_parts: BTreeSet::new(),
        }
    }

    pub(crate) fn host_state(&mut self, host: HostId) -> &mut HostState {
        self.env.host_mut(host)
    }

    /// Returns the current seed, host and time for log lines. `None` means the test itself.
    pub(super) fn moment(&self, host: Option<HostId>) -> Moment {
        Moment {
            seed: self.env.random.seed,
            host: host.map(HostId::get),
            time: self.env.now.elapsed(),
        }
    }

    // ---- events ----

    /// Advances time to the next queued event and handles it. Returns `false` if no event is due by
    /// `until`.
    pub(super) fn handle_next_event(&mut self, until: SimTime) -> bool {
        let env = &mut self.env;
        let Some((at, event)) = env.queue.pop(until) else { return false };
        env.now = at.max(env.now);
        env.recorder.counters.events += 1;
        self.scheduler.polls_at_once = 0;
        self.scheduler.busy_for = Duration::ZERO;

        match event {
            HostEvent::Datagram(datagram) => self.udp.deliver(env, *datagram),
            HostEvent::UdpReadable(port) => self.udp.end_read_delay(env, port),
            HostEvent::Arrive { conn, pipe } => self.tcp.deliver(env, conn, pipe, at),
            HostEvent::Readable { conn, end } => self.tcp.end_read_delay(env, conn, end),
            HostEvent::Timer(id) => self.timers.handle_event(env, id, at),
            HostEvent::Spurious(host) => self.timers.wake_early(env, host),
            HostEvent::Step(step) => env.steps.push_back(step),
            HostEvent::StallEnds => {}
        }
        true
    }

    /// Advances time by a microsecond, but not past `until`, although tasks are ready to run.
    /// Handles the events that become due.
    pub(super) fn advance_while_busy(&mut self, until: SimTime) {
        let to = (self.env.now + Duration::from_micros(1)).min(until);
        let polls_at_once = self.scheduler.polls_at_once;
        let busy_for = self.scheduler.busy_for + to.since(self.env.now);

        while self.handle_next_event(to) {}
        self.env.now = to.max(self.env.now);

        // The events have reset these counts, but the tasks are as busy as before.
        self.scheduler.polls_at_once = polls_at_once;
        self.scheduler.busy_for = busy_for;
    }

    // ---- faults ----

    /// Applies the effects of `fault` on the network and the host. Ending or starting processes is
    /// left to the caller.
    pub(super) fn begin_fault(&mut self, number: usize, fault: &Fault) {
        let env = &mut self.env;
        env.network.begin(number, fault);
        self.tcp.update_bandwidths(env);

        let Some(host) = fault.host() else { return };
        let now = env.now;
        let HostState { conditions, clock, .. } = env.host_mut(host);
        if conditions.begin(fault, clock, now) {
            env.record_clock(host);
            self.timers.requeue(env, host);
        }

        match fault {
            Fault::FullPause(_) | Fault::Suspend { .. } => env.host_mut(host).pauses_begun += 1,
            Fault::Addresses { odd: Addresses::Moves, .. } => self.tcp.forget_streams_of(host),
            Fault::EarlyTimers(_) => env.queue.push(now, HostEvent::Spurious(host)),
            _ => {}
        }
    }

    /// Removes the effects of fault `number` from the network and the host.
    pub(super) fn end_fault(&mut self, number: usize, fault: &Fault) {
        let env = &mut self.env;
        env.network.end(number);
        self.tcp.update_bandwidths(env);

        let Some(host) = fault.host() else { return };
        let now = env.now;
        let HostState { conditions, clock, .. } = env.host_mut(host);
        if conditions.end(fault, clock, now) {
            env.record_clock(host);
            self.timers.requeue(env, host);
        }

        match fault {
            Fault::IoBlock(_) if !env.host(host).conditions.is_blocked() => {
                self.udp.unblock(env, host);
                self.tcp.unblock(env, host);
            }
            Fault::Addresses { odd: Addresses::Moves, .. } => self.tcp.forget_streams_of(host),
            _ => {}
        }
    }

    // ---- processes ----

    /// Returns whether `host` has crashed during the current poll, in a write or at a point.
    pub(super) fn has_crashed(&self, host: HostId) -> bool {
        self.disks.has_crashed(&self.env, host)
    }

    /// Returns whether the running code is of a process that has died, and would not really run.
    fn runs_dead_code(&self, host: Option<HostId>) -> bool {
        self.scheduler.is_discarding || host.is_some_and(|host| self.has_crashed(host))
    }

    /// Returns whether a real process would still be stuck in a disk operation.
    pub(crate) fn is_in_disk(&self, host: HostId) -> bool {
        self.disks.holds_up(&self.env, host)
    }

    /// Runs `act` on the files of `host` for process number `process`, and applies the disk's
    /// faults and latency. Fails if that process has crashed.
    pub(crate) fn access_disk<T>(
        &mut self,
        host: HostId,
        process: u32,
        access: Access,
        act: impl FnOnce(&mut Files) -> io::Result<T>,
    ) -> io::Result<T> {
        let state = self.env.host(host);
        if self.scheduler.is_discarding || state.process != process || state.has_crashed_at_point {
            return Err(crashed());
        }
        self.disks.of(host).access(&mut self.env, access, act)
    }

    /// Lets `timer` expire once process number `process` of `host` is asked to terminate.
    pub(crate) fn expire_at_termination(&mut self, host: HostId, process: u32, timer: u64) {
        let state = self.env.host_mut(host);
        if state.process != process {
            return;
        }

        if state.signals.must_terminate() {
            self.timers.expire(&mut self.env, timer);
        } else {
            state.signals.add_waiter(timer, &self.timers);
        }
    }

    pub(super) fn ask_to_terminate(&mut self, host: HostId) {
        if !self.env.is_any_terminating() {
            self.stalls.begin_shutdown();
        }

        for timer in self.env.host_mut(host).signals.terminate() {
            self.timers.expire(&mut self.env, timer);
        }
    }

    /// Ends the process of `host`, with its tasks and sockets. With `sends_reset`, the host closes
    /// its connections. Otherwise it loses power, and peers only notice when they send after it is
    /// up again.
    pub(super) fn kill(&mut self, host: HostId, sends_reset: bool) {
        let has_power = sends_reset;
        self.env.host_mut(host).end_process(has_power);
        self.scheduler.kill(host);

        let disk = self.disks.of(host);
        if has_power {
            disk.end_process(self.env.now);
        } else {
            self.diagnostics.disk_losses.extend(disk.cut_power(&mut self.env));
        }

        self.udp.close_all_of(host);
        self.tcp.close_all_of(&mut self.env, host, has_power);
    }

    /// Removes and returns all sockets, nodes, timers and wakers, to be dropped outside the lock.
    pub(super) fn forget(&mut self) -> impl Sized + use<> {
        let sockets = (self.udp.take_sockets(), std::mem::take(&mut self.tcp));
        let members = std::mem::take(&mut self.programs.started_members);
        (sockets, members, std::mem::take(&mut self.timers), std::mem::take(&mut self.env.wakers))
    }

    // ---- the acts of programs ----

    /// Records that `host` reaches the point `name`. `None` is the story, which gets no fault.
    pub(super) fn reach_point(&mut self, host: Option<HostId>, name: &'static str) {
        if self.runs_dead_code(host) {
            return;
        }
        self.log_activity(host, Topic::Point, format_args!("reaches {name:?}"));
        self.points.reach(&mut self.env, host, name);
    }

    /// Logs what `host` does, as a `phrase` such as `reaches "paid"`. `None` means the story.
    pub(super) fn log_activity(
        &mut self,
        host: Option<HostId>,
        topic: Topic,
        phrase: fmt::Arguments<'_>,
    ) {
        if self.env.recorder.trace.is_on() && !self.runs_dead_code(host) {
            self.diagnostics.activity.log(&mut self.env, host, topic, phrase);
        }
    }

    /// Logs a failed call of `host`, whose `phrase` names nodes by their ids.
    pub(super) fn log_failed_call(&mut self, host: Option<HostId>, phrase: fmt::Arguments<'_>) {
        if self.env.recorder.trace.is_on() {
            let phrase = self.diagnostics.activity.with_hosts(&phrase.to_string());
            self.log_activity(host, Topic::FailedCall, format_args!("{phrase}"));
        }
    }

    /// Logs the story's own `text`.
    pub(crate) fn log_note(&mut self, text: &str) {
        if self.env.recorder.trace.is_on() {
            self.diagnostics.activity.log_note(&mut self.env, text);
        }
    }
}
