//! The fast path for the common, *plain* frame: a small, unfragmented request or response without
//! headers or attachments.
//!
//! Everything else takes the general path in `dispatch` and `verbs`, which gives the same result in
//! more steps. That includes a frame that could be refused, and a call that may have to wait.
//!
//! A *stamp* is a timestamp of the sender's hybrid logical clock. A request's `timeout` is its
//! remaining time in microseconds, so 0 means that it has expired.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::arrivals::InboundRequest;
use super::{Connection, Phase};
use crate::rpc::flow::depth_quotas::Class;
use crate::rpc::recv::plain::Plain;
use crate::rpc::recv::receive::Receiver;
use crate::rpc::send::scheduler::Owner;
use crate::rpc::stream::Held;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::ids::{CallId, InboundId, StreamRef};
use crate::rpc::types::priority::Priority;
use crate::rpc::types::request::Shape;
use crate::rpc::wire::frame::{FrameHeader, Kind, NO_TIMEOUT, micros};
use crate::rpc::wire::limits::exceeds;
use crate::rpc::wire::methods::MethodName;
use crate::time::Now;

impl Connection {
    /// Handles received frames on the fast path. Stops at the first frame that is incomplete, might
    /// be refused, or is not a small request or successful response without headers or attachments.
    pub(crate) fn read_plain(&mut self, now: Now, receiver: &mut Receiver) {
        // Consecutive small bodies share one allocation, which `take_plain` keeps in `run`.
        let mut run = Bytes::new();
        while let Some(plain @ Plain { header, stamp, timeout }) = receiver.plain()
            && !exceeds(header.body_len as usize, self.config.message_len_max)
        {
            match header.kind {
                Kind::Request => {
                    // Only the general path refuses a request, or reports an undefined method. The
                    // frame is still in the receiver, so that path reads it next.
                    let is_known = self.methods.has(header.method);
                    if timeout == 0 || !is_known || self.refusal(header.call).is_some() {
                        return;
                    }

                    let body = receiver.take_plain(plain, &mut run);
                    self.stamps.observe(now, stamp);
                    let deadline = (timeout != NO_TIMEOUT).then(|| now.mono.after_micros(timeout));
                    let request = InboundRequest {
                        stamp,
                        deadline,
                        shape: Shape::UNARY,
                        priority: Priority::Normal,
                        chunk_len_max: 0,
                    };
                    self.open_request(header, request, Headers::new(), body, Vec::new());
                }
                // Any other plain frame is a successful response.
                _ => {
                    let body = receiver.take_plain(plain, &mut run);
                    self.stamps.observe(now, stamp);
                    self.count_received(now, header, header.body_len);
                    // Only large responses are charged to a memory budget (§5.12.7).
                    let held = Held::NOTHING;
                    let headers = Headers::new();
                    self.on_response(now, header.call, held, headers, Vec::new(), Ok(body));
                }
            }
            self.stats.frames_in += 1;
        }
    }

    /// Sends a small unary request on the fast path, and returns its id. Returns `None`, and
    /// changes nothing, unless its method already has an id and the call can begin at once.
    pub(crate) fn request_plain(
        &mut self,
        now: Now,
        name: &MethodName<'_>,
        body: &[u8],
        deadline: Option<Duration>,
        depth: u8,
    ) -> Option<CallId> {
        let timeout = deadline.map_or(NO_TIMEOUT, micros);
        let Phase::Open(peer) = &self.phase else { return None };

        // The general path fails a call that has expired, is too large, or comes after a `GoAway`.
        // It also decides whether a call may overtake those that wait.
        if timeout == 0
            || exceeds(body.len(), peer.message_len_max)
            || self.is_going_away()
            || self.pending.has_calls()
        {
            return None;
        }

        // The call takes its slot last, so that nothing has to be undone if a step fails.
        let method = self.methods.known_id(name)?;
        let class =
            Class { depth, is_patient: self.config.is_patient(deadline), ..Class::default() };
        let limits = capacity!(self).call_limits()?;
        let position = Some(self.frame_buffer.position());
        let (call, number) = self.calls.open_begun(deadline.is_some(), class, limits, position)?;

        // The code of a request carries its depth: the number of handlers that it is nested in.
        let header = FrameHeader::new(Kind::Request, number);
        let header = FrameHeader { method, code: depth.into(), ..header };
        self.frame_buffer.bare_message(header, self.stamps.next(now), timeout, body);
        self.share(now);

        self.stats.calls_out += 1;
        if let Some(timeout) = deadline {
            self.deadlines.insert(now.mono + timeout, StreamRef::Call(call));
        }
        Some(call)
    }

    /// Sends a small successful response on the fast path, and ends the peer's call. Returns
    /// `false`, and changes nothing, if the call has ended or has chunks queued, or if the body
    /// exceeds the peer's limit.
    pub(crate) fn respond_plain(&mut self, now: Now, id: InboundId, body: &[u8]) -> bool {
        let is_within_limit =
            self.peer().is_some_and(|peer| !exceeds(body.len(), peer.message_len_max));
        // The response must not overtake queued chunks of its call (§5.10.7).
        if !is_within_limit
            || self.scheduler.has(Owner::Inbound(id.call))
            || !self.close_inbound(id)
        {
            return false;
        }

        let header = FrameHeader::new(Kind::Response, id.call);
        let position = self.frame_buffer.position();
        self.frame_buffer.bare_message(header, self.stamps.next(now), NO_TIMEOUT, body);
        self.count_sent(now, id.priority(), position);
        self.share(now);
        self.close_if_drained();
        true
    }
}
