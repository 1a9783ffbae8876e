//! The error statuses with which [`Target`] refuses a call before any of it is sent.

use chinwag_core::rpc::config::ATTACHMENTS_MAX;
use chinwag_core::rpc::{Code, RequestError, Status};

use super::outbound::OutboundRequest;
use super::target::Target;
use crate::link::handle::Link;

impl Target {
    /// Returns the error for a call to a peer that is not a live member. `others` is the number of
    /// live members besides this node.
    pub(super) fn not_a_member(&self, others: usize) -> Status {
        let text = format!(
            "node {} is not among the live members ({others} besides this node): wait until it \
             has joined, with `Node::wait_for`",
            self.peer
        );
        Status::unsent(Code::Unavailable, text)
    }

    /// Returns the error for a call that found every connection it tried closing or closed.
    pub(super) fn no_connection(&self) -> Status {
        let text = format!("each connection to node {} was going away", self.peer);
        Status::unsent(Code::Unavailable, text)
    }

    /// Converts `error`, the reason why a connection rejected `request`, to a "never sent" status.
    /// For an oversized request, the text names the peer's limit, or this node's own limit if the
    /// peer's hello (its first message) has not arrived.
    pub(super) fn refused(
        &self,
        link: Option<&Link>,
        request: &OutboundRequest,
        error: RequestError,
    ) -> Status {
        let peer = link.and_then(Link::peer);
        let own = &self.shared.node.rpc;

        let text = match error {
            RequestError::TooLarge { .. } if request.attachments.len() > ATTACHMENTS_MAX => {
                let len = request.attachments.len();
                format!("the message has {len} attachments, and may have {ATTACHMENTS_MAX}")
            }
            RequestError::TooLarge { .. } => format!(
                "the message has {} bytes, and node {} takes at most {}: send it as a stream, or \
                 raise `message_len_max` there",
                request.len(),
                self.peer,
                peer.map_or(own.message_len_max, |peer| peer.message_len_max)
            ),
            RequestError::HeadersTooLarge { .. } => format!(
                "the headers have {} bytes, and node {} takes at most {}: send less, or raise \
                 `headers_len_max` there",
                request.headers.encoded_len(),
                self.peer,
                peer.map_or(own.headers_len_max, |peer| peer.headers_len_max)
            ),
            error => error.to_string(),
        };
        Status::unsent(error.code(), text)
    }

    /// Returns the error for a request that was queued before the peer's hello (its first message)
    /// and exceeds a limit that the hello announced. The text says whether the message or its
    /// headers are too large.
    pub(super) fn too_large(&self, link: &Link, request: &OutboundRequest) -> Status {
        let is_message = link.peer().is_none_or(|peer| {
            exceeds(request.len(), peer.message_len_max)
                || request.attachments.len() > ATTACHMENTS_MAX
        });

        // `refused` takes the numbers from the request and the link, so only the variant matters.
        let len = request.len();
        let len_max = 0;
        let error = match is_message {
            true => RequestError::TooLarge { len, len_max },
            false => RequestError::HeadersTooLarge { len, len_max },
        };
        self.refused(Some(link), request, error)
    }

    /// Checks a request from this node to itself against the node's own size limits, as a peer with
    /// the same configuration would.
    pub(super) fn check_local(&self, request: &OutboundRequest) -> Result<(), Status> {
        self.check_limits(None, request)
    }

    /// Checks the message size, attachment count and header size of `request` against the limits of
    /// the peer of `link`. Uses this node's own limits if there is no link, or the peer has not
    /// announced its limits yet.
    pub(super) fn check_limits(
        &self,
        link: Option<&Link>,
        request: &OutboundRequest,
    ) -> Result<(), Status> {
        let own = &self.shared.node.rpc;
        let peer = link.and_then(Link::peer);

        let len_max = peer.map_or(own.message_len_max, |peer| peer.message_len_max);
        if exceeds(request.len(), len_max) || request.attachments.len() > ATTACHMENTS_MAX {
            let len = request.len();
            let len_max = len_max as usize;
            return Err(self.refused(link, request, RequestError::TooLarge { len, len_max }));
        }

        let len_max = peer.map_or(own.headers_len_max, |peer| peer.headers_len_max);
        if exceeds(request.headers.encoded_len(), len_max) {
            let len = request.headers.encoded_len();
            let len_max = len_max as usize;
            return Err(self.refused(
                link,
                request,
                RequestError::HeadersTooLarge { len, len_max },
            ));
        }
        Ok(())
    }
}

fn exceeds(len: usize, len_max: u32) -> bool {
    u32::try_from(len).map_or(true, |len| len > len_max)
}
