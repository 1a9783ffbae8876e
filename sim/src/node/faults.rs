//! The methods of [`Engine`] that apply faults to hosts, and show their effects.

use std::net::SocketAddr;

use super::engine::Engine;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::TraceHash;
use crate::base::trace::record::RecordKind;
use crate::fault::{Cue, Fault};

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
    pub fn kill(&self, host: HostId, sends_reset: bool) {
        self.inner().state().kill(host, sends_reset);
        self.end_tokio(Some(host));
        self.run_deferred();
    }

    /// Marks `host` as up again after a kill. Call [`Engine::runtime`] afterwards for the new
    /// process.
    pub fn start(&self, host: HostId) {
        self.with(|state| {
            let host_state = state.host_state(host);
            host_state.is_up = true;
            host_state.is_off = false;
        });
    }

    /// Breaks all connections between hosts `a` and `b`, and returns their number. With
    /// `sends_reset`, both ends get a reset at once. Otherwise the connections silently stop
    /// delivering.
    pub fn break_streams(&self, a: HostId, b: HostId, sends_reset: bool) -> usize {
        self.with(|state| state.tcp.break_streams(&mut state.env, a, b, sends_reset))
    }

    /// Returns the number of unfinished tasks on `host`.
    pub fn tasks_of(&self, host: HostId) -> usize {
        self.with(|state| state.scheduler.tasks.names_of(host).len())
    }

    /// Returns the number of open connection ends and bound ports on `host`.
    pub fn sockets_of(&self, host: HostId) -> usize {
        self.with(|state| state.tcp.count_of(host) + state.udp.count_of(host))
    }

    /// Makes `name` resolve to the address of `host`.
    pub fn set_name(&self, name: &str, host: HostId) {
        self.with(|state| state.names.set(&state.env, name, host));
    }

    /// Returns the number of the process that runs on `host`, or of the next one.
    pub(super) fn process_number(&self, host: HostId) -> u32 {
        self.with(|state| state.host_state(host).process)
    }

    /// Returns the number of the last process on `host` that has called `Process::ready`.
    pub(super) fn last_ready_process(&self, host: HostId) -> Option<u32> {
        self.with(|state| state.host_state(host).last_ready_process)
    }

    pub(super) fn is_paused(&self, host: HostId) -> bool {
        self.with(|state| state.host_state(host).conditions.is_paused())
    }

    /// Returns whether `host` is neither paused nor blocked from I/O.
    pub(super) fn can_read(&self, host: HostId) -> bool {
        self.with(|state| state.host_state(host).conditions.can_read())
    }

    /// Returns whether a test or a program uses the runtime of `host`, beside the node.
    pub(super) fn is_shared(&self, host: HostId) -> bool {
        self.with(|state| state.host_state(host).is_shared)
    }

    /// Counts a `cue` of `host`, which may fire the trigger of a fault.
    pub(super) fn cue(&self, host: HostId, cue: Cue) {
        self.with(|state| state.env.cue(host, cue));
    }

    /// Cuts all traffic from the hosts `from` to the host `to` for ever, outside of any plan.
    pub(super) fn cut_for_ever(&self, from: &[HostId], to: HostId) {
        let from = from.iter().map(|host| host.get()).collect();
        self.begin_fault(usize::MAX, &Fault::Cut { from, to: vec![to.get()], one_way: true });
    }

    /// Writes a record of `host` into the trace, if one is kept.
    pub(crate) fn trace(&self, host: impl Into<Option<HostId>>, what: impl FnOnce() -> RecordKind) {
        self.with(|state| state.env.record(host, what));
    }

    /// Returns the address of `host` with `port`.
    pub(crate) fn addr_at(&self, host: HostId, port: u16) -> SocketAddr {
        self.with(|state| state.env.network.addresses.home(host, port))
    }

    /// Returns the true time: the time since the simulation began, free of any host's clock error.
    pub fn now(&self) -> SimTime {
        self.with(|state| state.env.now)
    }

    /// Returns the hash of all events so far.
    pub fn hash(&self) -> TraceHash {
        self.with(|state| state.env.recorder.hash)
    }
}
