//! The read loop, which decides from each frame's header whether to read, skip or reject the frame
//! (`docs/protocol.md` §5.2.2 to §5.7, §5.10, §5.11).
//!
//! A *stamp* is a timestamp of the sender's hybrid logical clock. A *report* is a `Room` frame,
//! which says how much request budget its sender has released, and confirms one-way messages
//! (§5.12.11).

use super::guest::{BYTES_FULL, is_open_to_guests};
use super::{Connection, Phase};
use crate::clock::Timestamp;
use crate::rpc::flow::receive_budgets::{charge_of_message, is_large};
use crate::rpc::flow::reports::{TOO_SHORT, TOTALS_LEN};
use crate::rpc::recv::receive::{Frame, Receiver};
use crate::rpc::stream::event::Event;
use crate::rpc::types::config::{COPY_LEN_MAX, GOSSIP_LEN_MAX, SKIP_LEN_MAX};
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::status::{Code, UNTAKEN};
use crate::rpc::wire::frame::{
    Extension, FLAG_ABORT, FLAG_END, FLAG_ESSENTIAL, FrameHeader, Kind, NO_STAMP, headers_len,
};
use crate::rpc::wire::hello::{Accepted, Offer, PeerHello};
use crate::rpc::wire::limits::{Limits, exceeds};
use crate::time::Now;

/// The action to take on a frame whose header has arrived.
enum FrameAction {
    /// Receive the whole frame, or reassemble the message if it is fragmented.
    Take,
    /// Append this `Fragment` to the partly received message on its lane (reassembly slot).
    Piece,
    /// Discard the partly received message that this `Fragment` aborts.
    Abort,
    /// Decide again once the frame's extension (the metadata between header and body) has arrived.
    Wait,
    /// Discard the frame, which is already handled or is to be ignored.
    Skip,
}

impl Connection {
    /// Parses and handles the hello and all complete frames in `receiver`. An error ends the
    /// connection.
    pub(crate) fn read(&mut self, now: Now, receiver: &mut Receiver) -> Result<(), CloseReason> {
        if let Phase::Greeting { hello, .. } = &self.phase {
            let accepted = hello.accept(&self.config, receiver.waiting())?;
            let Some(Accepted { mut peer, offer, len }) = accepted else {
                return Ok(());
            };
            // A certificate outranks the hello (§5.19.1).
            peer.is_guest |= self.is_confined();

            receiver.skip(len);
            // The read buffer may grow now that the peer is accepted.
            receiver.open();
            self.connected(now, peer, offer);
        }

        loop {
            // The fast path takes small requests and responses, and leaves any other frame here.
            self.read_plain(now, receiver);

            let frame = match receiver.header() {
                Some(header) => match self.judge(now, receiver, header)? {
                    FrameAction::Take if header.is_fragmented() => {
                        // The first frame of a fragmented message has no body (§5.10.1).
                        receiver.begin(header, now.mono)?;
                        continue;
                    }
                    FrameAction::Take => receiver.take(header, now.mono)?,
                    FrameAction::Piece => match self.read_fragment(now, receiver, header)? {
                        Some(frame) => Some(frame),
                        // The message is incomplete, but other frames may follow its fragment.
                        None if receiver.has_more() => continue,
                        None => None,
                    },
                    FrameAction::Abort => {
                        // The peer has abandoned a message of which it has sent some fragments.
                        self.on_abort(receiver.abort(header)?)?;
                        continue;
                    }
                    // The metadata after the header is incomplete. The next call judges it again.
                    FrameAction::Wait => return Ok(()),
                    FrameAction::Skip => {
                        receiver.pass_over(header);
                        continue;
                    }
                },
                // No header is buffered, but the last socket read may have completed a large or
                // fragmented body, which has a buffer of its own.
                None => receiver.finished(),
            };

            // Without a complete frame, more bytes have to arrive first.
            let Some(frame) = frame else {
                return Ok(());
            };
            self.stats.frames_in += 1;
            if !frame.header.is_fragmented() {
                self.count_received(now, frame.header, frame.header.body_len);
            }
            self.dispatch(now, frame)?;
        }
    }

    /// Begins to read the `Fragment` with this `header`. Returns its message if that is complete.
    fn read_fragment(
        &mut self,
        now: Now,
        receiver: &mut Receiver,
        header: FrameHeader,
    ) -> Result<Option<Frame>, CloseReason> {
        if let Some(message) = receiver.message_of(header) {
            self.count_received(now, message, header.body_len);
        }
        receiver.piece(header)
    }

    /// Opens the connection after the peer's hello is accepted. Emits `Connected`, and sends the
    /// calls and gossip that waited for the hello (§5.1.1).
    fn connected(&mut self, now: Now, peer: PeerHello, offer: Offer) {
        self.events.push_back(Event::Connected(peer.clone()));
        // Only large responses need credit from this window (§5.12.7).
        self.scheduler.open_answers(peer.response_window);
        if let Phase::Greeting { hello, .. } = &self.phase {
            self.reports.handle_hello(hello.epoch, &peer, offer);
        }
        self.invite_refused_messages();
        self.phase = Phase::Open(peer);
        self.unsent.was_established = true;

        // Send everything that waited for the hello. `GoAway` is last, because no request or
        // one-way message may follow it (§5.9.1).
        for payload in &self.pending.take_gossip() {
            self.frame_buffer.gossip(payload);
        }
        self.begin_waiting(now);
        self.streams.notify_all(&self.scheduler, &self.frame_buffer, &mut self.events);
        self.send_owed_go_away();
    }

    /// Decides from its header how to treat a frame, and handles frames without a body at once.
    /// Returns an error, which ends the connection, if the frame can be neither read nor skipped.
    fn judge(
        &mut self,
        now: Now,
        receiver: &Receiver,
        header: FrameHeader,
    ) -> Result<FrameAction, CloseReason> {
        let body_len = header.body_len as usize;
        if body_len > SKIP_LEN_MAX {
            return Err(CloseReason::Protocol("a body has at most 256 MiB"));
        }
        if self.is_confined() && !is_open_to_guests(header.kind) {
            self.stats.gossip_dropped += 1;
            return Ok(FrameAction::Skip);
        }

        match header.kind {
            Kind::Request | Kind::OneWay | Kind::Response => {
                return self.judge_message(now, receiver, header);
            }

            // Later frames depend on a method's definition, so it cannot be skipped.
            Kind::Intern if body_len > COPY_LEN_MAX || !receiver.is_extension_fitting(header) => {
                return Err(CloseReason::Protocol("a method's definition is small"));
            }
            Kind::Intern => return Ok(FrameAction::Take),

            Kind::Gossip if body_len > GOSSIP_LEN_MAX || !receiver.is_extension_fitting(header) => {
                self.stats.gossip_dropped += 1;
                return Ok(FrameAction::Skip);
            }
            Kind::Gossip => return Ok(FrameAction::Take),

            Kind::Room => {
                let is_fitting = receiver.is_extension_fitting(header);
                if !is_fitting || !(TOTALS_LEN..=COPY_LEN_MAX).contains(&body_len) {
                    return Err(CloseReason::Protocol(TOO_SHORT));
                }
                return Ok(FrameAction::Take);
            }
            // A later version may add kinds. It marks those that must not be skipped (§5.2.3).
            Kind::Unknown(_) if header.flags & FLAG_ESSENTIAL != 0 => {
                return Err(CloseReason::Protocol(
                    "an essential frame is of a kind this version has not",
                ));
            }
            Kind::Unknown(_) => {
                self.stats.unknown_frames += 1;
                return Ok(FrameAction::Skip);
            }

            Kind::Data if header.flags & FLAG_END != 0 => {
                return self.judge_end(now, receiver, header).map_err(CloseReason::Protocol);
            }
            Kind::Data => {
                return self.judge_chunk(now, receiver, header).map_err(CloseReason::Protocol);
            }
            Kind::Fragment if header.flags & FLAG_ABORT != 0 => return Ok(FrameAction::Abort),
            Kind::Fragment => return Ok(FrameAction::Piece),

            Kind::Credit if body_len != 8 || !receiver.is_extension_fitting(header) => {
                return Err(CloseReason::Protocol("a grant is a number of 8 bytes"));
            }
            Kind::Credit => return Ok(FrameAction::Take),

            // The remaining kinds have no body to wait for, so they are handled here and skipped.
            Kind::Cancel => {
                let Some(stamp) = stamp_of_end(receiver, header) else {
                    return Ok(FrameAction::Wait);
                };
                self.stamps.observe(now, stamp);
                self.on_cancel(now, header.call);
            }
            Kind::Ping | Kind::Pong => self.on_keepalive(now, header)?,
            Kind::GoAway => {
                self.reports.has_peer_gone = true;
                self.away.hear(now.mono, header, &mut self.events);
                // This side answers with its own `GoAway` (§5.9.1).
                self.give_way(now);
            }
        }

        self.stats.frames_in += 1;
        Ok(FrameAction::Skip)
    }

    /// Answers a `Ping`, or measures the round trip with a `Pong`. Fails if the peer has left too
    /// many pongs and refusals unread (§5.7.5).
    fn on_keepalive(&mut self, now: Now, header: FrameHeader) -> Result<(), CloseReason> {
        // A keepalive with no call open means that the connection is idle, so free its buffers.
        self.pings.is_resting = self.open() == 0;
        if self.pings.is_resting {
            self.frame_buffer.rest();
        }

        if header.kind == Kind::Pong {
            self.pings.measured(now.mono, header.call);
        } else if !self.frame_buffer.pong(header.call)? {
            // An earlier pong is still unsent, so this ping gets none.
            self.stats.pings_merged += 1;
        }
        Ok(())
    }

    /// Decides whether to receive a request, one-way message or response, and reserves memory for a
    /// large one. A refused message is skipped without being buffered (§5.7.2).
    fn judge_message(
        &mut self,
        now: Now,
        receiver: &Receiver,
        header: FrameHeader,
    ) -> Result<FrameAction, CloseReason> {
        if header.kind != Kind::Response && !self.methods.has(header.method) {
            return Err(CloseReason::Protocol("a method is defined before it is used"));
        }
        receiver.check_fragmented(header).map_err(CloseReason::Protocol)?;
        let Some(is_too_large) = self.exceeds_limits(receiver, header) else {
            return Ok(FrameAction::Wait);
        };

        // This bookkeeping also covers messages that are refused below. The peer has counted a
        // large request as sent, and expects a report of its bytes either way (§5.12.11).
        let is_large = is_large(header);
        match header.kind {
            Kind::Response if is_large => self.answers.begin(),
            Kind::Request | Kind::OneWay if is_large => {
                self.reports.arrived += u64::from(charge_of_message(header));
            }
            _ => {}
        }

        // A large or fragmented body is read apart from its header, into its own buffer. A refusal
        // now saves that buffer. Any other message is checked when it is complete.
        let is_apart = is_large || header.is_fragmented();
        if header.kind == Kind::Request
            && (is_too_large || is_apart)
            && let Some((code, why)) = self.refusal(header.call)
        {
            self.reject(now, header, code, why)?;
            return Ok(FrameAction::Skip);
        }

        match header.kind {
            _ if is_too_large => {
                let why = Limits::of_config(&self.config).exceeded_by(header);
                self.reject(now, header, Code::TooLarge, &why)?;
            }
            // The call has ended, so its response is not needed.
            Kind::Response if is_apart && self.calls.find(header.call).is_none() => {
                self.stats.late_replies += 1;
            }
            Kind::OneWay if is_apart && self.away.refuses() => {
                self.reports.drop_one_way(header, &self.config, &mut self.stats);
            }
            // All other checks have passed. A large message must also fit its budget whole
            // (§5.12.3).
            _ if !is_large || self.budgets.try_reserve(header) => return Ok(FrameAction::Take),
            // The budget is full. This side never stops reading, so it refuses the message.
            Kind::Response => {
                self.stats.answers_dropped += 1;
                self.reject(now, header, Code::Overloaded, UNTAKEN)?;
            }
            _ if self.is_confined() => self.reject(now, header, Code::Overloaded, BYTES_FULL)?,
            _ => self.reject(now, header, Code::Overloaded, self.budgets.refusal(header))?,
        }
        Ok(FrameAction::Skip)
    }

    /// Returns whether a message's body, extension or headers exceed this side's limits (§5.7.2).
    /// Returns `None` if that depends on the headers, and they have not arrived yet.
    #[inline]
    fn exceeds_limits(&self, receiver: &Receiver, header: FrameHeader) -> Option<bool> {
        let is_body_too_large = exceeds(header.body_len as usize, self.config.message_len_max);
        if !receiver.is_extension_fitting(header) || is_body_too_large {
            return Some(true);
        }

        let extension = receiver.extension(header)?;
        Some(exceeds(headers_len(extension), self.config.headers_len_max))
    }

    /// Handles the `Data` frame that ends a stream, once its stamp has arrived. The error names the
    /// violated protocol rule.
    fn judge_end(
        &mut self,
        now: Now,
        receiver: &Receiver,
        header: FrameHeader,
    ) -> Result<FrameAction, &'static str> {
        if header.is_fragmented() {
            return Err("the end of a stream is one frame");
        }
        let Some(stamp) = stamp_of_end(receiver, header) else {
            return Ok(FrameAction::Wait);
        };

        self.stamps.observe(now, stamp);
        self.stats.frames_in += 1;
        if let Some(of) = self.stream_of(header)? {
            self.streams.end_reading(of)?;
            self.stats.chunks_in += 1;
            self.events.push_back(Event::Finished(of));
        }
        Ok(FrameAction::Skip)
    }

    /// Decides how to treat a `Data` frame that has a chunk. The error names the violated protocol
    /// rule.
    ///
    /// A large or fragmented chunk is counted against its credit here, and a small one when it is
    /// complete (§5.11.2).
    fn judge_chunk(
        &mut self,
        now: Now,
        receiver: &Receiver,
        header: FrameHeader,
    ) -> Result<FrameAction, &'static str> {
        receiver.check_fragmented(header)?;
        if exceeds(header.body_len as usize, self.config.message_len_max)
            || !receiver.is_extension_fitting(header)
        {
            return Err("a chunk is within the limits of its reader");
        }

        if !header.is_fragmented() && header.body_len as usize <= COPY_LEN_MAX {
            return Ok(FrameAction::Take);
        }

        // A frame that waits is judged again, so the chunk is not counted before its extension has
        // arrived.
        if receiver.extension(header).is_none() {
            return Ok(FrameAction::Wait);
        }
        let Some(stream) = self.stream_of(header)? else {
            // The call has ended, so the chunk is not buffered.
            return Ok(FrameAction::Skip);
        };
        self.streams.begin_chunk(now.mono, stream, header)?;
        Ok(FrameAction::Take)
    }

    /// Passes a completely received frame to the method that handles its kind.
    fn dispatch(&mut self, now: Now, frame: Frame) -> Result<(), CloseReason> {
        let Frame { header, body, .. } = &frame;
        match header.kind {
            Kind::Request => self.on_request(now, frame),
            Kind::OneWay => self.on_one_way(now, frame),
            Kind::Response => self.on_answer(now, frame),
            Kind::Data => self.on_data(now, frame),
            Kind::Credit => self.on_credit(*header, body),
            Kind::Room => self.on_report(now, body).map_err(CloseReason::Protocol),
            Kind::Intern => {
                let defined = self.methods.define(header.method, body, self.config.methods_max);
                defined.map_err(CloseReason::Protocol)
            }
            Kind::Gossip => {
                // Gossip is dropped if the driver is behind (§5.7.6), or the peer is no longer
                // trusted (§5.9.6).
                if self.has_events_full() || self.away.is_shut_out {
                    self.stats.gossip_dropped += 1;
                } else {
                    self.events.push_back(Event::Gossip(frame.body));
                }
                Ok(())
            }
            // No other kind gets here as a frame of its own: `judge` deals with them.
            _ => Ok(()),
        }
    }

    /// Applies a `Room` frame: the peer's capacity report (§5.12.11), followed by the receipts for
    /// this side's channels (§5.6.3). The error names the violated protocol rule.
    #[inline]
    fn on_report(&mut self, now: Now, body: &[u8]) -> Result<(), &'static str> {
        // Each settled one-way message restarts the time limit of a drain (§5.9.2).
        let receipts = self.reports.hear(body)?;
        let has_progress = self.channels.hear(receipts)?;
        if has_progress {
            self.away.prolong(now.mono);
        }

        // The report may have freed capacity that calls or messages wait for.
        self.begin_waiting(now);
        Ok(())
    }
}

/// Returns the stamp of a `Cancel`, or of the end of a stream. Returns `None` until the frame's
/// extension has arrived. An oversized or malformed extension is ignored (§5.2.3).
fn stamp_of_end(receiver: &Receiver, header: FrameHeader) -> Option<Timestamp> {
    if !receiver.is_extension_fitting(header) {
        return Some(NO_STAMP);
    }
    let extension = Extension::decode_data(receiver.extension(header)?);
    Some(extension.map_or(NO_STAMP, |extension| extension.stamp))
}
