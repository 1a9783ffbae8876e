//! Faults in the middle of a send.

use std::io::ErrorKind;

use crate::fault::Cue;
use crate::node::state::State;

/// The length from which a send counts as part of a stream.
const STREAM_LEN_MIN: usize = 1_024;
/// The nanoseconds after a write to the disk in which a send is a [`Cue::SendAfterWrite`].
const AFTER_WRITE: u64 = 5_000_000;
/// The nanoseconds after a dial in which a send is a [`Cue::SendAfterConnect`].
const AFTER_CONNECT: u64 = 2_000_000_000;

impl State {
    /// Counts the cues of a send of `len` bytes from `end` of connection `id`. If one fires a
    /// trigger, returns the number of bytes that are sent before its fault.
    pub(super) fn interrupt_send(&mut self, id: u64, end: usize, len: usize) -> Option<usize> {
        let conn = self.conns.get(&id)?;
        let host = conn.ends[end].host;
        let pipe = &conn.pipes[end];
        if host == conn.ends[1 - end].host || pipe.is_cut {
            return None;
        }
        let written_at = self.host_states[host as usize].disk.written_at;
        let cues = [
            (Cue::SendInStream, len >= STREAM_LEN_MIN || pipe.unanswered_sends >= 2),
            (Cue::SendAfterWrite, written_at.is_some_and(|at| self.now - at < AFTER_WRITE)),
            (Cue::SendAfterConnect, self.now - conn.opened_at < AFTER_CONNECT),
            (Cue::Send, true),
        ];
        let mut cues = cues.into_iter().filter(|(_, applies)| *applies);
        let (number, trigger) = cues.find_map(|(cue, _)| self.cue(host, cue))?;
        self.triggers.sends.insert(number, (id, end));
        self.host_state(host).is_send_interrupted = true;
        Some(len * trigger.sent_percent / 100)
    }

    /// Discards all that follows the send which has fired fault `number`.
    pub(in crate::node) fn cut_connection(&mut self, number: usize) {
        if let Some((id, end)) = self.triggers.sends.get(&number)
            && let Some(conn) = self.conns.get_mut(id)
        {
            conn.pipes[*end].is_cut = true;
        }
    }

    /// Resets the connection that fault `number` has cut.
    pub(in crate::node) fn reset_cut_connection(&mut self, number: usize) {
        if let Some((id, _)) = self.triggers.sends.remove(&number) {
            self.fail_end(id, 0, ErrorKind::ConnectionReset);
            self.fail_end(id, 1, ErrorKind::ConnectionReset);
        }
    }
}
