//! The methods of [`Target`] that find or dial the peer's connection, and queue a call on it.

use std::sync::Arc;
use std::task::Waker;

use chinwag_core::endpoint::NoConnection;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{Code, Request, RequestError, Shape, Sharing, Status};
use chinwag_core::time::{Instant, Now};

use crate::base::limits::CALL_ATTEMPTS_MAX;
use crate::call::options::CallClass;
use crate::call::outbound::OutboundRequest;
use crate::call::target::Target;
use crate::link::call::Call;
use crate::link::handle::Link;
use crate::link::state::ports::Port;

/// The nesting depth that urgent calls declare. A call of at least this depth may use the whole
/// capacity of its connection (`docs/protocol.md` §5.12.2).
const URGENT_DEPTH: u8 = 7;

/// The streaming parameters of a call that is being opened.
#[derive(Clone, Copy)]
pub(crate) struct Streams<'a> {
    pub(crate) shape: Shape,
    /// The size of the largest chunk of the call, in bytes.
    pub(crate) chunk_len_max: u32,
    /// The object through which the connection wakes the caller on stream events, such as incoming
    /// chunks. `None` for a call without streams.
    pub(crate) port: Option<&'a Arc<Port>>,
}

impl Streams<'_> {
    /// The parameters of a unary call, which has no streams.
    pub(super) const NONE: Self = Self { shape: Shape::UNARY, chunk_len_max: 0, port: None };
}

impl Target {
    /// Queues a call on the connection to the peer, which sends it once the peer has capacity, and
    /// returns the call's handle. Dials if necessary, and tries another connection if one is
    /// closing. `waker` is the caller's waker, if the caller awaits the reply at once.
    #[inline(always)]
    pub(crate) fn place(
        &self,
        mut now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        streams: Streams<'_>,
        waker: Option<&Waker>,
    ) -> Result<Call, Status> {
        for _ in 0..CALL_ATTEMPTS_MAX {
            let link = self.link(now)?;
            let begun = link.begin(
                now,
                #[inline(always)]
                |machine| machine.request(now, self.wire_request(now, request, deadline, streams)),
                streams.port,
                waker,
            );

            match begun {
                Ok(begun) => {
                    let call = Call::new(link, begun);
                    // A balanced call has other members to try, so it does not wait for a redial
                    // (docs/protocol.md §5.9.8).
                    if self.is_balanced && (call.may_wait || streams.port.is_some()) {
                        call.fail_with_dials();
                    }
                    return Ok(call);
                }
                // Once the link is retired, the next round finds or dials another one.
                Err(RequestError::GoingAway | RequestError::Closed) => link.retire(),
                Err(error) => return Err(self.refused(Some(&link), request, error)),
            }
            now = self.shared.node.runtime.now();
        }
        Err(self.no_connection())
    }

    #[inline(always)]
    fn wire_request<'a>(
        &self,
        now: Now,
        request: &'a OutboundRequest,
        deadline: Option<Instant>,
        Streams { shape, chunk_len_max, .. }: Streams<'_>,
    ) -> Request<'a> {
        Request {
            service: request.service,
            method: request.method,
            fingerprint: request.fingerprint,
            headers: request.headers.clone(),
            deadline: deadline.map(|deadline| deadline.since(now.mono)),
            body: request.body.to_body(),
            attachments: &request.attachments,
            shape,
            chunk_len_max,
            depth: self.declared_depth(),
            caller: self.caller,
            sharing: Sharing {
                priority: self.options.class.priority(),
                is_isolated: request.is_isolated,
            },
        }
    }

    /// Returns the existing connection to the peer, or dials the peer's address from the member
    /// list. Fails if this node is closed or cannot start a dial.
    #[inline]
    pub(super) fn link(&self, now: Now) -> Result<Arc<Link>, Status> {
        if !self.shared.node.life.is_closed()
            && let Some(link) = self.shared.links.find(self.peer)
        {
            return Ok(link);
        }
        self.dial(now)
    }

    #[cold]
    fn dial(&self, now: Now) -> Result<Arc<Link>, Status> {
        if self.shared.node.life.is_closed() {
            return Err(Status::unsent(Code::Unavailable, self.shared.node.life.why_closed()));
        }

        let members = self.shared.view.members();
        let is_gone = || members.gone().iter().any(|gone| gone.member.id == self.peer);
        let to = match members.get(self.peer) {
            Some(member) => Some(Destination::new(member.addr, Some(self.peer))),
            // A handler may call back a peer that has left (docs/protocol.md §5.9.5).
            None if self.depth_now() > 0 && is_gone() => self.shared.links.caller(self.peer),
            None => None,
        };
        let Some(to) = to else {
            self.dial_if_presumed_dead(now, &members);
            return Err(self.not_a_member(members.members().len()));
        };

        if self.shared.node.life.is_view_stale() && self.shared.links.is_backing_off(now, to) {
            // Fail at once. This leaving node does not learn which members are gone, and its leave
            // would be delayed if one call after another waited for the next dial.
            let peer = self.peer;
            let why = format!("node {peer} could not be connected to, and this node is leaving");
            return Err(Status::unsent(Code::Unavailable, why));
        }

        self.shared.links.find_or_dial(now, to).map_err(|error| match error {
            NoConnection::Closed => {
                Status::unsent(Code::Unavailable, self.shared.node.life.why_closed())
            }
            NoConnection::TooMany => Status::unsent(Code::Overloaded, error.to_string()),
        })
    }

    /// Returns the depth that a call made now declares to its peer.
    #[inline]
    fn declared_depth(&self) -> u8 {
        match self.options.class {
            CallClass::Urgent => self.depth_now().max(URGENT_DEPTH),
            CallClass::Normal | CallClass::Background => self.depth_now(),
        }
    }
}
