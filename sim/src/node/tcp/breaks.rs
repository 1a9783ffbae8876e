//! Connections that break, because their process dies or the network fails.

use super::TcpSockets;
use super::conn::{Conn, Phase};
use crate::base::host::HostId;
use crate::node::environment::Environment;

impl TcpSockets {
    /// Closes all listeners and connection ends of `host` after its process has died. If the host
    /// still `has_power`, its kernel closes them as the process would have.
    pub(in crate::node) fn close_all_of(
        &mut self,
        env: &mut Environment,
        host: HostId,
        has_power: bool,
    ) {
        // A test may wait on a socket of this process.
        self.unblock(env, host);

        let mut ends = self.remove_listeners_of(host);
        for (&id, conn) in &self.conns {
            ends.extend((0..2).filter(|&end| conn.ends[end].host == host).map(|end| (id, end)));
        }

        for (id, end) in ends {
            let Some(conn) = self.conns.get_mut(&id) else { continue };
            match conn.ends[end].phase {
                Phase::Gone => {}
                Phase::Opening if end == 1 && !has_power => {}
                _ if has_power || conn.is_dial_under_way() => self.drop_end(env, id, end),
                // Without power, the host tells its peer nothing.
                _ if conn.ends[1 - end].phase == Phase::Gone => drop(self.conns.remove(&id)),
                _ => conn.ends[end].phase = Phase::Gone,
            }
        }
    }

    /// Removes the listeners of `host`, and returns the connection ends in their backlogs.
    fn remove_listeners_of(&mut self, host: HostId) -> Vec<(u64, usize)> {
        let mut ends = Vec::new();
        self.listeners.retain(|(owner, _), listening| {
            if *owner == host {
                ends.extend(listening.backlog.iter().map(|&id| (id, 1)));
            }
            *owner != host
        });
        ends
    }

    /// Returns whether the process of `end` has crashed at a point. Its code runs on, but only the
    /// crash decides what the peer sees of the end.
    pub(super) fn is_left_to_crash(&self, env: &Environment, id: u64, end: usize) -> bool {
        let Some(conn) = self.conns.get(&id) else { return false };
        let host = env.hosts.get(conn.ends[end].host.index());
        host.is_some_and(|host| host.has_crashed_at_point)
    }

    /// Breaks all connections between hosts `a` and `b`, and returns their number. With
    /// `sends_reset`, both ends get a reset at once. Otherwise the connections silently stop
    /// delivering.
    pub(in crate::node) fn break_streams(
        &mut self,
        env: &mut Environment,
        a: HostId,
        b: HostId,
        sends_reset: bool,
    ) -> usize {
        let is_between = |conn: &Conn| conn.hosts(0) == (a, b) || conn.hosts(0) == (b, a);
        let between = self.conns.iter().filter(|(_, conn)| is_between(conn));
        let ids = Vec::from_iter(between.map(|(&id, _)| id));

        for &id in &ids {
            if sends_reset {
                self.reset_both_ends(env, id);
            } else if let Some(conn) = self.conns.get_mut(&id) {
                conn.is_forgotten = true;
            }
        }
        ids.len()
    }

    /// Makes all connections between `host` and other hosts silently stop delivering, for ever.
    pub(in crate::node) fn forget_streams_of(&mut self, host: HostId) {
        for conn in self.conns.values_mut() {
            let (dialler, listener) = conn.hosts(0);
            if dialler != listener && (dialler == host || listener == host) {
                conn.is_forgotten = true;
            }
        }
    }

    /// Wakes all tasks that wait on a stream or a listener of `host`.
    pub(in crate::node) fn unblock(&self, env: &mut Environment, host: HostId) {
        let ends = self.conns.values().flat_map(|conn| &conn.ends);
        for end in ends.filter(|end| end.host == host) {
            env.wakers.extend(end.reader.iter().chain(&end.writer).cloned());
        }

        let listeners = self.listeners.range((host, 0)..=(host, u16::MAX));
        env.wakers.extend(listeners.filter_map(|(_, listening)| listening.waker.clone()));
    }

    /// Returns whether `host` still holds a connection that no longer works.
    pub(in crate::node) fn holds_broken_stream(&self, host: HostId) -> bool {
        self.conns.values().any(|Conn { ends, is_forgotten, .. }| {
            let has_ended = ends.iter().any(|end| end.error.is_some() || end.phase == Phase::Gone);
            let is_held = ends.iter().any(|end| end.is_held_by(host));
            is_held && (*is_forgotten || has_ended)
        })
    }

    /// Returns the number of open connection ends and listeners on `host`.
    pub(in crate::node) fn count_of(&self, host: HostId) -> usize {
        let ends = self.conns.values().flat_map(|conn| &conn.ends);
        let streams = ends.filter(|end| end.is_held_by(host)).count();
        let listeners = self.listeners.keys().filter(|(owner, _)| *owner == host).count();
        streams + listeners
    }
}
