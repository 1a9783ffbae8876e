//! How calls that no handler has seen move to the next connection (`docs/protocol.md` §5.9.8).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use super::Connection;
use crate::rpc::send::calls::{Open, Progress};
use crate::rpc::send::unsent::UnsentCall;
use crate::rpc::send::waiting_call::{Dials, WaitingCall};
use crate::rpc::types::errors::{CloseReason, RequestError};
use crate::rpc::types::ids::{CallId, StreamRef};
use crate::rpc::types::status::{Code, Status};
use crate::time::Now;

/// The maximum number of retries of a streaming call, so that it fails if the peer refuses it every
/// time.
const REPEATS_MAX: u8 = 3;

impl Connection {
    /// Makes the connection keep the calls that no handler has seen when it goes away or ends,
    /// instead of failing them (`docs/protocol.md` §5.9.8). No event is emitted for them. The
    /// driver must check [`has_unsent`](Self::has_unsent) whenever it takes events, and then
    /// [move](Self::move_unsent) or [fail](Self::fail_unsent) the calls.
    pub(crate) fn keep_unsent(&mut self) {
        self.unsent.is_enabled = true;
    }

    /// Returns whether any calls are set aside for the next connection.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.calls.is_empty()
    }

    /// Returns whether any call that was set aside may wait for a new dial. The others can only
    /// move to an established connection.
    pub(crate) fn wants_dial(&self, now: Now) -> bool {
        self.unsent.calls.values().any(|call| call.may_dial(now.mono))
    }

    /// Moves the calls that were set aside to `next`, another connection to the same peer, ahead of
    /// the calls that wait there. Returns the old and the new id of each. A stream whose `send` was
    /// blocked has to retry on `next`.
    ///
    /// # Errors
    /// `Closed` or `GoingAway`, if `next` takes no calls. Nothing has changed.
    pub(crate) fn move_unsent(
        &mut self,
        now: Now,
        next: &mut Self,
    ) -> Result<Vec<(CallId, CallId)>, RequestError> {
        if next.is_closed() {
            return Err(RequestError::Closed);
        }
        if next.is_going_away() {
            return Err(RequestError::GoingAway);
        }

        // Any call can move to an established connection. One that is still being dialled takes
        // only the calls that may wait for a dial.
        let (mut moving, staying): (Vec<_>, Vec<_>) = mem::take(&mut self.unsent.calls)
            .into_iter()
            .partition(|(_, call)| next.peer().is_some() || call.may_dial(now.mono));
        self.unsent.calls.extend(staying);

        // The calls keep the order in which they were made.
        moving.sort_by_key(|(id, call)| (call.request.since, id.serial));
        let moved: Vec<_> = moving.into_iter().map(|(id, call)| (id, next.adopt(call))).collect();
        next.pending.put_first(moved.iter().map(|&(_, call)| call), &next.calls);

        // Only the calls that cannot begin at once need memory for their wait.
        next.begin_waiting(now);
        for &(_, call) in &moved {
            next.charge_waiting(now, call);
        }
        Ok(moved)
    }

    /// Fails the calls that were set aside for the next connection, and returns the status of each.
    pub(crate) fn fail_unsent(&mut self) -> Vec<(CallId, Status)> {
        let end = |(id, UnsentCall { request, status, .. })| {
            request.discard(&mut self.frame_buffer.trash);
            (id, status)
        };
        mem::take(&mut self.unsent.calls).into_iter().map(end).collect()
    }

    /// Lets a waiting call survive failed dials until its deadline, or for `drain_timeout` if it
    /// has none. Calls moved from a broken connection do the same.
    pub(crate) fn outlast_dials(&mut self, now: Now, call: CallId) {
        let limit = now.mono + self.config.drain_timeout;
        if let Some(request) = self.waiting_or_unsent(call) {
            request.outlast_dials(limit);
        }
    }

    /// Makes the call fail as soon as a dial fails. Use it if the caller has other peers to try.
    pub(crate) fn fail_with_dials(&mut self, call: CallId) {
        if let Some(request) = self.waiting_or_unsent(call) {
            request.dials = Dials::Never;
        } else if let Some(Some(request)) = self.streams.repeat(call) {
            request.dials = Dials::Never;
        }
    }

    /// Closes the connection because the driver rejects the peer that sent the hello. It ends as
    /// after [`handle_closed`](Self::handle_closed), and counts as a failed dial.
    pub fn handle_wrong_peer(&mut self, _now: Now) {
        self.unsent.was_established = false;
        self.close(CloseReason::Lost);
    }

    /// Returns whether the peer's hello was accepted, even if the connection has ended since.
    pub(crate) fn was_established(&self) -> bool {
        self.unsent.was_established
    }

    /// Returns the request of a call that waits for capacity here, or for the next connection.
    pub(super) fn waiting_or_unsent(&mut self, call: CallId) -> Option<&mut WaitingCall> {
        self.calls
            .waiting_mut(call)
            .or_else(|| Some(&mut *self.unsent.calls.get_mut(&call)?.request))
    }

    /// Stores a copy of a streaming call's request for a retry on the next connection, if the
    /// driver has enabled such retries and the call has some left.
    pub(super) fn keep_repeat(&mut self, call: CallId, request: &WaitingCall) {
        if self.unsent.is_enabled
            && request.repeats < REPEATS_MAX
            && let Some(repeat) = self.streams.repeat(call)
        {
            *repeat = Some(Box::new(request.to_repeat()));
        }
    }

    /// Keeps a streaming call for a retry on the next connection, if the peer refused it as
    /// `Unavailable` while this connection is closing. Returns whether it did.
    pub(super) fn repeat_refused(&mut self, call: CallId, status: &Status) -> bool {
        status.code == Code::Unavailable && self.is_going_away() && self.set_aside(call, status)
    }

    /// Moves an open call to `unsent`, to be sent on the next connection. Returns `false`, and
    /// leaves it open, unless the driver has enabled that, `status` says that the call has not run,
    /// and its request is still stored.
    pub(super) fn set_aside(&mut self, call: CallId, status: &Status) -> bool {
        if !self.unsent.is_enabled || status.may_have_run() {
            return false;
        }

        // A call that has begun has its request only if a copy was kept for a retry.
        let stream = self.streams.get(StreamRef::Call(call));
        let is_finished = stream.is_some_and(|stream| stream.is_finished());
        let repeat = self.streams.repeat(call).and_then(Option::take);
        if repeat.is_none() && !self.calls.is_waiting(call) {
            return false;
        }

        let Some(open) = self.calls.end(call) else { return false };
        self.close_call(call, &open);
        let Open { class, progress, .. } = open;
        let mut request = match (progress, repeat) {
            (Progress::Waiting(request), _) => {
                self.pending.leave(&request);
                request
            }
            (Progress::Begun { .. }, repeat) => repeat.expect("checked above"),
        };
        // The next connection reserves its own memory if the call has to wait there.
        request.charge = None;

        let was_established = self.unsent.was_established;
        if was_established && self.away.is_only_replaced() {
            // The connection broke or was replaced, so the peer is probably still there. The call
            // survives failed dials (§5.9.8).
            request.outlast_dials(self.pings.last_received + self.config.drain_timeout);
        } else if was_established && request.dials != Dials::Never {
            // One of the two nodes is leaving or distrusts the other. Repeated dials would not
            // help, so the call fails with the first failed dial.
            request.dials = Dials::NoneYet;
        }

        let has_dial_failed = !was_established && status.code != Code::PeerGone;
        let status = status.clone();
        let unsent = UnsentCall { class, request, is_finished, has_dial_failed, status };
        self.unsent.calls.insert(call, unsent);
        true
    }

    /// Opens a call that an earlier connection to the peer could not deliver, and returns its new
    /// id. The caller must still put it into a wait queue.
    fn adopt(&mut self, UnsentCall { class, request, is_finished, .. }: UnsentCall) -> CallId {
        let WaitingCall { shape, chunk_len_max, deadline, .. } = *request;
        let call = self.pending.open(class, request, &mut self.calls);
        self.stats.calls_out += 1;
        if class.is_streaming {
            self.streams.make(call, shape, chunk_len_max, class.priority);
        }
        if is_finished && let Some(stream) = self.streams.get(StreamRef::Call(call)) {
            // The request is not sent yet, so this only records the end for later.
            _ = stream.finish();
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert(deadline, StreamRef::Call(call));
        }
        call
    }
}
