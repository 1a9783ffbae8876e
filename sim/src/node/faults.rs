//! Applies faults to hosts and to the network between them.

use std::net::SocketAddr;

use super::engine::Engine;
use super::state::{HostEvent, HostState, State};
use crate::base::choices::{Odds, Site};
use crate::base::trace::TraceHash;
use crate::fault::{Addresses, Fault};

/// The shortest interval between spurious wake-ups under an `EarlyTimers` fault, in nanoseconds.
const EARLY_EVERY: u64 = 500_000_000;

impl Engine {
    /// Applies the effects of `fault` on the network and the host. It ends no process: use
    /// [`Engine::kill`] for that. Pass the same `number` to [`Engine::end_fault`].
    pub fn begin_fault(&self, number: usize, fault: &Fault) {
        self.with(|state| state.begin_fault(number, fault));
    }

    /// Ends the `fault` that was begun with this `number`.
    pub fn end_fault(&self, number: usize, fault: &Fault) {
        self.with(|state| state.end_fault(number, fault));
        self.inner().notify();
    }

    /// Ends the process of `host`, with all its tasks and sockets. With `sends_reset`, the host
    /// closes its connections. Otherwise its peers only notice when they send after the host is up
    /// again.
    pub fn kill(&self, host: u32, sends_reset: bool) {
        self.inner().state().kill(host, sends_reset);
        self.end_tokio(Some(host));
        self.tidy();
    }

    /// Marks `host` as up again after a kill. Call [`Engine::runtime`] afterwards for the new
    /// process.
    pub fn start(&self, host: u32) {
        self.with(|state| {
            let host_state = state.host_state(host);
            host_state.is_up = true;
            host_state.is_off = false;
        });
    }

    /// Breaks all connections between hosts `a` and `b`, and returns their number. With
    /// `sends_reset`, both ends get a reset at once. Otherwise the connections silently stop
    /// delivering.
    pub fn break_streams(&self, a: u32, b: u32, sends_reset: bool) -> usize {
        self.with(|state| state.break_streams(a, b, sends_reset))
    }

    /// Returns the number of unfinished tasks on `host`.
    pub fn tasks_of(&self, host: u32) -> usize {
        self.with(|state| state.tasks.names_of(host).len())
    }

    /// Returns the number of open connection ends and bound ports on `host`.
    pub fn sockets_of(&self, host: u32) -> usize {
        self.with(|state| state.sockets_of(host))
    }

    /// Makes `name` resolve to the address of `host`.
    pub fn set_name(&self, name: &str, host: u32) {
        self.with(|state| state.set_name(name, host));
    }

    /// Returns the address of `host` with `port`.
    pub(crate) fn addr_at(&self, host: u32, port: u16) -> SocketAddr {
        self.with(|state| state.network.addresses.home(host, port))
    }

    /// Returns the true time: nanoseconds since the simulation began, free of any host's clock
    /// error.
    pub fn now(&self) -> u64 {
        self.with(|state| state.now)
    }

    /// Returns the hash of all events so far.
    pub fn hash(&self) -> TraceHash {
        self.with(|state| state.hash)
    }
}

impl HostState {
    /// Returns whether the host's tasks can run at true time `now`: it is not paused or stalled.
    pub(super) const fn runs_at(&self, now: u64) -> bool {
        !self.conditions.is_paused() && self.stalled_until <= now
    }
}

impl State {
    /// Applies the effects of `fault` on the network and the host. Ending or starting processes is
    /// left to the caller.
    pub(super) fn begin_fault(&mut self, number: usize, fault: &Fault) {
        self.network.begin(number, fault);
        self.update_bandwidths();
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

    /// Removes the effects of fault `number` from the network and the host.
    pub(super) fn end_fault(&mut self, number: usize, fault: &Fault) {
        self.network.end(number);
        self.update_bandwidths();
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

    /// Spuriously wakes all tasks that wait for a timer of `host`. Schedules a repeat while the
    /// `EarlyTimers` fault lasts.
    pub(super) fn wake_early(&mut self, host: u32) {
        let of_host = self.timers.values_mut().filter(|timing| timing.host == Some(host));
        // Clone the waker: the timer still needs it for the real expiry.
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

    /// Blocks the thread of the process on `host` for `time` nanoseconds after the current poll.
    pub(super) fn stall(&mut self, host: u32, time: u64) {
        let now = self.now;
        let until = self.now.saturating_add(time);
        let host_state = self.host_state(host);
        if host_state.stalled_until < now {
            host_state.stalled_since = now;
        }
        host_state.stalled_until = until.max(host_state.stalled_until);
        // Count it as a pause, which excuses missed deadlines.
        host_state.pauses_begun += 1;
        self.queue.push(until, HostEvent::GoesOn);
    }

    /// Returns the length in nanoseconds of a stall of `host` that ends exactly now, or 0. Input
    /// that its tasks see now may have arrived that long ago.
    #[cfg(feature = "lab")]
    pub(super) fn stalled_for(&mut self, host: u32) -> u64 {
        let now = self.now;
        let host_state = self.host_state(host);
        if host_state.stalled_until == now { now - host_state.stalled_since } else { 0 }
    }

    /// Removes and returns all sockets, nodes, timers and wakers, to be dropped outside the lock.
    pub(super) fn forget(&mut self) -> impl Sized + use<> {
        let sockets = (
            std::mem::take(&mut self.udp),
            std::mem::take(&mut self.listeners),
            std::mem::take(&mut self.conns),
        );
        let members = std::mem::take(&mut self.started_members);
        (sockets, members, std::mem::take(&mut self.timers), std::mem::take(&mut self.wakers))
    }
}
