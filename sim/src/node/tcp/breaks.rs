//! Connections that break, because their process dies or the network fails.

use std::io::ErrorKind;

use super::{Conn, Phase};
use crate::node::state::State;

impl State {
    /// Closes all listeners and connection ends of `host` after its process has died. If the host
    /// still `has_power`, its kernel closes them as the process would have.
    pub(in crate::node) fn close_streams_of(&mut self, host: u32, has_power: bool) {
        // A test may wait on a socket of this process.
        self.unblock_streams(host);
        let ports: Vec<u16> =
            self.listeners.keys().filter(|port| port.0 == host).map(|port| port.1).collect();
        let mut ends = Vec::new();
        for port in ports {
            let backlog = self.listeners.remove(&(host, port)).map(|listening| listening.backlog);
            ends.extend(backlog.into_iter().flatten().map(|id| (id, 1)));
        }
        for (&id, conn) in &self.conns {
            ends.extend((0..2).filter(|&end| conn.ends[end].host == host).map(|end| (id, end)));
        }
        for (id, end) in ends {
            let Some(conn) = self.conns.get_mut(&id) else { continue };
            match conn.ends[end].phase {
                Phase::Gone => {}
                Phase::Opening if end == 1 && !has_power => {}
                _ if has_power || conn.is_dial_under_way() => self.drop_end(id, end),
                _ if conn.ends[1 - end].phase == Phase::Gone => drop(self.conns.remove(&id)),
                _ => conn.ends[end].phase = Phase::Gone,
            }
        }
    }

    /// Returns whether the process of `end` has crashed at a point. Its code runs on, but only the
    /// crash decides what the peer sees of the end.
    pub(super) fn is_left_to_crash(&self, id: u64, end: usize) -> bool {
        let Some(conn) = self.conns.get(&id) else { return false };
        let host_state = self.host_states.get(conn.ends[end].host as usize);
        host_state.is_some_and(|host_state| host_state.has_crashed_at_point)
    }

    /// Breaks all connections between hosts `a` and `b`, and returns their number. With
    /// `sends_reset`, both ends get a reset at once. Otherwise the connections silently stop
    /// delivering.
    pub(in crate::node) fn break_streams(&mut self, a: u32, b: u32, sends_reset: bool) -> usize {
        let between = |conn: &Conn| {
            let hosts = [conn.ends[0].host, conn.ends[1].host];
            hosts == [a, b] || hosts == [b, a]
        };
        let ids: Vec<u64> =
            self.conns.iter().filter(|(_, conn)| between(conn)).map(|(&id, _)| id).collect();
        for &id in &ids {
            if sends_reset {
                self.fail_end(id, 0, ErrorKind::ConnectionReset);
                self.fail_end(id, 1, ErrorKind::ConnectionReset);
            } else if let Some(conn) = self.conns.get_mut(&id) {
                conn.is_forgotten = true;
            }
        }
        ids.len()
    }

    /// Makes all connections between `host` and other hosts silently stop delivering, for ever.
    pub(in crate::node) fn forget_streams_of(&mut self, host: u32) {
        let is_of = |conn: &Conn| {
            let hosts = [conn.ends[0].host, conn.ends[1].host];
            hosts.contains(&host) && hosts != [host; 2]
        };
        for conn in self.conns.values_mut().filter(|conn| is_of(conn)) {
            conn.is_forgotten = true;
        }
    }

    /// Wakes all tasks that wait on a stream or a listener of `host`.
    pub(in crate::node) fn unblock_streams(&mut self, host: u32) {
        let mut wakers = Vec::new();
        for conn in self.conns.values_mut() {
            let ends = conn.ends.iter_mut().filter(|end| end.host == host);
            wakers.extend(ends.flat_map(|end| [end.reader.clone(), end.writer.clone()]).flatten());
        }
        let listeners = self.listeners.range_mut((host, 0)..=(host, u16::MAX));
        wakers.extend(listeners.filter_map(|(_, listening)| listening.waker.clone()));
        self.wakers.extend(wakers);
    }

    /// Returns whether `host` still holds a connection that no longer works.
    pub(in crate::node) fn holds_broken_stream(&self, host: u32) -> bool {
        self.conns.values().any(|Conn { ends, is_forgotten, .. }| {
            let has_ended = ends.iter().any(|end| end.error.is_some() || end.phase == Phase::Gone);
            let is_held = ends.iter().any(|end| end.host == host && end.phase == Phase::Held);
            is_held && (*is_forgotten || has_ended)
        })
    }

    /// Returns the number of open connection ends and bound ports on `host`.
    pub(in crate::node) fn sockets_of(&self, host: u32) -> usize {
        let held = |conn: &Conn| {
            conn.ends.iter().filter(|end| end.host == host && end.phase == Phase::Held).count()
        };
        let streams: usize = self.conns.values().map(held).sum();
        let ports =
            self.listeners.keys().chain(self.udp.keys()).filter(|port| port.0 == host).count();
        streams + ports
    }
}
