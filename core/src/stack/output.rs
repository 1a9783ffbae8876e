//! The output of a stack: instructions for its driver, and events for its user.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::Bytes;

use super::ids::{Call, FlushId, SocketId};
use crate::clock::Timestamp;
use crate::id::NodeId;
use crate::membership;
use crate::rpc::channel::{Lost, MailboxId, StoredName};
use crate::rpc::{Headers, Method, MethodName, Shape, Status};
use crate::time::Instant;

/// An instruction from a [`Stack`](super::Stack) to its driver. A driver must follow each, so this
/// list never grows.
#[derive(Debug)]
pub enum Output {
    /// Send these bytes as one datagram. A failure counts as packet loss, so ignore it.
    Datagram(SocketAddr, Vec<u8>),
    /// Open a TCP stream to this address now, and report to
    /// [`Stack::handle_dialed`](super::Stack::handle_dialed). The dial needs no timer: if it takes
    /// too long, [`Close`](Self::Close) follows.
    ///
    /// To dial without blocking:
    ///
    /// 1. Start to connect. `EINPROGRESS` is not a failure.
    /// 2. When the poller reports the stream as ready, call `take_error()`. If that finds an error,
    ///    report the failure to `handle_dialed`.
    /// 3. Otherwise, report `Dialed::Connected` once `peer_addr()` succeeds.
    Dial(SocketId, SocketAddr),
    /// Write [`Stack::unsent`](super::Stack::unsent) to the socket once, and report to
    /// [`Stack::handle_written`](super::Stack::handle_written). If the socket takes nothing, try
    /// again when it is ready. `Write` is repeated only after progress.
    Write(SocketId),
    /// Close the sending half of the socket, and go on reading. With TLS, close and flush the
    /// session first.
    Shutdown(SocketId),
    /// Drop the socket, or give up its dial. This ends every socket, also one that has failed.
    Close(SocketId),
    /// Resolve the seeds, and pass their addresses to
    /// [`Stack::handle_seeds`](super::Stack::handle_seeds).
    LookUp,
    /// Pass secret random bytes to [`Stack::handle_random`](super::Stack::handle_random). Only a
    /// node with a [`Seal`](crate::seal::Seal) asks for them.
    Random,
    /// Check that the peer's certificate names this node, and report to
    /// [`Stack::handle_verified`](super::Stack::handle_verified). Only a
    /// [certified](membership::Membership::set_certified) node asks for that.
    ///
    /// If your nodes use certificates, call `membership_mut().set_certified`, so that the stack
    /// emits this output with each peer's id. Check the id with `chinwag::secure::Session::may_be`,
    /// and pass the result to `handle_verified`. A stack takes every verified peer for a member
    /// if its hello says so. So never verify a guest's certificate, whose URI ends with `guest/ID`.
    /// A `Session` has refused those in its handshake.
    Verify(SocketId, NodeId),
    /// Pass this event to the user.
    Event(Event),
    /// The node has left, so the process may exit. Every call and flush has ended, every socket
    /// is closed, and no output follows.
    ///
    /// The earlier event `LeaveCompleted` means only that the leave has been announced. If the
    /// driver exits before `Exit`, or closes a socket before `Close`, a TCP reset can destroy the
    /// last answers.
    Exit,
}

/// An event for the user of a [`Stack`](super::Stack).
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// A change of the view, or other news of the cluster.
    Membership(membership::Event),
    /// A peer has made a call. [Answer](super::Stack::respond) each, with
    /// [`UnknownService`](crate::rpc::Code::UnknownService) if the service is not yours.
    /// That includes the requests for chinwag's internal services.
    ///
    /// Compare the [fingerprint](PeerRequest::method) too. If it differs, run nothing, and answer
    /// [`SchemaMismatch`](crate::rpc::Code::SchemaMismatch). Nodes send such requests on purpose,
    /// to ask whether a member has a method (`docs/protocol.md` §5.5.8).
    Request(Call, PeerRequest),
    /// A peer has sent a one-way message, which gets no answer. Each comes once, in the order of
    /// its mailbox, even if connections break. Taking this event confirms it to the sender.
    OneWay(PeerRequest),
    /// [One-way messages](super::Stack::one_way) of this node may not have begun, and are not sent
    /// again. Log or count this.
    #[non_exhaustive]
    MessagesLost {
        /// The receiver of the messages.
        to: NodeId,
        /// The mailbox that the messages were for.
        mailbox: MailboxId,
        /// The number of the messages, and the reason.
        lost: Lost,
    },
    /// A [`flush`](super::Stack::flush) has ended. It has failed if messages may have been lost.
    Flushed(FlushId, Result<(), Status>),
    /// A peer's call has ended unanswered: it was cancelled, its deadline has passed, or its
    /// connection has ended.
    Cancelled(Call),
    /// A call of this node has ended. Each gets exactly one, unless it is
    /// [cancelled](super::Stack::cancel).
    #[non_exhaustive]
    Response {
        /// The handle that [`Stack::call`](super::Stack::call) has returned.
        call: Call,
        /// The body of the answer, or the status with which the call failed.
        result: Result<Bytes, Status>,
        /// The headers of the response, also of a failed one.
        headers: Headers,
        /// The byte strings attached to the body.
        attachments: Vec<Bytes>,
    },
    /// A chunk of a streaming call has arrived. Taking this event lets the peer send more. To slow
    /// the peer down, [`pause`](super::Stack::pause) the call.
    #[non_exhaustive]
    Chunk {
        /// The call that the chunk belongs to.
        call: Call,
        /// The body of the chunk.
        body: Bytes,
        /// The byte strings attached to the body.
        attachments: Vec<Bytes>,
    },
    /// The peer has sent its last chunk of this call.
    Finished(Call),
    /// A [`send`](super::Stack::send) that was blocked may be tried again.
    Sendable(Call),
}

/// A call or a one-way message from a peer.
#[derive(Debug)]
pub struct PeerRequest {
    /// The id of the sender.
    pub from: NodeId,
    /// Whether the sender is a guest, which calls members without being one. Its id may equal a
    /// member's.
    pub is_guest: bool,
    /// The headers of the request.
    pub headers: Headers,
    /// The body, at a 16-byte aligned address. One over 8 KiB counts against the sender's
    /// [`request_budget`](crate::rpc::Config::request_budget) until it is dropped, so copy the
    /// bytes that you keep for long.
    pub body: Bytes,
    /// The byte strings attached to the body.
    pub attachments: Vec<Bytes>,
    /// The time at which the sender stops waiting. A one-way message has none.
    pub deadline: Option<Instant>,
    /// The sender's timestamp. The local clock has already observed it.
    pub stamp: Timestamp,
    /// The directions in which the call carries chunks.
    pub shape: Shape,
    /// The number of calls within which this one is nested. Give a call that you make for it one
    /// more, as its [`depth`](crate::rpc::Request::depth).
    pub depth: u8,
    pub(super) method: Arc<Method>,
}

impl PeerRequest {
    /// Returns the names of the called method, and its fingerprint with the hashes of its layouts.
    pub fn method(&self) -> MethodName<'_> {
        self.method.get()
    }
}
