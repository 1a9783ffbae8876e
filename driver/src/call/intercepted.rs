//! The methods of [`Target`] that pass a call through the outbound interceptors, and trace it.

use chinwag_core::rpc::{Code, Status};
use chinwag_core::time::{Instant, Now};
use tracing::{Instrument, Span};

use crate::call::local::Local;
use crate::call::outbound::OutboundRequest;
use crate::call::sending::{RemoteCall, WhileWaiting};
use crate::call::source::Source;
use crate::call::target::Target;
use crate::link::handle::Link;
use crate::link::state::Ended;
use crate::stats::counters::Role;
use crate::stats::interceptor::{CallInfo, Entered};
use crate::stats::trace::{self, Parent};

impl Target {
    /// Runs the outbound interceptors on `request` and opens the call's tracing span. Returns the
    /// guard that reports the call's end to them, and the deadline, which interceptors may have
    /// changed. The guard is `None` if there are no interceptors and no tracing.
    ///
    /// # Errors
    /// The status of the interceptor that refused. Nothing was sent.
    pub(crate) fn enter(
        &self,
        begun: Instant,
        request: &mut OutboundRequest,
        deadline: Option<Instant>,
        is_one_way: bool,
    ) -> Result<(Option<Entered>, Option<Instant>), Status> {
        if !self.is_watched() {
            return Ok((None, deadline));
        }

        let call = CallInfo {
            role: Role::Outbound,
            service: request.service,
            method: request.method,
            peer: self.peer,
            is_guest: self.shared.node.is_guest,
            proof: self.shared.node.proof(),
            is_one_way,
            headers: std::mem::take(&mut request.headers),
            deadline,
        };
        let parent = self.options.trace.as_deref();
        let (entered, passed) =
            self.shared.outbound.enter(begun, call, parent.map(Parent::context))?;
        request.headers = passed.headers;

        // The trace travels in headers, which must stay within the peer's limit.
        if let Some(context) = passed.trace {
            let len_max = self.headers_len_max();
            trace::forward(context, &mut request.headers, len_max);
            if let Some(parent) = parent {
                parent.forward_state(&mut request.headers, len_max);
            }
        }
        Ok((Some(entered), passed.deadline))
    }

    /// Returns the peer's limit on the bytes of headers, or this node's until the peer's is known.
    fn headers_len_max(&self) -> usize {
        let link = self.shared.links.find(self.peer);
        let hello = link.as_deref().and_then(Link::peer);
        hello.map_or(self.shared.node.rpc.headers_len_max, |peer| peer.headers_len_max) as usize
    }

    #[inline]
    pub(super) fn is_watched(&self) -> bool {
        self.shared.outbound.is_watched(self.options.trace.as_deref())
    }

    /// Makes a unary call, local or remote, through the outbound interceptors and inside a tracing
    /// span. Returns its end time and response.
    pub(super) async fn transfer_watched(
        &self,
        begun: Now,
        deadline: Option<Instant>,
        request: &OutboundRequest,
        mut waiting: WhileWaiting<'_>,
    ) -> Ended {
        // The interceptors may change the headers, so they get a copy of the request.
        let mut request = request.clone();
        let (entered, deadline) = match self.enter(begun.mono, &mut request, deadline, false) {
            Ok(entered) => entered,
            Err(status) => return self.failed(status),
        };

        let transfer = async {
            if self.shared.node.is_at(self.peer) {
                return match self.call_locally(begun, &request, deadline) {
                    Local::Ended(ended) => ended,
                    Local::Waits(waiting) => waiting.await,
                };
            }

            let mut now = begun;
            loop {
                // The cast shortens the closure's lifetime to that of the request.
                let waiting = waiting.as_deref_mut().map(|waiting| waiting as _);
                let ended =
                    RemoteCall::new(self, now, Source::Kept(&request), deadline, waiting).await;

                let (_, response) = &ended;
                let failure = response.result.as_ref().err();
                let is_too_large = failure
                    .is_some_and(|status| status.code == Code::TooLarge && status.never_sent());
                // The trace may have been added before the peer's hello announced a lower limit for
                // headers. The call is then repeated without the trace.
                match entered.as_ref().map(Entered::headers) {
                    Some(untraced) if is_too_large && *untraced != request.headers => {
                        request.headers = untraced.clone();
                        now = self.shared.node.runtime.now();
                    }
                    _ => return ended,
                }
            }
        };

        let span = entered.as_ref().map_or_else(Span::none, |entered| entered.span().clone());
        let (at, response) = transfer.instrument(span).await;
        if let Some(mut entered) = entered {
            entered.finish(response.result.as_ref().map(drop), at);
        }
        (at, response)
    }
}
