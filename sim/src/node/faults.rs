//! What goes wrong with one host, or between two of them.

use std::net::SocketAddr;

use super::engine::Engine;
use super::state::{HostEvent, HostState, State};
use crate::base::choices::{Odds, Site};
use crate::base::trace::TraceHash;
use crate::fault::{Addresses, Fault};

/// How often a host whose timers fire early has them do so, in nanoseconds.
const EARLY_EVERY: u64 = 500_000_000;

impl Engine {
    /// A fault begins, as far as it is one of the network or of a host: processes are ended with
    /// [`Engine::kill`]. `number` is what [`Engine::end_fault`] knows it by.
    pub fn begin_fault(&self, number: usize, fault: &Fault) {
        self.with(|state| state.begin_fault(number, fault));
    }

    /// The same fault ends.
    pub fn end_fault(&self, number: usize, fault: &Fault) {
        self.with(|state| state.end_fault(number, fault));
        self.inner().ring();
    }

    /// Ends the process of host `host`, with all its tasks and sockets. With `sends_reset` the
    /// host resets its connections; otherwise those at the other end find out when they send
    /// and the host is up again.
    pub fn kill(&self, host: u32, sends_reset: bool) {
        self.with(|state| state.kill(host, sends_reset));
    }

    /// A host whose process was ended may have another: take its [`Engine::runtime`] then.
    pub fn start(&self, host: u32) {
        self.with(|state| {
            let host_state = state.host_state(host);
            (host_state.is_up, host_state.is_off) = (true, false);
        });
    }

    /// Breaks the connections there are between two hosts, and says how many. With `sends_reset`
    /// both ends learn it at once; otherwise neither does, and nothing crosses any more.
    pub fn break_streams(&self, a: u32, b: u32, sends_reset: bool) -> usize {
        self.with(|state| state.break_streams(a, b, sends_reset))
    }

    /// Tasks of host `host` that have not ended.
    pub fn tasks_of(&self, host: u32) -> usize {
        self.with(|state| state.tasks.names_of(host).len())
    }

    /// Ends of connections that the process of host `host` holds, and ports that it is bound to.
    pub fn sockets_of(&self, host: u32) -> usize {
        self.with(|state| state.sockets_of(host))
    }

    /// From now on `name` is the address of host `host`.
    pub fn set_name(&self, name: &str, host: u32) {
        self.with(|state| state.set_name(name, host));
    }

    /// The address of host `host` with this port.
    pub(crate) fn addr_at(&self, host: u32, port: u16) -> SocketAddr {
        self.with(|state| state.network.addresses.home(host, port))
    }

    /// True nanoseconds since the world began.
    pub fn now(&self) -> u64 {
        self.with(|state| state.now)
    }

    /// The hash of everything that happened so far.
    pub fn hash(&self) -> TraceHash {
        self.with(|state| state.hash)
    }
}

impl HostState {
    /// Whether its process runs at this true nanosecond.
    pub(super) const fn runs_at(&self, now: u64) -> bool {
        !self.conditions.is_paused() && self.stalled_until <= now
    }
}

impl State {
    /// A fault begins, as far as it is one of the network or of a host; what befalls processes
    /// is the world's to do.
    pub(super) fn begin_fault(&mut self, number: usize, fault: &Fault) {
        self.network.begin(number, fault);
        let Some(host) = fault.node() else { return };
        let now = self.now;
        let host_state = self.host_state(host);
        if host_state.conditions.begin(fault, &mut host_state.clock, now) {
            self.record_clock(host);
            self.requeue_timers(host);
        }
        match fault {
            Fault::FullPause(_) | Fault::Suspend { .. } => self.host_state(host).pauses_begun += 1,
            Fault::Addresses { odd: Addresses::Moves, .. } => self.forget_streams_of(host),
            Fault::EarlyTimers(_) => self.queue.push(now, HostEvent::Spurious(host)),
            _ => {}
        }
    }

    /// The same fault ends.
    pub(super) fn end_fault(&mut self, number: usize, fault: &Fault) {
        self.network.end(number);
        let Some(host) = fault.node() else { return };
        let now = self.now;
        let host_state = self.host_state(host);
        if host_state.conditions.end(fault, &mut host_state.clock, now) {
            self.record_clock(host);
            self.requeue_timers(host);
        }
        match fault {
            Fault::IoBlock(_) if !self.host_state(host).conditions.is_blocked() => {
                self.unblock_udp(host);
                self.unblock_streams(host);
            }
            Fault::Addresses { odd: Addresses::Moves, .. } => self.forget_streams_of(host),
            _ => {}
        }
    }

    /// Wakes whoever waits for a timer of `host`, for nothing, and does so again while its timers
    /// fire early.
    pub(super) fn wake_early(&mut self, host: u32) {
        let of_host = self.timers.values_mut().filter(|timing| timing.host == Some(host));
        // The waker stays: a wake-up for nothing is not the one that was asked for.
        let wakers: Vec<_> = of_host.filter_map(|timing| timing.waker.clone()).collect();
        if !wakers.is_empty() {
            self.network.count_fault("early_timers");
        }
        self.wakers.extend(wakers);
        if self.host_state(host).conditions.has_early_timers() {
            let after = self.choose(Site::EarlyWake, host, 0, Odds::up_to(256));
            self.queue.push(
                self.now + EARLY_EVERY + u64::from(after) * 1_000_000,
                HostEvent::Spurious(host),
            );
        }
    }

    /// The thread of the process on `host` is blocked for so many nanoseconds from the end of the
    /// present poll on.
    pub(super) fn stall(&mut self, host: u32, time: u64) {
        let (now, until) = (self.now, self.now.saturating_add(time));
        let host_state = self.host_state(host);
        if host_state.stalled_until < now {
            host_state.stalled_since = now;
        }
        host_state.stalled_until = until.max(host_state.stalled_until);
        // What has a deadline may be late because of it.
        host_state.pauses_begun += 1;
        self.queue.push(until, HostEvent::GoesOn);
    }

    /// So many nanoseconds the thread of the process on `host` was blocked just before now: what
    /// its tasks see now may have come so long ago.
    #[cfg(feature = "lab")]
    pub(super) fn stalled_for(&mut self, host: u32) -> u64 {
        let now = self.now;
        let host_state = self.host_state(host);
        if host_state.stalled_until == now { now - host_state.stalled_since } else { 0 }
    }

    /// Takes out everything that holds a waker, to be dropped under no lock.
    pub(super) fn forget(&mut self) -> impl Sized + use<> {
        let sockets = (
            std::mem::take(&mut self.udp),
            std::mem::take(&mut self.listeners),
            std::mem::take(&mut self.conns),
        );
        (sockets, std::mem::take(&mut self.timers), std::mem::take(&mut self.wakers))
    }
}
