//! Faults in the middle of a send.

use std::time::Duration;

use super::TcpSockets;
use crate::fault::Cue;
use crate::node::disks::Disks;
use crate::node::environment::Environment;

/// The length from which a send counts as part of a stream.
const STREAM_LEN_MIN: usize = 1_024;
/// The time after a write to the disk in which a send is a [`Cue::SendAfterWrite`].
const AFTER_WRITE: Duration = Duration::from_millis(5);
/// The time after a dial in which a send is a [`Cue::SendAfterConnect`].
const AFTER_CONNECT: Duration = Duration::from_secs(2);

impl TcpSockets {
    /// Counts the cues of a send of `len` bytes from `end` of connection `id`. If one fires a
    /// trigger, returns the number of bytes that are sent before its fault.
    pub(super) fn interrupt_send(
        &self,
        env: &mut Environment,
        disks: &Disks,
        id: u64,
        end: usize,
        len: usize,
    ) -> Option<usize> {
        let conn = self.conns.get(&id)?;
        let (host, peer) = conn.hosts(end);
        let pipe = &conn.pipes[end];
        if host == peer || pipe.is_cut {
            return None;
        }

        // The cues are counted from the most specific to the least, until one fires.
        let written_at = disks.written_at(host);
        let cues = [
            (Cue::SendInStream, len >= STREAM_LEN_MIN || pipe.unanswered_sends >= 2),
            (Cue::SendAfterWrite, written_at.is_some_and(|at| env.now.since(at) < AFTER_WRITE)),
            (Cue::SendAfterConnect, env.now.since(conn.opened_at) < AFTER_CONNECT),
            (Cue::Send, true),
        ];
        let mut cues = cues.into_iter().filter(|(_, applies)| *applies);
        let (number, trigger) = cues.find_map(|(cue, _)| env.cue(host, cue))?;

        env.triggers.sends.insert(number, (id, end));
        env.host_mut(host).is_send_interrupted = true;
        Some(len * trigger.sent_percent / 100)
    }

    /// Discards all that follows the send which has fired fault `number`.
    pub(in crate::node) fn cut(&mut self, env: &Environment, number: usize) {
        if let Some((id, end)) = env.triggers.sends.get(&number)
            && let Some(conn) = self.conns.get_mut(id)
        {
            conn.pipes[*end].is_cut = true;
        }
    }

    /// Resets the connection that fault `number` has cut.
    pub(in crate::node) fn reset_cut(&mut self, env: &mut Environment, number: usize) {
        if let Some((id, _)) = env.triggers.sends.remove(&number) {
            self.reset_both_ends(env, id);
        }
    }
}
